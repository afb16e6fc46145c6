//! Limits the proposals in flight, by class of operation (P/O1).

use std::sync::Arc;

use registry_state::command::Operation;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::error::ProposeError;

/// Maximum proposals in flight: 200 ms of work at 20,000 per second.
const MAX_PROPOSALS: usize = 4096;
/// Maximum payload in flight. Counted in KiB because a semaphore acquires at most `u32::MAX` permits at once.
const MAX_KIB: usize = 16 << 10;
/// The share of both limits that registrations may use, in eighths. The rest is reserved for deregistrations,
/// overrides, the guard, membership changes and settings.
const REGISTRATIONS_EIGHTHS: usize = 7;

/// Admission control for proposals. `Expire` bypasses it, because the lease module keeps at most eight in
/// flight.
pub(super) struct Proposals {
    all: Budget,
    registrations: Budget,
}

/// The limits of one class.
struct Budget {
    count: Arc<Semaphore>,
    kib: Arc<Semaphore>,
}

/// Holds a proposal's share of the limits until it is dropped.
pub(super) struct Permit {
    _held: [Option<(OwnedSemaphorePermit, OwnedSemaphorePermit)>; 2],
}

/// A proposal submitted to Raft. It keeps its permit until Raft responds, even if the caller stops waiting.
/// Otherwise callers that propose and disconnect could fill Raft's queue.
pub(super) struct Submitted<T: Send + 'static> {
    /// `None` once Raft has responded.
    pending: Option<(oneshot::Receiver<T>, Arc<Permit>)>,
}

impl Budget {
    fn new(eighths: usize) -> Self {
        Self {
            count: Arc::new(Semaphore::new(MAX_PROPOSALS / 8 * eighths)),
            kib: Arc::new(Semaphore::new(MAX_KIB / 8 * eighths)),
        }
    }

    fn try_acquire(&self, kib: u32) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), ProposeError> {
        let count = self.count.clone().try_acquire_owned().map_err(|_| ProposeError::Overloaded)?;
        let size = self.kib.clone().try_acquire_many_owned(kib).map_err(|_| ProposeError::Overloaded)?;
        Ok((count, size))
    }
}

impl<T: Send + 'static> Submitted<T> {
    pub(super) fn new(response: oneshot::Receiver<T>, permit: Arc<Permit>) -> Self {
        Self { pending: Some((response, permit)) }
    }

    /// Waits for Raft's response. Returns `None` if Raft has stopped.
    pub(super) async fn response(&mut self) -> Option<T> {
        let (response, _) = self.pending.as_mut()?;
        let response = response.await.ok();
        self.pending = None;
        response
    }
}

impl<T: Send + 'static> Drop for Submitted<T> {
    fn drop(&mut self) {
        if let Some((response, permit)) = self.pending.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                // Raft responds when it applies or discards the entry, and at the latest when it stops.
                let _ = response.await;
                drop(permit);
            });
        }
    }
}

impl Proposals {
    pub(super) fn new() -> Self {
        Self { all: Budget::new(8), registrations: Budget::new(REGISTRATIONS_EIGHTHS) }
    }

    /// Admits a command of size `bytes`.
    ///
    /// # Errors
    /// `Overloaded` if its class is at its limit.
    pub(super) fn try_acquire(&self, operation: &Operation, bytes: usize) -> Result<Permit, ProposeError> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX);
        let is_registration = matches!(operation, Operation::Register(_) | Operation::BatchRegister(_));
        let registration_permits =
            if is_registration { Some(self.registrations.try_acquire(kib)?) } else { None };
        Ok(Permit { _held: [registration_permits, Some(self.all.try_acquire(kib)?)] })
    }
}

#[cfg(test)]
mod tests {
    use registry_state::command::{Deregister, Register};

    use super::*;

    fn fill(proposals: &Proposals, operation: &Operation, bytes: usize) -> usize {
        let permits: Vec<_> = std::iter::from_fn(|| proposals.try_acquire(operation, bytes).ok())
            .map(std::mem::ManuallyDrop::new)
            .collect();
        permits.len()
    }

    #[test]
    fn registrations_leave_capacity_for_other_operations() {
        let registration = Operation::Register(Register::default());
        let other = Operation::Deregister(Deregister::default());
        for (bytes, all) in [(100, MAX_PROPOSALS), (64 << 10, MAX_KIB / 64)] {
            let proposals = Proposals::new();
            assert_eq!(fill(&proposals, &registration, bytes), all / 8 * 7);
            assert_eq!(fill(&proposals, &other, bytes), all / 8);
        }
    }

    #[test]
    fn rejected_proposal_uses_no_capacity() {
        let proposals = Proposals::new();
        let large = Operation::Register(Register::default());
        assert!(proposals.try_acquire(&large, MAX_KIB << 10).is_err());
        assert_eq!(fill(&proposals, &large, 100), MAX_PROPOSALS / 8 * 7);
    }
}
