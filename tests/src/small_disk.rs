//! A small real file system for one node, which a test can fill.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::node::Node;
use crate::private_mount::PrivateMount;

/// A tmpfs that only the node can see.
#[derive(Debug)]
pub struct SmallDisk {
    mount: PrivateMount,
    directory: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk of `bytes` on the node's data directory. Call it before the node starts.
    ///
    /// # Panics
    /// Without root.
    pub fn attach(node: &mut Node, bytes: u64) -> Self {
        let size = format!("size={bytes}");
        let mount = PrivateMount::on(node, &["-t", "tmpfs", "-o", &size, "tmpfs"], Stdio::inherit());
        let mount = mount.expect("tests of full disks mount a tmpfs, which needs root");
        Self { mount, directory: node.data.clone() }
    }

    /// Uses up all free space.
    pub fn fill(&self) {
        let mut file = File::options().create(true).append(true).open(self.filler()).expect("a file");
        // Write large blocks first, then fill the rest of the last page.
        for block in [&[0_u8; 64 << 10][..], &[0; 4096], &[0; 1]] {
            while match file.write(block) {
                Ok(_) => true,
                Err(error) if error.kind() == ErrorKind::StorageFull => false,
                Err(error) => panic!("filling {}: {error}", self.directory.display()),
            } {}
        }
    }

    /// Reverts [`fill`](Self::fill).
    pub fn free(&self) {
        std::fs::remove_file(self.filler()).expect("the disk was filled");
    }

    /// The path of the filler file in the node's data directory, from outside the namespace.
    fn filler(&self) -> PathBuf {
        let directory = self.directory.strip_prefix("/").expect("an absolute path");
        Path::new("/proc").join(self.mount.process().to_string()).join("root").join(directory).join("filler")
    }
}
