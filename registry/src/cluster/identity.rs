//! The data directory, its lock, and the node identity stored in it.
//!
//! A directory gets a disk ID on first use. Bootstrap or admission adds the cluster ID and Raft ID. `joined`
//! records that the node may have voted or acknowledged entries, so a directory that lost its log is never
//! mistaken for a new one (P/N1). The file is replaced atomically: write, sync, rename, sync the directory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use registry_state::FEATURE_LEVEL;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

pub(crate) use self::reset::retired_name;
pub use self::seed::Origin;
use crate::process::environment::Random;

#[cfg(test)]
mod identity_test;
mod reset;
pub(crate) mod seed;

/// Format of a new `identity.json`. It is later raised to the cluster's feature level, which keeps older
/// binaries from opening the directory (P/O3).
const INITIAL_FORMAT: u32 = 1;
const IDENTITY_FILE: &str = "identity.json";
const TEMPORARY_FILE: &str = "identity.json.tmp";
const LOCK_FILE: &str = "lock";
/// Read limit for the identity file.
const MAX_IDENTITY_BYTES: u64 = 64 << 10;
/// How long startup waits for the lock. The kernel frees a killed process's memory before it closes its
/// files, so the lock outlives `kill -9`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The content of `identity.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    format: u32,
    /// Name of the node that owns the directory.
    pub node_id: String,
    /// Random UUID of the directory.
    pub disk_id: String,
    /// The member ID, once assigned.
    pub member: Option<MemberId>,
    /// Set before the first vote or append is acknowledged. From then on the log must not be empty.
    pub joined: bool,
    /// True if a leader assigned the member ID. Such a node never bootstraps a cluster.
    #[serde(default, skip_serializing_if = "is_false")]
    pub admitted: bool,
    /// Log index of the member's removal, once known. Removal is permanent (P/N5).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<u64>,
    /// Set on the first member of a restored or recovered cluster (P/N13).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
}

impl Identity {
    /// The feature level that a binary must support to open the directory.
    pub fn feature_level(&self) -> u32 {
        self.format
    }

    /// Reads the identity of a directory without locking it.
    pub(crate) fn load(dir: &Path) -> Result<Option<Self>, IdentityError> {
        read(&dir.join(IDENTITY_FILE))
    }

    /// Fails unless the directory belongs to `node_id`.
    pub(crate) fn check_node(&self, dir: &Path, node_id: &str) -> Result<(), IdentityError> {
        if self.node_id == node_id {
            return Ok(());
        }
        let (path, found) = (dir.display().to_string(), self.node_id.clone());
        Err(IdentityError::OtherNode { path, found, expected: node_id.to_owned() })
    }

    /// The identity of a new directory.
    fn fresh(node_id: &str, random: &dyn Random) -> Self {
        Self {
            format: INITIAL_FORMAT,
            node_id: node_id.to_owned(),
            disk_id: random.uuid(),
            member: None,
            joined: false,
            admitted: false,
            removed_at: None,
            origin: None,
        }
    }
}

/// Identifies a cluster member. Raft IDs are never reused, so it also identifies one disk (P/N2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberId {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// The Raft ID, which is never 0.
    pub raft_id: u64,
}

/// An error that prevents use of a data directory.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// Another process holds the lock.
    #[error(
        "data directory {path} is in use by another process{holder}: stop that process or use a different \
         --data-dir"
    )]
    Locked {
        /// The directory.
        path: String,
        /// ` (pid N)` if known.
        holder: String,
    },
    /// The directory belongs to a node with a different name.
    #[error(
        "data directory {path} belongs to {found}, not to {expected}: set --data-dir to the directory of \
         {expected}, or start with --node {found}"
    )]
    OtherNode {
        /// The directory.
        path: String,
        /// The stored node name.
        found: String,
        /// The name of this node.
        expected: String,
    },
    /// `identity.json` is corrupt or has a newer format.
    #[error("cannot read {path}: {reason}")]
    Unreadable {
        /// The file.
        path: String,
        /// The cause and the remedy.
        reason: String,
    },
    /// The directory is already bound to a different member ID.
    #[error("data directory {path} already belongs to member {raft_id} of cluster {cluster_id}")]
    Taken {
        /// The directory.
        path: String,
        /// The cluster it belongs to.
        cluster_id: String,
        /// Its Raft ID in that cluster.
        raft_id: u64,
    },
    /// The directory was released for an in-process restart.
    #[error("node is restarting; retry the request")]
    HandedOn,
    /// Reading or writing failed.
    #[error(
        "cannot use the data directory: {action} {path}: {source}. Check ownership, permissions and free \
         space"
    )]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
}

