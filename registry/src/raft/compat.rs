//! Public names of earlier releases.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use super::{Consensus, DATA_DIRECTORIES, DiskSpace, RaftDependencies};

#[doc(hidden)]
#[deprecated(note = "use `DATA_DIRECTORIES`")]
pub const DATA_FOLDERS: [&str; 2] = DATA_DIRECTORIES;

#[doc(hidden)]
#[deprecated(note = "use `RaftDependencies`")]
pub type Surroundings = RaftDependencies;

// Hidden at its re-export instead: rustdoc lists no auto traits for a hidden type, so the semver check would fail.
#[allow(missing_docs, reason = "deprecated")]
#[deprecated(note = "use `DiskSpace`")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Room {
    Enough = 0,
    Elsewhere = 1,
    Nowhere = 2,
}

impl Consensus {
    #[doc(hidden)]
    #[deprecated(note = "use `disk_space`")]
    pub fn room(&self) -> Room {
        match self.disk_space() {
            DiskSpace::Available => Room::Enough,
            DiskSpace::LeaderFull => Room::Elsewhere,
            DiskSpace::QuorumFull => Room::Nowhere,
        }
    }
}
