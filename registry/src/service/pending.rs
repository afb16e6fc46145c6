//! Tracks proposals that are not yet applied. An unchanged registration may bypass the log only if none of
//! them affects its instance or lease (P/R2).

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_bug::bug;
use registry_state::command::{Operation, Registration, Target};
use tokio::time::{Instant, timeout_at};

use crate::raft::{Consensus, Outcome, ProposeError};

/// How long a proposal with an unknown outcome stays tracked. By then it has been applied, or truncated by
/// another leader. Otherwise the node has no quorum, and cannot confirm an unchanged registration anyway.
const MAX_TRACKING_TIME: Duration = Duration::from_secs(60);

/// The instances and leases that proposals in flight affect, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct Pending {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    hasher: RandomState,
    /// Proposal counts by key hash. A collision only causes an unnecessary log entry.
    counts: Mutex<HashMap<u64, u32>>,
}

/// One proposal in flight.
#[derive(Debug)]
pub struct Proposal {
    pending: Pending,
    keys: Vec<u64>,
    /// Set while the outcome is unknown.
    consensus: Option<Consensus>,
}

impl Pending {
    /// Starts tracking a proposal. Call this before proposing.
    pub fn begin(&self, consensus: &Consensus, operation: &Operation) -> Proposal {
        let keys = self.affected_keys(operation);
        let mut counts = self.shared.counts.lock();
        keys.iter().for_each(|key| *counts.entry(*key).or_default() += 1);
        drop(counts);
        Proposal { pending: self.clone(), keys, consensus: Some(consensus.clone()) }
    }

    /// Whether a proposal in flight affects this instance.
    pub fn touches_instance(&self, entry: &Registration) -> bool {
        self.contains(self.instance_key(&entry.namespace, &entry.service_name, &entry.instance_id))
    }

    /// Whether a proposal in flight names this lease.
    pub fn touches_lease(&self, lease_id: u64) -> bool {
        self.contains(self.lease_key(lease_id))
    }

    fn contains(&self, key: u64) -> bool {
        self.shared.counts.lock().contains_key(&key) && !bug("suppression-despite-a-proposal")
    }

    fn affected_keys(&self, operation: &Operation) -> Vec<u64> {
        match operation {
            Operation::Register(register) => {
                register.registration.iter().flat_map(|entry| self.registration_keys(entry)).collect()
            }
            Operation::BatchRegister(batch) => {
                let instances = batch.registrations.iter().flat_map(|entry| self.registration_keys(entry));
                instances.chain([self.lease_key(batch.lease_id)]).collect()
            }
            other => self.target_keys(other.target()),
        }
    }

    fn registration_keys(&self, entry: &Registration) -> [u64; 2] {
        [
            self.instance_key(&entry.namespace, &entry.service_name, &entry.instance_id),
            self.lease_key(entry.lease_id),
        ]
    }

    fn target_keys(&self, target: Option<&Target>) -> Vec<u64> {
        let Some(target) = target else { return Vec::new() };
        if target.lease_id != 0 {
            return vec![self.lease_key(target.lease_id)];
        }
        vec![self.instance_key(&target.namespace, &target.service_name, &target.instance_id)]
    }

    fn instance_key(&self, namespace: &str, service: &str, instance_id: &str) -> u64 {
        self.shared.hasher.hash_one((namespace, service, registry_state::canonical_instance_id(instance_id)))
    }

    fn lease_key(&self, lease_id: u64) -> u64 {
        self.shared.hasher.hash_one(lease_id)
    }

    fn release(&self, keys: &[u64]) {
        let mut counts = self.shared.counts.lock();
        for key in keys {
            if let Some(count) = counts.get_mut(key) {
                *count -= 1;
                if *count == 0 {
                    counts.remove(key);
                }
            }
        }
    }
}

impl Proposal {
    /// Records the outcome of the proposal.
    pub fn ended(mut self, outcome: &Result<Outcome, ProposeError>) {
        let is_known = !matches!(outcome, Err(ProposeError::OutcomeUnknown | ProposeError::Stopped));
        if is_known {
            self.consensus = None;
        }
    }
}

impl Drop for Proposal {
    /// A proposal with an unknown outcome (its caller disconnected or timed out) may still be applied. It
    /// stays tracked until everything proposed so far is applied.
    fn drop(&mut self) {
        let keys = std::mem::take(&mut self.keys);
        let pending = self.pending.clone();
        let runtime = tokio::runtime::Handle::try_current();
        match (self.consensus.take(), runtime) {
            (Some(consensus), Ok(runtime)) => {
                runtime.spawn(async move {
                    let deadline = Instant::now() + MAX_TRACKING_TIME;
                    if let Ok(Ok(last)) = timeout_at(deadline, consensus.end_of_proposals()).await {
                        let _ = consensus.wait_applied(last, deadline).await;
                    }
                    pending.release(&keys);
                });
            }
            _ => pending.release(&keys),
        }
    }
}
