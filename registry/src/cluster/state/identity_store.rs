//! Concurrent access to the persisted identity.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::cluster::identity::{DataDir, Identity, IdentityError, MemberId};
use crate::process::crash_point::CrashPoint;
use crate::process::environment::Random;

/// Serializes identity updates. Updates are rare and block on fsync; reads use a cached copy.
#[derive(Debug)]
pub struct IdentityStore {
    /// `None` after [`release`](Self::release).
    dir: Mutex<Option<DataDir>>,
    cached: Mutex<Identity>,
    /// Read on every append, so it is cached without a lock.
    joined: AtomicBool,
}

impl IdentityStore {
    pub(super) fn new(dir: DataDir) -> Self {
        Self {
            cached: Mutex::new(dir.identity().clone()),
            joined: AtomicBool::new(dir.identity().joined),
            dir: Mutex::new(Some(dir)),
        }
    }

    pub(super) fn identity(&self) -> Identity {
        self.cached.lock().clone()
    }

    pub(super) fn member(&self) -> Option<MemberId> {
        self.cached.lock().member.clone()
    }

    /// Whether the `joined` flag is persisted.
    pub fn has_joined(&self) -> bool {
        self.joined.load(Ordering::Acquire)
    }

    /// Persists a member ID proposed during bootstrap.
    ///
    /// # Errors
    /// See [`DataDir::prepare`].
    pub fn prepare(&self, member: MemberId) -> Result<(), IdentityError> {
        self.update(|dir| dir.prepare(member))
    }

    /// Persists a member ID assigned by a leader.
    ///
    /// # Errors
    /// See [`DataDir::adopt`].
    pub fn adopt(&self, member: MemberId) -> Result<(), IdentityError> {
        self.update(|dir| dir.adopt(member))
    }

    /// Persists the `joined` flag.
    ///
    /// # Errors
    /// See [`DataDir::join`].
    pub fn join(&self) -> Result<(), IdentityError> {
        self.update(DataDir::join)
    }

    /// Persists that the entry at `index` removed this member.
    ///
    /// # Errors
    /// See [`DataDir::remove`].
    pub fn remove(&self, index: u64) -> Result<(), IdentityError> {
        self.update(|dir| dir.remove(index))
    }

    /// Persists the cluster's feature level.
    ///
    /// # Errors
    /// See [`DataDir::store_feature_level`].
    pub fn store_feature_level(&self, level: u32) -> Result<(), IdentityError> {
        self.update(|dir| dir.store_feature_level(level))
    }

    /// Resets and releases the directory. The log and snapshots must be closed.
    ///
    /// # Errors
    /// See [`DataDir::reset`].
    pub fn reset(&self, random: &dyn Random, crash: &CrashPoint) -> Result<(), IdentityError> {
        let mut dir = self.dir.lock();
        dir.as_mut().ok_or(IdentityError::HandedOn)?.reset(random, crash)?;
        *dir = None;
        Ok(())
    }

    /// Releases the directory for an in-process restart. Later updates fail.
    pub fn release(&self) {
        *self.dir.lock() = None;
    }

    fn update(
        &self,
        change: impl FnOnce(&mut DataDir) -> Result<(), IdentityError>,
    ) -> Result<(), IdentityError> {
        let mut guard = self.dir.lock();
        let dir = guard.as_mut().ok_or(IdentityError::HandedOn)?;
        change(dir)?;
        *self.cached.lock() = dir.identity().clone();
        self.joined.store(dir.identity().joined, Ordering::Release);
        Ok(())
    }
}
