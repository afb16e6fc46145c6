//! Sends registrations. Each is retried unchanged until its outcome is known, before any other write.

use std::time::Duration;

use registry_proto::v1::{
    ErrorReason, InstanceState, RetryClass, ServiceRegisterRequest, ServiceRegisterResponse,
};
use tokio::time::Instant;

use super::RegistrationStatus;
use super::holder::Holder;
use crate::error::Error;
use crate::serial::Ticket;

/// The shortest TTL that the registry grants.
const MIN_TTL: Duration = Duration::from_secs(1);

/// A registration with an unknown outcome. It may have been applied, with an incarnation that this client
/// does not know.
pub(super) struct PendingRegistration {
    request: ServiceRegisterRequest,
    ticket: Option<Ticket>,
    /// The time of the first attempt, because a deduplicated retry does not renew the lease.
    sent_at: Instant,
}

impl PendingRegistration {
    fn new(request: ServiceRegisterRequest) -> Self {
        Self { request, ticket: None, sent_at: Instant::now() }
    }
}

/// The content of the write lock.
pub(super) type Pending = Option<PendingRegistration>;

impl Holder {
    pub(super) async fn submit_current(&self, pending: &mut Pending) -> Result<(), Error> {
        let request = self.record.lock().request.clone();
        self.submit(pending, request).await
    }

    /// Registers an instance that already exists, or existed until its lease expired.
    pub(super) async fn register_again(&self, pending: &mut Pending) -> Result<(), Error> {
        let mut request = self.record.lock().request.clone();
        // The old lease may have expired. If it has not, the same owner keeps it without naming it.
        request.lease_id = 0;
        self.submit(pending, request).await
    }

    async fn submit(&self, pending: &mut Pending, mut request: ServiceRegisterRequest) -> Result<(), Error> {
        self.resolve_pending(pending).await?;
        // A final registration stays final even if its successor is gone too, because nothing would
        // deregister the instance.
        if let RegistrationStatus::Replaced(error) | RegistrationStatus::Failed(error) =
            &*self.status.borrow()
        {
            return Err(error.clone());
        }
        request.incarnation = self.record.lock().incarnation;
        *pending = Some(PendingRegistration::new(request.clone()));
        let result = self.send(pending).await;
        if matches!(&result, Err(error) if error.is(ErrorReason::RegistrationGone)) {
            // An attempt whose response was lost registered the instance, which has since been removed.
            *pending = Some(PendingRegistration::new(request));
            return self.send(pending).await;
        }
        result
    }

    /// Resolves the outcome of the pending registration, if any. It may have replaced the known incarnation,
    /// so that a new registration would fail as if another owner had taken over.
    pub(super) async fn resolve_pending(&self, pending: &mut Pending) -> Result<(), Error> {
        match self.send(pending).await {
            Err(error) if pending.is_some() => Err(error),
            // A rejection also resolves it. If the problem persists, the next write reports it.
            _ => Ok(()),
        }
    }

    /// Sends or resends the pending registration.
    async fn send(&self, pending: &mut Pending) -> Result<(), Error> {
        let Some(entry) = pending.as_mut() else { return Ok(()) };
        let (core, options) = (&self.client.core, &self.client.options);
        let result = core.call_resumable(options, entry.request.clone(), &mut entry.ticket).await;
        let sent_at = entry.sent_at;
        if entry.ticket.is_none() || matches!(&result, Err(error) if is_definitive(error)) {
            *pending = None;
        }
        match result {
            Ok(response) => {
                self.apply_response(response, sent_at);
                Ok(())
            }
            Err(error) => Err(self.check_replaced(error)),
        }
    }

    /// Records the response to a request that was sent at or after `sent_at`.
    pub(super) fn apply_response(&self, response: ServiceRegisterResponse, sent_at: Instant) {
        let ttl = response.instance.as_ref().and_then(|instance| instance.ttl);
        // Responses always have a TTL. If one does not, renewing too often is the safe choice.
        let ttl = ttl.and_then(|ttl| Duration::try_from(ttl).ok()).unwrap_or(MIN_TTL);
        // The lease of a permanent instance never expires, so it is not renewed.
        let lease = (!ttl.is_zero()).then(|| self.client.core.renewer.hold(response.lease_id, ttl, sent_at));
        let draining = {
            let mut record = self.record.lock();
            record.lease_id = response.lease_id;
            record.incarnation = response.incarnation;
            record.instance = response.instance;
            record.generation = *self.client.core.pool.generation().borrow();
            record.lease = lease;
            record.request.state() == InstanceState::Draining
        };
        self.leases.send_modify(|version| *version += 1);
        self.set_status(if draining { RegistrationStatus::Draining } else { RegistrationStatus::Registered });
    }
}

/// Whether the registry has permanently rejected the registration or has no record of it, so that a retry
/// would fail the same way.
fn is_definitive(error: &Error) -> bool {
    error.reason().is_some_and(|reason| reason != ErrorReason::Internal)
        && !error.is_denied()
        && matches!(error.retry_class(), RetryClass::Never | RetryClass::Restart)
}
