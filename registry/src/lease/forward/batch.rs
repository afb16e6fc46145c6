//! Batches renewals into messages for the leader. A message has at most one renewal per lease (P/O1), each
//! with the time it has waited (P/L2).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use registry_proto::internal::{ForwardRenewalsRequest, ForwardRenewalsResponse, ForwardedReply};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Error;
use crate::error::decode_status;

/// Maximum leases per message: four full client requests.
pub const BATCH_LEASES: usize = 16_384;

/// Maximum heartbeats per message.
pub const BATCH_HEARTBEATS: usize = 1_024;

/// A renewal that has waited longer than this fails instead of being sent (P/L2).
pub const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The channel on which a caller waits for its result.
pub type Waiter<T> = oneshot::Sender<Result<T, Error>>;

/// A request to forward to the leader.
#[derive(Debug)]
pub enum RenewalRequest {
    /// Renews up to 4,096 leases. The result lists those that are not open.
    Leases(Vec<u64>, Waiter<Vec<u64>>),
    /// An encoded `HeartbeatRequest`.
    Heartbeat(Bytes, Waiter<ForwardedReply>),
}

/// A queued request and its arrival time.
#[derive(Debug)]
pub struct Pending {
    /// The request.
    pub ask: RenewalRequest,
    /// When this node decoded the request.
    pub arrived: Instant,
}

/// The renewals of one message and the callers that wait for them.
#[derive(Debug, Default)]
pub struct Batch {
    leases: Vec<u64>,
    /// Arrival time of the latest renewal of each lease.
    lease_arrived: Vec<Instant>,
    position: HashMap<u64, usize>,
    lease_waiters: Vec<(Vec<u64>, Waiter<Vec<u64>>)>,
    heartbeats: Vec<Bytes>,
    /// Arrival time of the latest copy of each distinct heartbeat.
    heartbeat_arrived: Vec<Instant>,
    heartbeat_position: HashMap<Bytes, usize>,
    heartbeat_waiters: Vec<Vec<Waiter<ForwardedReply>>>,
}

impl Pending {
    /// Sends `error` to the caller.
    pub fn fail(self, error: Error) {
        match self.ask {
            RenewalRequest::Leases(_, waiter) => drop(waiter.send(Err(error))),
            RenewalRequest::Heartbeat(_, waiter) => drop(waiter.send(Err(error))),
        }
    }
}

impl Batch {
    /// Whether another heartbeat or a request of up to `largest` leases fits.
    pub fn has_room(&self, largest: usize) -> bool {
        self.leases.len() + largest <= BATCH_LEASES && self.heartbeats.len() < BATCH_HEARTBEATS
    }

    /// Whether the batch has no waiting callers.
    pub fn is_empty(&self) -> bool {
        self.lease_waiters.is_empty() && self.heartbeat_waiters.is_empty()
    }

    /// Adds a request. Fails it if it is too old, and drops it if its caller is gone.
    pub fn add(&mut self, pending: Pending, now: Instant) {
        if now.saturating_duration_since(pending.arrived) > LONGEST_WAIT {
            return pending.fail(Error::NoQuorum);
        }
        match pending.ask {
            RenewalRequest::Leases(ids, waiter) if !waiter.is_closed() => {
                for id in &ids {
                    self.add_lease(*id, pending.arrived);
                }
                self.lease_waiters.push((ids, waiter));
            }
            RenewalRequest::Heartbeat(request, waiter) if !waiter.is_closed() => {
                self.add_heartbeat(request, pending.arrived, waiter);
            }
            RenewalRequest::Leases(..) | RenewalRequest::Heartbeat(..) => {}
        }
    }

    fn add_lease(&mut self, id: u64, arrived: Instant) {
        let next = self.leases.len();
        let position = *self.position.entry(id).or_insert(next);
        if let Some(latest) = self.lease_arrived.get_mut(position) {
            *latest = (*latest).max(arrived);
        } else {
            self.leases.push(id);
            self.lease_arrived.push(arrived);
        }
    }

    /// Identical heartbeats are merged and share one response.
    fn add_heartbeat(&mut self, request: Bytes, arrived: Instant, waiter: Waiter<ForwardedReply>) {
        let next = self.heartbeats.len();
        let position = *self.heartbeat_position.entry(request.clone()).or_insert(next);
        if let (Some(latest), Some(waiters)) =
            (self.heartbeat_arrived.get_mut(position), self.heartbeat_waiters.get_mut(position))
        {
            *latest = (*latest).max(arrived);
            waiters.push(waiter);
        } else {
            self.heartbeats.push(request);
            self.heartbeat_arrived.push(arrived);
            self.heartbeat_waiters.push(vec![waiter]);
        }
    }

    /// Builds the message to send at `now`, without its header and sequence number.
    pub fn message(&self, now: Instant) -> ForwardRenewalsRequest {
        let arrived = self.lease_arrived.iter().chain(&self.heartbeat_arrived);
        ForwardRenewalsRequest {
            lease_ids: self.leases.clone(),
            heartbeats: self.heartbeats.clone(),
            // Rounded down, so that the error can only extend the lease.
            waited_ms: arrived.map(|at| whole_ms(now.saturating_duration_since(*at))).collect(),
            ..ForwardRenewalsRequest::default()
        }
    }

    /// Delivers the leader's response to the waiting callers.
    pub fn answer(self, response: ForwardRenewalsResponse) {
        if !response.error.is_empty() {
            return self.fail(&relayed_error(response.error));
        }
        if response.replies.len() != self.heartbeat_waiters.len() {
            return self
                .fail(&Error::Internal("leader returned the wrong number of heartbeat results".into()));
        }
        let expired: HashSet<u64> = response.expired.into_iter().collect();
        for (ids, waiter) in self.lease_waiters {
            let expired = ids.into_iter().filter(|id| expired.contains(id)).collect();
            drop(waiter.send(Ok(expired)));
        }
        for (waiters, reply) in self.heartbeat_waiters.into_iter().zip(response.replies) {
            for waiter in waiters {
                drop(waiter.send(Ok(reply.clone())));
            }
        }
    }

    /// Sends `error` to all waiting callers.
    pub fn fail(self, error: &Error) {
        for (_, waiter) in self.lease_waiters {
            drop(waiter.send(Err(error.clone())));
        }
        for waiter in self.heartbeat_waiters.into_iter().flatten() {
            drop(waiter.send(Err(error.clone())));
        }
    }
}

/// Wraps an encoded error status from the leader, so that it reaches the client unchanged.
pub fn relayed_error(status: Bytes) -> Error {
    Error::Answered(Box::new(decode_status(&status)))
}

fn whole_ms(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
#[path = "batch_test.rs"]
mod tests;

#[doc(hidden)]
#[deprecated(note = "use `RenewalRequest`")]
pub use self::RenewalRequest as Ask;

#[doc(hidden)]
#[deprecated(note = "use `relayed_error`")]
pub fn passed_on(status: Bytes) -> Error {
    relayed_error(status)
}
