//! Agreement: the only module that names openraft.
//!
//! [`build`] recovers log and state of a node, [`Built::run`] starts it, and [`Consensus`] is what the
//! rest of the node sees: propose, confirm a read, read the published state, hand leadership over.

mod acknowledgements;
mod codec;
mod confirm;
mod consensus;
mod contact;
mod ending;
mod error;
mod failover;
mod install_turn;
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
mod room;
mod runtime;
mod serve;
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

pub use confirm::Witness;
pub use consensus::{Consensus, ReadIndex};
pub use error::{ChangeError, InitializeError, ProposeError, ReadIndexError, StartError, TransferError};
pub use log_disk::{LogDisk, SimulatedDisks};
pub use options::{RaftIdentity, RaftOptions, Timings};
pub use propose::Outcome;
pub use published::{Elapsed, HashMark, Observer, Published};
pub use room::Room;
pub use snapshot_now::SnapshotMade;
pub use start::{Built, Surroundings, build};
pub use status::{Failure, Follower, Leadership, LogPosition, Member, Membership, RaftStatus, Role, Vote};

/// What Raft keeps in a data folder; the log first.
pub const DATA_FOLDERS: [&str; 2] = ["log", "snapshots"];

/// Whether a data folder holds a log or a snapshot in files.
///
/// # Errors
/// When the folder cannot be read.
pub fn has_data(directory: &std::path::Path) -> std::io::Result<bool> {
    for name in DATA_FOLDERS {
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
