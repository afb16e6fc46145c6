//! Registering: each registration is repeated as it was until it is answered, before anything else is written.

use std::time::Duration;

use registry_proto::v1::{
    ErrorReason, InstanceState, RetryClass, ServiceRegisterRequest, ServiceRegisterResponse,
};
use tokio::time::Instant;

use super::RegistrationStatus;
use super::holder::Holder;
use crate::error::Error;
use crate::serial::Ticket;

/// Shortest TTL that the registry grants.
const SHORTEST_TTL: Duration = Duration::from_secs(1);

/// A registration without answer. It may have taken effect, with an incarnation that nobody here was told.
pub(super) struct Unanswered {
    request: ServiceRegisterRequest,
    ticket: Option<Ticket>,
    /// Of the first attempt: a repetition renews nothing.
    sent_at: Instant,
}

impl Unanswered {
    fn new(request: ServiceRegisterRequest) -> Self {
        Self { request, ticket: None, sent_at: Instant::now() }
    }
}

/// What whoever writes about the instance holds meanwhile.
pub(super) type Turn = Option<Unanswered>;

impl Holder {
    pub(super) async fn submit_present(&self, turn: &mut Turn) -> Result<(), Error> {
        let request = self.facts().request.clone();
        self.submit(turn, request).await
    }

    /// Registers content that is there already, or was until its lease ran out.
    pub(super) async fn register_again(&self, turn: &mut Turn) -> Result<(), Error> {
        let mut request = self.facts().request.clone();
        // The old lease may have run out; a same owner gets it back without naming it.
        request.lease_id = 0;
        self.submit(turn, request).await
    }

    async fn submit(&self, turn: &mut Turn, mut request: ServiceRegisterRequest) -> Result<(), Error> {
        self.settle(turn).await?;
        // Nobody would end what came back now: this registration is over, though its successor may be gone too.
        if let RegistrationStatus::Replaced(error) | RegistrationStatus::Failed(error) =
            &*self.status.borrow()
        {
            return Err(error.clone());
        }
        request.incarnation = self.facts().incarnation;
        *turn = Some(Unanswered::new(request.clone()));
        let result = self.send(turn).await;
        if matches!(&result, Err(error) if error.is(ErrorReason::RegistrationGone)) {
            // It was registered by an attempt whose answer was lost, and has gone since.
            *turn = Some(Unanswered::new(request));
            return self.send(turn).await;
        }
        result
    }

    /// Gets the answer to an earlier registration, if that is open. A new one would name the incarnation
    /// that the earlier one may have ended, and this program would be told that it was replaced by itself.
    pub(super) async fn settle(&self, turn: &mut Turn) -> Result<(), Error> {
        match self.send(turn).await {
            Err(error) if turn.is_some() => Err(error),
            // A refusal is an answer too. If anything is still wrong, the next write is told.
            _ => Ok(()),
        }
    }

    /// Sends what the turn holds, for the first time or again.
    async fn send(&self, turn: &mut Turn) -> Result<(), Error> {
        let Some(open) = turn.as_mut() else { return Ok(()) };
        let (core, options) = (&self.client.core, &self.client.options);
        let result = core.call_until_answered(options, open.request.clone(), &mut open.ticket).await;
        let sent_at = open.sent_at;
        if open.ticket.is_none() || matches!(&result, Err(error) if is_decided(error)) {
            *turn = None;
        }
        match result {
            Ok(answer) => {
                self.take(answer, sent_at);
                Ok(())
            }
            Err(error) => Err(self.judge(error)),
        }
    }

    /// Takes over what the registry granted for a request sent at `sent_at` or later.
    pub(super) fn take(&self, answer: ServiceRegisterResponse, sent_at: Instant) {
        let ttl = answer.instance.as_ref().and_then(|instance| instance.ttl);
        // Always set in answers; renewing too often would be the lesser evil.
        let ttl = ttl.and_then(|ttl| Duration::try_from(ttl).ok()).unwrap_or(SHORTEST_TTL);
        // A permanent instance has a lease without end; renewing it would only cost.
        let lease = (!ttl.is_zero()).then(|| self.client.core.keeper.hold(answer.lease_id, ttl, sent_at));
        let draining = {
            let mut facts = self.facts();
            facts.lease_id = answer.lease_id;
            facts.incarnation = answer.incarnation;
            facts.instance = answer.instance;
            facts.generation = *self.client.core.pool.generation().borrow();
            facts.lease = lease;
            facts.request.state() == InstanceState::Draining
        };
        self.leases.send_modify(|version| *version += 1);
        self.set_status(if draining { RegistrationStatus::Draining } else { RegistrationStatus::Registered });
    }
}

/// True if the registry has refused the registration for good, or knows nothing of it: repeated, it would
/// say so again.
fn is_decided(error: &Error) -> bool {
    error.reason().is_some_and(|reason| reason != ErrorReason::Internal)
        && !error.is_denied()
        && matches!(error.retry_class(), RetryClass::Never | RetryClass::Restart)
}