/// An exclusive lock on a data directory, released when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct DataDirLock {
    _file: Arc<File>,
}

impl DataDirLock {
    /// Creates the directory if necessary and locks it without waiting.
    ///
    /// # Errors
    /// [`IdentityError::Locked`] if another process holds the lock; [`IdentityError::Io`].
    pub fn take(path: &Path) -> Result<Self, IdentityError> {
        fs::create_dir_all(path).map_err(|source| io_error("creating", path, source))?;
        Ok(Self { _file: Arc::new(lock(path)?) })
    }

    /// Like [`take`](Self::take), but waits up to five seconds for another process to release the lock.
    ///
    /// # Errors
    /// See [`take`](Self::take).
    pub async fn acquire(path: &Path) -> Result<Self, IdentityError> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match Self::take(path) {
                Err(IdentityError::Locked { .. }) if Instant::now() < deadline => {
                    sleep(LOCK_RETRY_INTERVAL).await
                }
                result => return result,
            }
        }
    }
}

/// The locked data directory of this process.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Identity,
    /// Held for as long as the directory is in use.
    _lock: DataDirLock,
}

impl DataDir {
    /// Opens the locked directory of node `node_id`. A new directory gets a disk ID.
    ///
    /// # Errors
    /// See [`IdentityError`].
    pub fn open(
        path: &Path,
        lock: DataDirLock,
        node_id: &str,
        random: &dyn Random,
    ) -> Result<Self, IdentityError> {
        let fresh = || Identity::fresh(node_id, random);
        let found = Identity::load(path)?;
        let is_new = found.is_none();
        let dir = Self { path: path.to_owned(), identity: found.unwrap_or_else(fresh), _lock: lock };
        dir.identity.check_node(path, node_id)?;
        if is_new {
            write(path, &dir.identity)?;
            // The directory may be new, so its entry in the parent must be durable too.
            if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                sync_dir(parent)?;
            }
        }
        Ok(dir)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The persisted identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Persists a member ID proposed during bootstrap. It can be replaced until [`join`](Self::join), because
    /// no vote or append has been acknowledged under it (P/N3).
    ///
    /// # Errors
    /// [`IdentityError::Taken`] if the node joined or was admitted under a different ID.
    pub fn prepare(&mut self, member: MemberId) -> Result<(), IdentityError> {
        if self.identity.member.as_ref() == Some(&member) {
            return Ok(());
        }
        self.check_free(self.identity.joined || self.identity.admitted)?;
        self.replace(Identity { member: Some(member), ..self.identity.clone() })
    }

    /// Persists a member ID assigned by a leader (P/N4, step 2).
    ///
    /// # Errors
    /// [`IdentityError::Taken`] if the node joined or was admitted under a different ID.
    pub fn adopt(&mut self, member: MemberId) -> Result<(), IdentityError> {
        if self.identity.member.as_ref() == Some(&member) {
            return Ok(());
        }
        self.check_free(self.identity.joined || self.identity.admitted)?;
        self.replace(Identity { member: Some(member), admitted: true, ..self.identity.clone() })
    }

    fn check_free(&self, is_bound: bool) -> Result<(), IdentityError> {
        match &self.identity.member {
            Some(own) if is_bound => Err(IdentityError::Taken {
                path: self.path.display().to_string(),
                cluster_id: own.cluster_id.clone(),
                raft_id: own.raft_id,
            }),
            _ => Ok(()),
        }
    }

    /// Persists that the entry at `index` removed this member. Later calls have no effect.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn remove(&mut self, index: u64) -> Result<(), IdentityError> {
        if self.identity.removed_at.is_some() {
            return Ok(());
        }
        self.replace(Identity { removed_at: Some(index), ..self.identity.clone() })
    }

    /// Persists the `joined` flag.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn join(&mut self) -> Result<(), IdentityError> {
        if self.identity.joined {
            return Ok(());
        }
        self.replace(Identity { joined: true, ..self.identity.clone() })
    }

    /// Raises the file's format to `level`, so that binaries without that feature level refuse to start.
    ///
    /// # Errors
    /// [`IdentityError::Io`].
    pub fn store_feature_level(&mut self, level: u32) -> Result<(), IdentityError> {
        if level <= self.identity.format {
            return Ok(());
        }
        self.replace(Identity { format: level, ..self.identity.clone() })
    }

    fn replace(&mut self, identity: Identity) -> Result<(), IdentityError> {
        write(&self.path, &identity)?;
        self.identity = identity;
        Ok(())
    }
}

