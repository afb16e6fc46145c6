//! The renewal schedule of a client's leases. It does no I/O, and the caller supplies the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::backoff::jittered;

/// The state of a lease as its owner knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseState {
    /// The earliest possible expiry: the TTL after the last acknowledged renewal was sent. This is safe
    /// because the registry counts from its receipt, which is later (P/L2).
    pub(crate) valid_until: Instant,
    /// The registry reported that the lease is no longer open.
    pub(crate) expired: bool,
}

struct Entry {
    ttl: Duration,
    due: Instant,
    /// The sequence number of the in-flight batch that contains the lease.
    batch: Option<u64>,
    /// When the renewal that failed was sent.
    failed_at: Option<Instant>,
    /// The number of registrations that hold the lease.
    holders: usize,
    state: watch::Sender<LeaseState>,
}

struct Batch {
    sent_at: Instant,
    response_deadline: Instant,
    leases: Vec<u64>,
}

/// All leases of a client.
#[derive(Default)]
pub(crate) struct LeaseTable {
    leases: BTreeMap<u64, Entry>,
    due: BTreeSet<(Instant, u64)>,
    batches: BTreeMap<u64, Batch>,
    next_batch: u64,
}

/// Leases per message. This is 8 KiB of the 1 MiB request limit, which keeps responses quick.
const MAX_BATCH: usize = 1024;
/// Batches awaiting a response. Well below the 64 at which a node stops reading.
const MAX_IN_FLIGHT: usize = 16;
/// Bounds on the response timeout, after which another node is tried. Within them, the timeout is a third of
/// the shortest TTL in the batch. A node waits up to 2 s for a quorum.
const MIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(300);
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_millis(2500);

impl LeaseTable {
    /// Adds a lease that was granted or renewed by a request sent at `sent_at`. For a known lease, adds a
    /// holder and updates the TTL.
    pub(crate) fn add(&mut self, lease: u64, ttl: Duration, sent_at: Instant) -> watch::Receiver<LeaseState> {
        let state = LeaseState { valid_until: sent_at + ttl, expired: false };
        if let Some(entry) = self.leases.get_mut(&lease) {
            entry.holders += 1;
            let ttl_changed = entry.ttl != ttl;
            entry.ttl = ttl;
            entry.state.send_if_modified(|old| {
                let modified = ttl_changed || state.valid_until > old.valid_until;
                if modified {
                    old.valid_until = state.valid_until;
                }
                modified
            });
            // A lease whose renewal was denied can be granted again once access is restored.
            if entry.failed_at.take_if(|failed_at| *failed_at < sent_at).is_some() {
                entry.state.send_replace(state);
                entry.due = sent_at + renewal_interval(ttl);
                self.due.insert((entry.due, lease));
            }
            // A lease that is in flight or has expired is not scheduled.
            if self.due.remove(&(entry.due, lease)) {
                entry.due = entry.due.min(sent_at + renewal_interval(ttl));
                self.due.insert((entry.due, lease));
            }
            return entry.state.subscribe();
        }
        let due = sent_at + renewal_interval(ttl);
        let (sender, receiver) = watch::channel(state);
        self.leases
            .insert(lease, Entry { ttl, due, batch: None, failed_at: None, holders: 1, state: sender });
        self.due.insert((due, lease));
        receiver
    }

    /// The number of registrations that hold the lease.
    pub(crate) fn holders(&self, lease: u64) -> usize {
        self.leases.get(&lease).map_or(0, |entry| entry.holders)
    }

    /// Removes one holder. Renewals stop with the last.
    pub(crate) fn remove(&mut self, lease: u64) {
        let Some(entry) = self.leases.get_mut(&lease) else { return };
        entry.holders -= 1;
        if entry.holders == 0 {
            self.due.remove(&(entry.due, lease));
            self.leases.remove(&lease);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The next time at which a lease is due or a response times out.
    pub(crate) fn next_event(&self) -> Option<Instant> {
        let timeout = self.response_deadline();
        let due = self.due.first().map(|(due, _)| *due).filter(|_| self.batches.len() < MAX_IN_FLIGHT);
        [timeout, due].into_iter().flatten().min()
    }

    /// The earliest response deadline of the batches in flight.
    pub(crate) fn response_deadline(&self) -> Option<Instant> {
        self.batches.values().map(|batch| batch.response_deadline).min()
    }

    /// Returns the sequence number and leases of the next batch, if any lease is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<(u64, Vec<u64>)> {
        if self.batches.len() >= MAX_IN_FLIGHT || self.due.first().is_none_or(|(due, _)| *due > now) {
            return None;
        }
        let sequence = self.next_batch;
        let mut leases = Vec::new();
        let mut shortest = Duration::MAX;
        while let Some(&(due, lease)) = self.due.first()
            && leases.len() < MAX_BATCH
        {
            let Some(entry) = self.leases.get_mut(&lease) else {
                self.due.pop_first();
                continue;
            };
            // Include leases that are due within a tenth of their TTL, to send fewer and fuller messages.
            if due > now + entry.ttl / 10 {
                break;
            }
            self.due.pop_first();
            entry.batch = Some(sequence);
            shortest = shortest.min(entry.ttl);
            leases.push(lease);
        }
        self.next_batch += 1;
        let response_deadline = now + (shortest / 3).clamp(MIN_RESPONSE_TIMEOUT, MAX_RESPONSE_TIMEOUT);
        self.batches.insert(sequence, Batch { sent_at: now, response_deadline, leases: leases.clone() });
        Some((sequence, leases))
    }

    /// Records the response to a batch, in which all leases except `failed` were renewed. Returns the number
    /// renewed.
    pub(crate) fn complete_batch(&mut self, sequence: u64, failed: &BTreeSet<u64>) -> usize {
        let Some(batch) = self.batches.remove(&sequence) else { return 0 };
        let mut renewed = 0;
        for lease in batch.leases {
            let Some(entry) = self.leases.get_mut(&lease).filter(|entry| entry.batch == Some(sequence))
            else {
                continue;
            };
            entry.batch = None;
            if failed.contains(&lease) {
                entry.state.send_modify(|state| state.expired = true);
                entry.failed_at = Some(batch.sent_at);
                // The lease is not rescheduled. Its holders see the expiry and release it.
                continue;
            }
            renewed += 1;
            entry.state.send_modify(|state| {
                *state = LeaseState { valid_until: batch.sent_at + entry.ttl, expired: false };
            });
            entry.due = batch.sent_at + renewal_interval(entry.ttl);
            self.due.insert((entry.due, lease));
        }
        renewed
    }

    /// Reschedules a batch that got no result for `retry_at`.
    pub(crate) fn requeue(&mut self, sequence: u64, retry_at: Instant) {
        let Some(batch) = self.batches.remove(&sequence) else { return };
        for lease in batch.leases {
            if let Some(entry) = self.leases.get_mut(&lease).filter(|entry| entry.batch == Some(sequence)) {
                entry.batch = None;
                entry.due = retry_at;
                self.due.insert((retry_at, lease));
            }
        }
    }

    /// Makes all leases in flight due now, after their stream has ended.
    pub(crate) fn requeue_all(&mut self, now: Instant) {
        for sequence in self.batches.keys().copied().collect::<Vec<_>>() {
            self.requeue(sequence, now);
        }
    }
}

/// The renewal interval: a third of the TTL, so that two renewals can be lost. It is shortened by a random
/// amount, so that clients that started together drift apart.
fn renewal_interval(ttl: Duration) -> Duration {
    let third = ttl / 3;
    third / 2 + jittered(third / 2)
}

#[cfg(test)]
#[path = "lease_table/tests.rs"]
mod tests;
