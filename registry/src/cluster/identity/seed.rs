//! Atomically replaces the contents of a data directory with the first member of a new cluster (P/N13).
//!
//! The new snapshot and identity are written to `seed.tmp`. Renaming it to `seed` commits the change. Every later
//! step can be repeated, and the next process that uses the directory completes them.

use std::fs;
use std::path::{Path, PathBuf};

use registry_state::snapshot::NewCluster;
use serde::{Deserialize, Serialize};

use super::reset::{archive, remove, retired_name};
use super::{
    DataDirLock, IDENTITY_FILE, Identity, IdentityError, LOCK_FILE, MemberId, io_error, sync_dir, write,
};
use crate::process::crash_point::CrashPoint;

const STAGING: &str = "seed.tmp";
const COMMITTED: &str = "seed";
const SNAPSHOTS: &str = "snapshots";
/// The Raft ID of a seed node.
pub(crate) const SEED_RAFT_ID: u64 = 1;

/// Where the data of a seed node came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A backup of this cluster.
    Backup(String),
    /// The node's own data from this cluster.
    Survivor(String),
}

/// An uncommitted seed. Dropping it removes its files.
#[derive(Debug)]
pub(crate) struct Staging {
    data_dir: PathBuf,
    lock: DataDirLock,
}

impl Staging {
    pub(crate) fn create(data_dir: &Path, lock: DataDirLock) -> Result<Self, IdentityError> {
        let staging = Self { data_dir: data_dir.to_owned(), lock };
        let path = staging.path();
        remove(&path)?;
        fs::create_dir(&path).map_err(|source| io_error("creating", &path, source))?;
        Ok(staging)
    }

    /// The directory that receives the snapshot.
    pub(crate) fn path(&self) -> PathBuf {
        self.data_dir.join(STAGING)
    }

    /// Writes the identity, commits the seed and installs it.
    pub(crate) fn commit(
        self,
        cluster: &NewCluster,
        feature_level: u32,
        origin: Origin,
        crash: &CrashPoint,
    ) -> Result<(), IdentityError> {
        crash.pass("seed-snapshot-written");
        let identity = Identity {
            format: feature_level,
            node_id: cluster.member.node_id.clone(),
            disk_id: cluster.member.disk_id.clone(),
            member: Some(MemberId {
                cluster_id: cluster.cluster_id.clone(),
                raft_id: cluster.member.raft_id,
            }),
            // The first start creates the log.
            joined: false,
            admitted: true,
            removed_at: None,
            origin: Some(origin),
        };
        write(&self.path(), &identity)?;
        // The data directory may be new.
        sync_dir(&self.data_dir.join(".."))?;
        crash.pass("seed-identity-written");
        rename(&self.path(), &self.data_dir, COMMITTED)?;
        crash.pass("seed-committed");
        complete(&self.data_dir, &self.lock, crash)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The next attempt removes any remainder.
        let _ = remove(&self.path());
    }
}

/// Whether a committed seed has not been installed completely.
pub(crate) fn is_pending(data_dir: &Path) -> bool {
    data_dir.join(COMMITTED).join(IDENTITY_FILE).exists()
}

/// Installs a committed seed, if there is one.
pub(crate) fn complete(
    data_dir: &Path,
    _lock: &DataDirLock,
    crash: &CrashPoint,
) -> Result<(), IdentityError> {
    let seed = data_dir.join(COMMITTED);
    if is_pending(data_dir) {
        if seed.join(SNAPSHOTS).exists() {
            if let Some(member) = Identity::load(data_dir)?.and_then(|identity| identity.member) {
                archive(data_dir, &retired_name(&member.cluster_id), crash)?;
            }
            rename(&seed.join(SNAPSHOTS), data_dir, SNAPSHOTS)?;
            sync_dir(&seed)?;
            crash.pass("seed-snapshot-installed");
        }
        rename(&seed.join(IDENTITY_FILE), data_dir, IDENTITY_FILE)?;
        crash.pass("seed-identity-installed");
    }
    // An empty directory that remains has no effect.
    let _ = fs::remove_dir(seed);
    Ok(())
}

/// The paths that locking `data_dir` would create, innermost first.
pub(crate) fn missing_paths(data_dir: &Path) -> Vec<PathBuf> {
    data_dir
        .join(LOCK_FILE)
        .ancestors()
        .take_while(|path| path.symlink_metadata().is_err())
        .map(Path::to_owned)
        .collect()
}

fn rename(from: &Path, directory: &Path, name: &str) -> Result<(), IdentityError> {
    fs::rename(from, directory.join(name)).map_err(|source| io_error("renaming", from, source))?;
    sync_dir(directory)
}
