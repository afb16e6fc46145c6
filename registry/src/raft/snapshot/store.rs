//! The snapshot directory: the current snapshot, and possibly a newer one in progress.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::super::types::LogId;
use super::{FrozenState, IncomingSnapshot, SnapshotError, SnapshotFile, read, write};

const SUFFIX: &str = ".snap";
const TEMPORARY_SUFFIX: &str = ".tmp";

/// This node's snapshots, shared by all clones. Its methods block, so call them on a blocking thread.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    directory: PathBuf,
    cluster_id: String,
    slots: Mutex<Slots>,
}

#[derive(Debug, Default)]
struct Slots {
    current: Option<SnapshotFile>,
    /// Written, but not yet passed to Raft.
    prepared: Option<SnapshotFile>,
}

impl SnapshotStore {
    /// Opens the directory, removes unfinished files and fully verifies the newest snapshot.
    pub(crate) fn open(directory: &Path, cluster_id: &str) -> Result<Self, SnapshotError> {
        fs::create_dir_all(directory).map_err(SnapshotError::io(directory))?;
        for (name, path) in list(directory)? {
            if name.ends_with(TEMPORARY_SUFFIX) {
                fs::remove_file(&path).map_err(SnapshotError::io(&path))?;
            }
        }
        let current = read_newest(directory, cluster_id)?;
        let slots = Mutex::new(Slots { current, prepared: None });
        Ok(Self {
            shared: Arc::new(Shared {
                directory: directory.to_owned(),
                cluster_id: cluster_id.to_owned(),
                slots,
            }),
        })
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.shared.cluster_id
    }

    /// The newest snapshot. Only the first call after startup includes the decoded state.
    pub(crate) fn current(&self) -> Option<SnapshotFile> {
        let mut slots = self.shared.slots.lock();
        let current = slots.current.as_mut()?;
        let handle = current.clone();
        // Only the restore at startup needs it, and it is a copy of the whole state.
        current.decoded = None;
        Some(handle)
    }

    /// Size of the newest snapshot in bytes; 0 if there is none.
    pub(crate) fn current_bytes(&self) -> u64 {
        self.shared.slots.lock().current.as_ref().map_or(0, |current| current.size_bytes)
    }

    /// Index of the last entry in the newest snapshot.
    pub(crate) fn current_index(&self) -> Option<u64> {
        self.shared.slots.lock().current.as_ref()?.meta.last_log_id.map(|id| id.index)
    }

    /// Writes the state to a file that is durable under its final name, and keeps it until
    /// [`take_prepared`](Self::take_prepared).
    pub(crate) fn prepare(&self, frozen: &FrozenState) -> Result<(), SnapshotError> {
        let file = self.write_durably(frozen)?;
        self.shared.slots.lock().prepared = Some(file);
        Ok(())
    }

    /// Makes the prepared snapshot current and returns it.
    pub(crate) fn take_prepared(&self) -> Option<SnapshotFile> {
        let prepared = self.shared.slots.lock().prepared.take()?;
        self.set_current_if_newer(prepared.clone());
        Some(prepared)
    }

    /// Writes the state and makes it the current snapshot.
    pub(crate) fn write(&self, frozen: &FrozenState) -> Result<SnapshotFile, SnapshotError> {
        let file = self.write_durably(frozen)?;
        self.set_current_if_newer(file.clone());
        Ok(file)
    }

    fn write_durably(&self, frozen: &FrozenState) -> Result<SnapshotFile, SnapshotError> {
        let temporary = self.shared.directory.join(format!("build{TEMPORARY_SUFFIX}"));
        let file = write(&temporary, &self.shared.cluster_id, frozen)
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.rename_to_final(file)
    }

    /// Renames a received and verified file to its final name, and makes it the current snapshot.
    pub(crate) fn adopt(&self, received: SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        let file = self.rename_to_final(received)?;
        self.set_current_if_newer(file.clone());
        Ok(file)
    }

    /// Starts or resumes receiving the snapshot with this digest.
    pub(crate) fn receive(
        &self,
        digest: [u8; 32],
        size_bytes: u64,
    ) -> Result<IncomingSnapshot, SnapshotError> {
        IncomingSnapshot::open(&self.shared.directory, &self.shared.cluster_id, digest, size_bytes)
    }

    /// Removes the snapshots older than the current one, on which the log no longer depends.
    pub(crate) fn remove_older(&self) -> Result<(), SnapshotError> {
        let directory = &self.shared.directory;
        let Some(current) =
            self.shared.slots.lock().current.as_ref().map(|file| file_key(file.meta.last_log_id))
        else {
            return Ok(());
        };
        for (name, path) in list(directory)? {
            if parse_name(&name).is_some_and(|key| key < current) {
                fs::remove_file(&path).map_err(SnapshotError::io(&path))?;
            }
        }
        Ok(())
    }

    /// Renames a synced file to its final name and syncs the directory.
    fn rename_to_final(&self, mut file: SnapshotFile) -> Result<SnapshotFile, SnapshotError> {
        let final_path = self.shared.directory.join(file_name(file.meta.last_log_id));
        if final_path != file.path {
            fs::rename(&file.path, &final_path).map_err(SnapshotError::io(&final_path))?;
            sync_directory(&self.shared.directory).map_err(SnapshotError::io(&self.shared.directory))?;
            file.path = final_path;
        }
        Ok(file)
    }

    fn set_current_if_newer(&self, mut file: SnapshotFile) {
        file.decoded = None;
        let mut slots = self.shared.slots.lock();
        let newer = slots
            .current
            .as_ref()
            .is_none_or(|current| file_key(current.meta.last_log_id) <= file_key(file.meta.last_log_id));
        if newer {
            slots.current = Some(file);
        }
    }
}

/// Reads and checks the newest snapshot without modifying the directory.
pub(crate) fn read_newest(directory: &Path, cluster_id: &str) -> Result<Option<SnapshotFile>, SnapshotError> {
    let snapshots = list(directory)?.into_iter().filter_map(|(name, path)| Some((parse_name(&name)?, path)));
    snapshots.max().map(|(_, path)| read(&path, cluster_id)).transpose()
}

fn list(directory: &Path) -> Result<Vec<(String, PathBuf)>, SnapshotError> {
    let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.path());
    let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| entry.map(named)).collect());
    entries.map_err(SnapshotError::io(directory))
}

/// Orders snapshots as (next index, term, leader ID). The index is decisive, because each committed index has
/// only one entry.
type Key = (u64, u64, u64);

fn file_key(last: Option<LogId>) -> Key {
    last.map_or((0, 0, 0), |id| (id.index.saturating_add(1), id.leader_id.term, id.leader_id.node_id))
}

/// Name of the snapshot that ends with this entry.
pub(crate) fn file_name(last: Option<LogId>) -> String {
    let (next, term, node) = file_key(last);
    format!("{next:020}-{term}-{node}{SUFFIX}")
}

fn parse_name(name: &str) -> Option<Key> {
    let mut parts = name.strip_suffix(SUFFIX)?.splitn(3, '-').map(str::parse);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(Ok(next)), Some(Ok(term)), Some(Ok(node))) => Some((next, term, node)),
        _ => None,
    }
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
