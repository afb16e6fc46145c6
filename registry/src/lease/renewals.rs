//! Handles renewals: locally on the leader, and by forwarding on other nodes (P/L1, P/L2).

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use registry_bug::bug;
use registry_proto::internal::forwarded_reply::Outcome as Forwarded;
use registry_proto::v1;
use registry_state::command::Target;
use registry_state::{InstanceRecord, LeaseView, State};
use tokio::time::Instant;

use super::Leases;
use super::forward::{Forwarder, LONGEST_WAIT};
use super::replication::Replication;
use super::table::Renewal;
use crate::error::Error;
use crate::model::convert;
use crate::raft::read_index::Confirmed;
use crate::raft::{Leadership, Witness};

/// The entry point for renewals on this node. Clones share all state.
#[derive(Clone)]
pub struct Renewals {
    leases: Leases,
    replication: Arc<dyn Replication>,
    forwarder: Forwarder,
}

/// The result of a heartbeat.
#[derive(Debug, Clone, PartialEq)]
pub struct HeartbeatResult {
    /// The response, without its header.
    pub response: v1::HeartbeatResponse,
    /// The revision for the header.
    pub revision: u64,
    /// Whether the heartbeat was forwarded to the leader.
    pub forwarded: bool,
}

/// A received renewal. If this node is the leader, the deadlines have already moved.
#[derive(Debug)]
pub struct Received {
    arrived: Instant,
    blocked: Vec<u64>,
    witness: Option<Witness>,
}

impl Received {
    /// Attaches the witness of the follower that forwarded the renewal (P/V1).
    pub(crate) fn witnessed_by(self, witness: Option<Witness>) -> Self {
        Self { witness, ..self }
    }
}

impl Renewals {
    /// Creates a handler that uses `forwarder` whenever this node is not the leader.
    pub fn new(leases: Leases, replication: Arc<dyn Replication>, forwarder: Forwarder) -> Self {
        Self { leases, replication, forwarder }
    }

    /// This node's lease deadlines.
    pub fn leases(&self) -> &Leases {
        &self.leases
    }

    /// Records the arrival of a renewal. Call this as soon as the request is decoded.
    pub fn receive(&self, ids: &[u64]) -> Received {
        let arrived = Instant::now();
        Received { arrived, blocked: self.leases.touch(ids.iter().map(|id| (*id, arrived))), witness: None }
    }

    /// Like [`Renewals::receive`], for forwarded renewals. Each comes with the time it had waited before
    /// `now`.
    pub fn receive_each(&self, leases: impl Iterator<Item = (u64, Duration)>, now: Instant) -> Received {
        let leases = leases.map(|(id, waited)| (id, now.checked_sub(waited).unwrap_or(now)));
        Received { arrived: now, blocked: self.leases.touch(leases), witness: None }
    }

    /// Renews leases on the current leader. Returns the IDs of those that are not open.
    ///
    /// # Errors
    /// `NotLeader` or `NoQuorum`. The state of the leases is then unknown.
    pub async fn renew(&self, ids: &[u64], received: Received, deadline: Instant) -> Result<Vec<u64>, Error> {
        let result = if self.replication.leadership().is_some() {
            let forward_deadline = received.arrived + LONGEST_WAIT;
            match self.renew_here(ids, &received, deadline).await {
                // This node was deposed before it acknowledged anything, and there is time to ask the new
                // leader.
                Err(Error::NotLeader) if Instant::now() < forward_deadline.min(deadline) => {
                    self.forwarder.renew(ids.to_vec(), received.arrived, deadline).await
                }
                result => result,
            }
        } else {
            self.forwarder.renew(ids.to_vec(), received.arrived, deadline).await
        };
        let metrics = self.leases.metrics();
        match &result {
            Ok(expired) => {
                metrics.renewals("ended", count(expired.len()));
                metrics.renewals("renewed", count(ids.len().saturating_sub(expired.len())));
            }
            Err(_) => metrics.renewals("failed", count(ids.len())),
        }
        result
    }

    /// Renews leases as the leader, without forwarding. Returns the IDs of those that are not open.
    ///
    /// # Errors
    /// See [`Renewals::renew`].
    pub async fn renew_here(
        &self,
        ids: &[u64],
        received: &Received,
        deadline: Instant,
    ) -> Result<Vec<u64>, Error> {
        // A witness proves a quorum at an unknown earlier time, so it does not advance the lease clock.
        let confirmed = if let Some(witness) = received.witness
            && let Some(confirmed) = self.replication.confirm_by_witness(witness, deadline).await
        {
            confirmed
        } else {
            self.confirm(deadline).await?
        };
        let mut published = confirmed.published;
        if !received.blocked.is_empty() {
            self.settled(confirmed.leadership, &received.blocked, received.arrived, deadline).await?;
            published = self.replication.published();
        }
        Ok(ids.iter().copied().filter(|id| published.state.lease(*id).is_none()).collect())
    }

