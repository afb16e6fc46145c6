//! Resets a data directory after removal or disk loss: archives the old data and generates a new disk ID
//! (P/N1, P/N5).
//!
//! The order is crash-safe. The log is moved first, which leaves the identity of a lost disk or a removed
//! member. That identity is then hard-linked into the archive and atomically replaced. A new disk ID is
//! therefore never paired with an old log, and an interrupted reset can be repeated.

use std::fs;
use std::io;
use std::path::Path;

use super::{DataDir, IDENTITY_FILE, Identity, IdentityError, io_error, sync_dir};
use crate::process::crash_point::CrashPoint;
use crate::process::environment::Random;
use crate::raft::DATA_DIRECTORIES;

#[cfg(test)]
#[path = "reset_test.rs"]
mod tests;

/// Name prefixes of archive directories.
const PREFIXES: [&str; 2] = ["lost-", "removed-"];

impl DataDir {
    /// Moves the data into the subdirectory `lost-ID` or `removed-ID` and persists a new disk ID. Only the
    /// latest archive is kept. The log and snapshots must be closed.
    ///
    /// # Errors
    /// [`IdentityError::Io`]. The reset may be incomplete and can be retried.
    pub fn reset(&mut self, random: &dyn Random, crash: &CrashPoint) -> Result<(), IdentityError> {
        let kind = if self.identity.removed_at.is_some() { "removed" } else { "lost" };
        let id = self.identity.member.as_ref().map(|member| member.raft_id.to_string());
        let name = format!("{kind}-{}", id.unwrap_or_else(|| "unknown".to_owned()));
        self.reset_into(&name, random, crash)?;
        self.remove_older(&name);
        Ok(())
    }

    /// Like [`reset`](Self::reset), for a cluster that has been replaced. The archive is never deleted.
    pub(crate) fn retire(
        &mut self,
        cluster_id: &str,
        random: &dyn Random,
        crash: &CrashPoint,
    ) -> Result<(), IdentityError> {
        self.reset_into(&retired_name(cluster_id), random, crash)
    }

    fn reset_into(
        &mut self,
        name: &str,
        random: &dyn Random,
        crash: &CrashPoint,
    ) -> Result<(), IdentityError> {
        archive(&self.path, name, crash)?;
        self.replace(Identity::fresh(&self.identity.node_id, random))?;
        crash.pass("anew-stored");
        let dir = self.path.join(name);
        tracing::info!(dir = %dir.display(), disk_id = self.identity.disk_id, "data directory reset; previous data archived");
        Ok(())
    }

    /// Deletes older archives. A failure only wastes disk space, so it is logged and ignored.
    fn remove_older(&self, newest: &str) {
        let listed = fs::read_dir(&self.path).into_iter().flatten().flatten();
        for entry in listed {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name != newest
                && PREFIXES.iter().any(|prefix| name.starts_with(prefix))
                && let Err(error) = fs::remove_dir_all(entry.path())
            {
                tracing::warn!(dir = %entry.path().display(), %error, "failed to delete an old data archive");
            }
        }
    }
}

/// The subdirectory that archives the data of a replaced cluster.
pub(crate) fn retired_name(cluster_id: &str) -> String {
    format!("retired-{cluster_id}")
}

/// Moves the log and the snapshots into the subdirectory `name`, and links the identity there.
pub(super) fn archive(dir: &Path, name: &str, crash: &CrashPoint) -> Result<(), IdentityError> {
    let archive = dir.join(name);
    fs::create_dir_all(&archive).map_err(|source| io_error("creating", &archive, source))?;
    sync_dir(dir)?;
    for data in DATA_DIRECTORIES {
        move_into(&dir.join(data), &archive.join(data))?;
        crash.pass("aside-data-moved");
    }
    sync_dir(&archive)?;
    sync_dir(dir)?;
    crash.pass("aside-log-moved");
    let identity = dir.join(IDENTITY_FILE);
    let kept = archive.join(IDENTITY_FILE);
    remove(&kept)?;
    fs::hard_link(&identity, &kept).map_err(|source| io_error("linking", &kept, source))?;
    sync_dir(&archive)?;
    crash.pass("aside-identity-kept");
    Ok(())
}

/// Renames `from` to `to` if it exists. An empty directory, created by a restart between two attempts, does
/// not overwrite the archive.
fn move_into(from: &Path, to: &Path) -> Result<(), IdentityError> {
    let is_empty = match fs::read_dir(from) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(io_error("listing", from, source)),
    };
    if is_empty {
        return remove(from);
    }
    remove(to)?;
    fs::rename(from, to).map_err(|source| io_error("archiving", from, source))
}

pub(super) fn remove(path: &Path) -> Result<(), IdentityError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(source) if source.kind() != io::ErrorKind::NotFound => Err(io_error("removing", path, source)),
        _ => Ok(()),
    }
}
