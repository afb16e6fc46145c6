//! A mount that only one node can see.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, ChildStdin, Command, Stdio};

use crate::node::Node;

/// A mount namespace, held by a helper process that exits with this one. It leaves nothing behind, however
/// the test ends.
#[derive(Debug)]
pub struct PrivateMount {
    holder: Child,
    _stdin: ChildStdin,
}

impl PrivateMount {
    /// Mounts a file system on the node's data directory, effective from its next start. `arguments` are
    /// passed to `mount` before the directory, and `device` becomes its file descriptor 3.
    ///
    /// # Errors
    /// The output of `mount` if it fails, as it does without root.
    pub fn on(node: &mut Node, arguments: &[&str], device: Stdio) -> io::Result<Self> {
        std::fs::create_dir_all(&node.data)?;
        let script = "exec 3>&2 2>&1; mount \"$@\" && echo mounted && exec 3>&- && exec cat";
        let mut holder = Command::new("unshare")
            .args(["--mount", "sh", "-c", script, "sh"])
            .args(arguments)
            .arg(&node.data)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(device)
            .spawn()?;
        let (stdin, stdout) = (holder.stdin.take().expect("a pipe"), holder.stdout.take().expect("a pipe"));
        let mount = Self { holder, _stdin: stdin };
        let mut output = String::new();
        BufReader::new(stdout).read_line(&mut output)?;
        if output.trim() != "mounted" {
            return Err(io::Error::other(format!("mount {arguments:?} printed {:?}", output.trim())));
        }
        let target = format!("--target={}", mount.process());
        node.set_launcher(vec!["nsenter".into(), target, "--mount".into(), "--".into()]);
        Ok(mount)
    }

    /// The ID of a process inside the namespace.
    pub fn process(&self) -> u32 {
        self.holder.id()
    }
}

impl Drop for PrivateMount {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