    /// Handles a heartbeat, decoded at `arrived`, on the current leader.
    ///
    /// # Errors
    /// INVALID_FIELD, LEASE_EXPIRED, STALE_INCARNATION, NOT_LEADER, NO_QUORUM.
    pub async fn heartbeat(
        &self,
        request: v1::HeartbeatRequest,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<HeartbeatResult, Error> {
        let target = convert::heartbeat(&request)?;
        let forward_deadline = arrived + LONGEST_WAIT;
        let result = if self.replication.leadership().is_some() {
            match self.heartbeat_here(&target, arrived, deadline).await {
                Err(Error::NotLeader) if Instant::now() < forward_deadline.min(deadline) => {
                    self.forward_heartbeat(&request, arrived, deadline).await
                }
                result => result,
            }
        } else {
            self.forward_heartbeat(&request, arrived, deadline).await
        };
        self.leases.metrics().renewals(outcome(&result), 1);
        result
    }

    /// Handles a heartbeat as the leader, without forwarding.
    ///
    /// # Errors
    /// See [`Renewals::heartbeat`].
    pub async fn heartbeat_here(
        &self,
        target: &Target,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<HeartbeatResult, Error> {
        if let Ok(found) = find(&self.replication.published().state, target) {
            self.leases.renewed_by_write(found.lease.id, arrived);
        }
        let confirmed = self.confirm(deadline).await?;
        let mut published = confirmed.published;
        // Look the lease up again, because the earlier state may have been stale or may have changed.
        let lease = find(&published.state, target)?.lease.id;
        if self.leases.renewed_by_write(lease, arrived) == Renewal::Expiring {
            self.settled(confirmed.leadership, &[lease], arrived, deadline).await?;
            published = self.replication.published();
        }
        let found = find(&published.state, target)?;
        Ok(HeartbeatResult {
            response: found.response(),
            revision: published.state.revision(),
            forwarded: false,
        })
    }

    async fn forward_heartbeat(
        &self,
        request: &v1::HeartbeatRequest,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<HeartbeatResult, Error> {
        let reply = self.forwarder.heartbeat(request.encode_to_vec().into(), arrived, deadline).await?;
        let invalid_response =
            |problem: &str| Error::Internal(format!("the leader's response to a heartbeat {problem}"));
        match reply.outcome {
            Some(Forwarded::Response(bytes)) => {
                let response = v1::HeartbeatResponse::decode(bytes)
                    .map_err(|error| invalid_response(&format!("is malformed: {error}")))?;
                Ok(HeartbeatResult { response, revision: reply.revision, forwarded: true })
            }
            Some(Forwarded::Status(bytes)) => Err(super::forward::relayed_error(bytes)),
            None => Err(invalid_response("is empty")),
        }
    }

    /// Confirms this node's leadership with a quorum round that starts after this call.
    async fn confirm(&self, deadline: Instant) -> Result<Confirmed, Error> {
        if bug("renewal-without-a-round")
            && let Some(leadership) = self.replication.leadership()
        {
            return Ok(Confirmed { leadership, published: self.replication.published() });
        }
        let started = Instant::now();
        let confirmed = self.replication.confirm(deadline).await?;
        self.leases.record_quorum(confirmed.leadership, started);
        Ok(confirmed)
    }

    /// Waits for the outcome of the proposal that blocks these leases (P/L4).
    async fn settled(
        &self,
        leadership: Leadership,
        ids: &[u64],
        arrived: Instant,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.leases.settled(leadership, ids, arrived, deadline).await {
            return Ok(());
        }
        let is_leader = self.replication.leadership() == Some(leadership);
        Err(if is_leader { Error::NoQuorum } else { Error::NotLeader })
    }
}

/// The metric label for a heartbeat's result, whether it was handled locally or forwarded.
fn outcome(result: &Result<HeartbeatResult, Error>) -> &'static str {
    use v1::ErrorReason::{LeaseExpired, StaleIncarnation};
    match result.as_ref().map_err(Error::reason) {
        Ok(_) => "renewed",
        Err(Some(LeaseExpired | StaleIncarnation)) => "ended",
        Err(_) => "failed",
    }
}

/// The lease that a heartbeat refers to, and the instance if it names one.
struct HeartbeatTarget<'a> {
    lease: LeaseView,
    instance: Option<&'a Arc<InstanceRecord>>,
}

impl HeartbeatTarget<'_> {
    fn response(&self) -> v1::HeartbeatResponse {
        let ttl = Duration::from_millis(self.lease.ttl_ms.into());
        v1::HeartbeatResponse {
            header: None,
            remaining_ttl: (!ttl.is_zero()).then(|| convert::duration(ttl)),
            lease_id: self.lease.id,
            incarnation: self.instance.map_or(0, |instance| instance.incarnation),
            state: self.instance.map_or(0, |instance| instance.state() as i32),
        }
    }
}

/// Finds the lease that a heartbeat renews. A missing instance is reported as an expired lease (API/H5,
/// API/R8).
fn find<'a>(state: &'a State, target: &Target) -> Result<HeartbeatTarget<'a>, Error> {
    if target.lease_id != 0 {
        let lease = state.lease(target.lease_id).ok_or(Error::LeaseExpired)?;
        return Ok(HeartbeatTarget { lease, instance: None });
    }
    let instance = state
        .find_instance(&target.namespace, &target.service_name, &target.instance_id)
        .filter(|instance| !state.is_lost_incarnation(instance, target.incarnation))
        .ok_or(Error::LeaseExpired)?;
    if target.incarnation != 0 && target.incarnation != instance.incarnation {
        return Err(Error::StaleIncarnation { current: instance.incarnation });
    }
    let lease = state.lease(instance.lease_id).ok_or(Error::LeaseExpired)?;
    Ok(HeartbeatTarget { lease, instance: Some(instance) })
}

fn count(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}

#[cfg(test)]
#[path = "renewals_test.rs"]
mod tests;

#[doc(hidden)]
#[deprecated(note = "use `HeartbeatResult`")]
pub type Beat = HeartbeatResult;
