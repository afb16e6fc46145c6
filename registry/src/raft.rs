//! Consensus. This is the only module that uses openraft.
//!
//! [`build`] recovers a node's log and state, and [`Built::run`] starts Raft. The rest of the node uses
//! [`Consensus`] to propose commands, confirm reads, read the published state and transfer leadership.

mod acknowledgements;
mod codec;
mod compat;
mod confirm;
mod consensus;
mod contact;
mod disk_space;
mod error;
mod failover;
mod install_lock;
mod linger;
mod log_disk;
mod log_store;
mod membership;
mod network;
mod observe;
pub(crate) mod offline;
mod options;
pub mod peers;
mod proposals;
mod propose;
mod published;
pub mod read_index;
pub mod reread;
mod runtime;
mod serve;
mod shutdown;
mod snapshot;
mod snapshot_now;
mod snapshotting;
mod start;
mod state_machine;
mod status;
mod submit;
mod successor;
mod ticks;
mod types;

#[cfg(test)]
mod storage_test;

#[doc(hidden)]
#[allow(deprecated, reason = "re-exports released names")]
pub use compat::{DATA_FOLDERS, Room, Surroundings};
pub use confirm::Witness;
pub use consensus::{Consensus, ReadIndex};
pub use disk_space::DiskSpace;
pub use error::{ChangeError, InitializeError, ProposeError, ReadIndexError, StartError, TransferError};
pub use log_disk::{LogDisk, SimulatedDisks};
pub use options::{RaftIdentity, RaftOptions, Timings};
pub use propose::Outcome;
pub use published::{Elapsed, HashMark, Observer, Published};
pub use snapshot_now::SnapshotMade;
pub use start::{Built, RaftDependencies, build};
pub use status::{Failure, Follower, Leadership, LogPosition, Member, Membership, RaftStatus, Role, Vote};

/// The subdirectories that Raft keeps in a data directory. The log comes first.
pub const DATA_DIRECTORIES: [&str; 2] = ["log", "snapshots"];

/// Whether a data directory contains log or snapshot files.
///
/// # Errors
/// If the directory cannot be read.
pub fn has_data(directory: &std::path::Path) -> std::io::Result<bool> {
    for name in DATA_DIRECTORIES {
        match std::fs::read_dir(directory.join(name)) {
            Ok(mut entries) => {
                if entries.next().is_some() {
                    return Ok(true);
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}