fn write(dir: &Path, identity: &Identity) -> Result<(), IdentityError> {
    let temporary = dir.join(TEMPORARY_FILE);
    let written = || -> io::Result<()> {
        let mut text = serde_json::to_vec_pretty(identity)?;
        text.push(b'\n');
        let mut file = File::create(&temporary)?;
        file.write_all(&text)?;
        file.sync_all()?;
        fs::rename(&temporary, dir.join(IDENTITY_FILE))
    };
    written().map_err(|source| io_error("writing", &temporary, source))?;
    sync_dir(dir)
}

/// Whether a process holds the lock on this directory.
pub(crate) fn is_in_use(dir: &Path) -> bool {
    let Ok(file) = File::open(dir.join(LOCK_FILE)) else { return false };
    flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(rustix::io::Errno::WOULDBLOCK)
}

fn lock(dir: &Path) -> Result<File, IdentityError> {
    let path = dir.join(LOCK_FILE);
    let failed = |source| IdentityError::Io { action: "opening", path: path.display().to_string(), source };
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path).map_err(failed)?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut text = String::new();
            // The PID is only used in the error message.
            let _ = file.take(20).read_to_string(&mut text);
            let holder = text.trim().parse::<u32>().map_or(String::new(), |pid| format!(" (pid {pid})"));
            return Err(IdentityError::Locked { path: dir.display().to_string(), holder });
        }
        Err(error) => return Err(failed(error.into())),
    }
    file.set_len(0).map_err(failed)?;
    writeln!(file, "{}", std::process::id()).map_err(failed)?;
    Ok(file)
}

fn read(path: &Path) -> Result<Option<Identity>, IdentityError> {
    let unreadable = |reason: String| IdentityError::Unreadable { path: path.display().to_string(), reason };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unreadable(error.to_string())),
    };
    let mut text = String::new();
    file.take(MAX_IDENTITY_BYTES).read_to_string(&mut text).map_err(|error| unreadable(error.to_string()))?;
    parse(&text).map(Some).map_err(unreadable)
}

fn parse(text: &str) -> Result<Identity, String> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u32,
    }

    // A newer format may have unknown fields, which must not be reported as corruption.
    let Versioned { format } = serde_json::from_str(text).map_err(corrupt)?;
    if format > FEATURE_LEVEL {
        return Err(format!(
            "the data requires feature level {format}, but this binary supports up to {FEATURE_LEVEL}. \
             Start a newer release; the data has not been modified"
        ));
    }
    let identity: Identity = serde_json::from_str(text).map_err(corrupt)?;
    let is_complete = format >= INITIAL_FORMAT
        && !identity.disk_id.is_empty()
        && identity.member.as_ref().is_none_or(|own| own.raft_id != 0 && !own.cluster_id.is_empty())
        && (identity.member.is_some()
            || !(identity.joined || identity.admitted || identity.removed_at.is_some()));
    if is_complete { Ok(identity) } else { Err(corrupt("its fields are inconsistent")) }
}

fn corrupt(cause: impl std::fmt::Display) -> String {
    format!(
        "{cause}. Restore the file from a copy or, if the other members hold the data, move the directory \
         away so that the node rejoins as a new member"
    )
}

fn sync_dir(path: &Path) -> Result<(), IdentityError> {
    File::open(path).and_then(|dir| dir.sync_all()).map_err(|source| io_error("syncing", path, source))
}

fn io_error(action: &'static str, path: &Path, source: io::Error) -> IdentityError {
    IdentityError::Io { action, path: path.display().to_string(), source }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !*value
}

impl From<IdentityError> for crate::process::exit::Fatal {
    fn from(error: IdentityError) -> Self {
        match error {
            IdentityError::Io { .. } => Self::io(error),
            _ => Self::config(error),
        }
    }
}
