//! The backup file format and its storage targets.
//!
//! A node produces a backup with [`format::Encoder`]. [`save`] checks that stream, optionally encrypts it and
//! stores it atomically. [`verify`] and [`Source`] read it back. Memory use does not depend on the size of the
//! backup.
//!
//! The features `cloud` and `encryption` enable object stores and age. Without them, these inputs are errors.

mod catalog;
#[cfg_attr(not(feature = "encryption"), path = "encryption_disabled.rs")]
mod encryption;
mod error;
pub mod format;
mod save;
mod source;
mod store;
mod target;

#[cfg(test)]
mod tests;

pub use catalog::{Entry, list};
pub use encryption::Recipient;
pub use error::Error;
pub use format::{Manifest, Progress};
pub use save::{SaveOptions, Saved, save};
pub use source::{Backup, Source, verify};
pub use target::Target;

/// Runs `work` on the blocking pool, where the stores may wait for I/O.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Error::Interrupted(error.to_string()))?
}
