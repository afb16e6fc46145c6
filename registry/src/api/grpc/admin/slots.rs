//! Concurrency limits for admin calls, separate from all other work (P/O1).

use std::sync::Arc;

use registry_proto::internal::PeerErrorReason as R;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use crate::error::peer::PeerError;
use crate::model::limits;

/// The slots for admin calls in flight, shared by all clones.
#[derive(Debug, Clone)]
pub(super) struct Slots {
    queries: Arc<Semaphore>,
    changes: Arc<Semaphore>,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            queries: Arc::new(Semaphore::new(limits::ADMIN_QUERIES)),
            changes: Arc::new(Semaphore::new(limits::ADMIN_CHANGES)),
        }
    }
}

impl Slots {
    /// Waits for a slot for a read-only call.
    ///
    /// # Errors
    /// OVERLOADED if none becomes free in time.
    pub(super) async fn query(&self) -> Result<OwnedSemaphorePermit, PeerError> {
        let slot = timeout(limits::ADMIN_QUERY_WAIT, self.queries.clone().acquire_owned()).await;
        slot.ok().and_then(Result::ok).ok_or_else(|| overloaded(limits::ADMIN_QUERIES, "queries"))
    }

    /// Runs a change in its own task, so that a disconnecting caller does not leave it half done.
    ///
    /// # Errors
    /// OVERLOADED immediately if too many changes are in flight, or the error of the change.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, PeerError>> + Send + 'static,
    ) -> Result<T, Status> {
        let slot = self.changes.clone().try_acquire_owned();
        let slot = slot.map_err(|_| overloaded(limits::ADMIN_CHANGES, "changes"))?;
        let task = tokio::spawn(async move {
            let outcome = change.await;
            drop(slot);
            outcome
        });
        match task.await {
            Ok(outcome) => Ok(outcome?),
            Err(error) => Err(Status::internal(format!("internal error while applying the change: {error}"))),
        }
    }
}

fn overloaded(count: usize, what: &str) -> PeerError {
    PeerError::new(R::Overloaded, format!("{count} admin {what} are already in flight; try again"))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pending_changes_do_not_block_queries() {
        let slots = Slots::default();
        for _ in 0..limits::ADMIN_CHANGES {
            let slots = slots.clone();
            tokio::spawn(async move { slots.change(pending::<Result<(), PeerError>>()).await });
        }
        tokio::task::yield_now().await;
        let rejected = slots.change(async { Ok(()) }).await.unwrap_err();
        assert_eq!(PeerError::reason_of(&rejected), Some(R::Overloaded));
        drop(slots.query().await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn query_over_the_limit_waits_for_a_slot() {
        let slots = Slots::default();
        let mut held: Vec<_> = Vec::new();
        for _ in 0..limits::ADMIN_QUERIES {
            held.push(slots.query().await.unwrap());
        }
        let queued = tokio::spawn({
            let slots = slots.clone();
            async move { slots.query().await.map(drop) }
        });
        tokio::task::yield_now().await;
        assert!(!queued.is_finished());
        held.pop();
        queued.await.unwrap().unwrap();
        let _again = slots.query().await.unwrap();
        assert_eq!(slots.query().await.unwrap_err().reason(), R::Overloaded, "the wait is bounded");
    }

    #[tokio::test]
    async fn change_releases_its_slot_after_its_caller_disconnects() {
        let slots = Slots::default();
        let (release, released) = tokio::sync::oneshot::channel::<()>();
        let change = async move {
            let _ = released.await;
            Ok(())
        };
        assert!(timeout(std::time::Duration::from_millis(1), slots.change(change)).await.is_err());
        assert_eq!(
            slots.changes.available_permits(),
            limits::ADMIN_CHANGES - 1,
            "the change is still running"
        );
        release.send(()).unwrap();
        while slots.changes.available_permits() < limits::ADMIN_CHANGES {
            tokio::task::yield_now().await;
        }
    }
}
