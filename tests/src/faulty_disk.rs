//! An in-memory FUSE file system for one node's data, which can lose power, fail, slow down or fill up on
//! demand.
//!
//! A killed process loses nothing. A power loss has exactly the effects that it can have on ext4 with a
//! volatile disk cache:
//!
//! - Directory entries are journaled. A prefix of the uncommitted changes survives, and each change is
//!   atomic.
//! - Syncing a file or directory commits the journal up to its last change. `fdatasync` commits only up to
//!   the file's last change of size or block allocation, so it does not persist a rename.
//! - Pages reach the disk in any order. An unsynced page is old, new or torn at a sector boundary; a newly
//!   allocated one is zeros or new. A file that grew has any length between the old and the new one. A
//!   truncated file reverts to its old content if the journal lost the truncation.
//! - A failed sync marks its pages clean: they stay readable from the page cache until the power fails, but
//!   the next sync succeeds without writing them.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use fuser::{Config, Errno, Session, SessionACL};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use crate::cluster::Cluster;
use crate::node::Node;
use crate::private_mount::PrivateMount;

use self::filesystem::FuseAdapter;
use self::volume::Volume;

mod content;
mod filesystem;
mod volume;
#[cfg(test)]
mod volume_test;

/// Enough for everything that a test writes.
const CAPACITY: u64 = 1 << 30;
/// Concurrent requests: one each for the log, a snapshot, the identity and a reader.
const THREADS: usize = 4;
/// Only losses below this path count. Other files, such as the lock file, are never fully synced.
const LOG_PREFIX: &str = "log/";
/// The FUSE device, and its major and minor numbers.
const DEVICE: &str = "/dev/fuse";
const DEVICE_NUMBERS: (u32, u32) = (10, 229);

/// How much unsynced data a power loss discards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// Everything.
    All,
    /// Each page and journal entry survives or not at random.
    Part,
    /// Nothing.
    Nothing,
}

/// An operation that can be made to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Creating a file or directory.
    Create,
    /// Writing to a file.
    Write,
    /// Syncing a file or directory.
    Sync,
    /// Renaming, matched by the old path.
    Rename,
}

/// A pending injected error.
#[derive(Debug)]
struct InjectedError {
    operation: Operation,
    /// The path prefix to match.
    path: &'static str,
    /// How many matching operations succeed first.
    after: u32,
}

/// The state behind a mount.
#[derive(Debug)]
struct State {
    volume: Volume,
    errors: Vec<InjectedError>,
    sync_time: Duration,
    /// Without power, every sync fails.
    has_power: bool,
}

impl State {
    fn has_log_among(&self, files: &[u64]) -> bool {
        files.iter().any(|file| self.volume.path_of(*file).starts_with(LOG_PREFIX))
    }

    /// Returns EIO if an injected error is due for this operation.
    fn attempt(&mut self, operation: Operation, path: &str) -> Result<(), Errno> {
        let matches = |error: &InjectedError| error.operation == operation && path.starts_with(error.path);
        let Some(at) = self.errors.iter().position(matches) else { return Ok(()) };
        if let Some(remaining) = self.errors[at].after.checked_sub(1) {
            self.errors[at].after = remaining;
            return Ok(());
        }
        self.errors.remove(at);
        Err(Errno::EIO)
    }
}

/// The disk of one node.
#[derive(Debug)]
pub struct FaultyDisk {
    state: Arc<Mutex<State>>,
    mount: Option<PrivateMount>,
}

impl FaultyDisk {
    /// Attaches a disk to each node, effective from its next start. Panics without root or FUSE.
    pub fn attach_all(cluster: &mut Cluster) -> Vec<Self> {
        cluster.nodes.iter_mut().map(Self::attach).collect()
    }

    fn attach(node: &mut Node) -> Self {
        let state = State {
            volume: Volume::new(CAPACITY),
            errors: Vec::new(),
            sync_time: Duration::ZERO,
            has_power: true,
        };
        let mut disk = Self { state: Arc::new(Mutex::new(state)), mount: None };
        disk.mount(node);
        disk
    }

    /// Whether the log has unsynced data.
    pub fn has_dirty_log(&self) -> bool {
        let state = self.state.lock();
        state.has_log_among(&state.volume.dirty())
    }

    /// Makes all further syncs fail. Call it right after sending SIGKILL: a process exits only once its
    /// pending sync returns, and that sync must not succeed.
    pub fn cut_power(&self) {
        self.state.lock().has_power = false;
    }

    /// Applies a power loss to the disk of a stopped node and remounts it. Returns whether the log lost data.
    pub fn lose_power(&mut self, node: &mut Node, loss: Loss, rng: &mut StdRng) -> bool {
        assert!(!node.is_started(), "{} must be stopped first", node.name);
        // Unmounting drops the page cache.
        self.mount = None;
        let mut state = self.state.lock();
        let changed = state.volume.lose_power(loss, rng);
        let has_lost = state.has_log_among(&changed);
        state.has_power = true;
        drop(state);
        self.mount(node);
        has_lost
    }

    /// Fails one operation with EIO: the first one whose path in the data directory starts with `path`, after
    /// `after` such operations have succeeded.
    pub fn fail(&self, operation: Operation, path: &'static str, after: u32) {
        self.state.lock().errors.push(InjectedError { operation, path, after });
    }

    /// Whether all injected errors have fired.
    pub fn has_failed(&self) -> bool {
        self.state.lock().errors.is_empty()
    }

    /// Sets the duration of every later sync.
    pub fn set_sync_time(&self, time: Duration) {
        self.state.lock().sync_time = time;
    }

    /// Makes the disk full.
    pub fn fill(&self) {
        let volume = &mut self.state.lock().volume;
        volume.set_capacity(volume.used());
    }

    /// Reverts [`fill`](Self::fill).
    pub fn free(&self) {
        self.state.lock().volume.set_capacity(CAPACITY);
    }

    fn mount(&mut self, node: &mut Node) {
        let device = open_device().expect("this test needs root and /dev/fuse");
        let for_mount = device.try_clone().expect("a second handle");
        let options = "fd=3,rootmode=40755,user_id=0,group_id=0";
        let mount =
            PrivateMount::on(node, &["-i", "-t", "fuse", "-o", options, "faulty-disk"], for_mount.into());
        self.mount = Some(mount.expect("mounting needs root"));
        let mut config = Config::default();
        config.n_threads = Some(THREADS);
        let filesystem = FuseAdapter(self.state.clone());
        let session = Session::from_fd(filesystem, device.into(), SessionACL::All, config);
        // The session's threads exit on unmount.
        drop(session.and_then(Session::spawn).expect("the FUSE session starts"));
    }
}

/// Opens the FUSE device. Creates the device node first if it is missing, as it is in containers.
fn open_device() -> io::Result<File> {
    let open = || File::options().read(true).write(true).open(DEVICE);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (major, minor) = DEVICE_NUMBERS;
            mknodat(CWD, DEVICE, FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, makedev(major, minor))?;
            open()
        }
        opened => opened,
    }
}
