//! A segmented write-ahead log that is independent of Raft: entries, votes and purge marks are opaque bytes.
//! It implements rules P/W1 to P/W5 of `docs/internals/wal.md`.
//!
//! ```text
//!  Wal (any thread)                    Writer (one thread, or a task in a simulation)
//!  append, set_vote, truncate_after,   take_batch → one frame → one write → one fdatasync
//!  purge, barrier ──── queue ────────▶ → entry locations are indexed → callbacks in order
//!     │
//!     └▶ memory: entries are readable as soon as `append` returns
//! ```
//!
//! Start at [`open`], which recovers a directory and returns a [`Wal`] and its [`Writer`]. Then read `frame` (the
//! unit on disk), `record` (frame contents), `segment` (the files), `space` (allocation and recycling), `replay`
//! (reading the log at startup), `recover` (making it writable again) and `memory` (state shared with the writer).

mod bounds;
mod cache;
mod disk;
mod error;
mod frame;
mod index;
mod memory;
mod options;
mod queue;
mod reader;
mod record;
mod recover;
mod replay;
mod segment;
pub mod sim_disk;
mod space;
mod status;
mod wal;
mod writer;

pub use disk::{DirectoryDisk, Disk, DiskFile};
pub use error::{Error, Result};
pub use options::{Identity, NoObserver, Observer, Options};
pub use record::{Entry, Purged};
pub use recover::Recovered;
pub use replay::Cut;
pub use status::{Headroom, LogState, Statistics};
pub use wal::{Callback, Opened, Wal, open};
pub use writer::{Batch, Writer};
