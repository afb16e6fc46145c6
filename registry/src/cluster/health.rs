//! Member health, as observed by the leader's probes (P/N6).
//!
//! The leader probes voters, learners and members that are being admitted. The membership planner, the
//! cluster status and the metrics read the results; this module changes nothing itself.

mod divergence;
mod levels;
mod probe;
mod report;
mod stall;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::levels::Surveyed;
pub use self::report::{MemberAnswer, MemberReport};
use crate::metrics::Metrics;
use crate::process::environment::Clock;
use crate::raft::peers::Peers;
use crate::raft::{Consensus, Leadership};
use crate::thread_safe::ThreadSafe;

/// The leader's probe results for the other members, shared by all clones.
#[derive(Clone)]
pub struct MemberHealth {
    shared: Arc<ThreadSafe<Shared>>,
}

struct Shared {
    consensus: Consensus,
    peers: Peers,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    results: Mutex<ProbeResults>,
    last_survey: tokio::sync::Mutex<Option<(Instant, Vec<Surveyed>)>>,
}

/// The probe results of one leadership.
#[derive(Default)]
struct ProbeResults {
    leadership: Option<Leadership>,
    reports: BTreeMap<u64, MemberReport>,
    /// Members whose state hash differs from the leader's at the same log index.
    diverged: BTreeSet<u64>,
}

impl fmt::Debug for MemberHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberHealth")
            .field("reports", &self.shared.results.lock().reports)
            .finish_non_exhaustive()
    }
}

impl MemberHealth {
    /// Creates a tracker without results. [`run`](Self::run) starts probing.
    pub fn new(consensus: Consensus, peers: Peers, clock: Arc<dyn Clock>, metrics: Metrics) -> Self {
        let (results, last_survey) = Default::default();
        Self {
            shared: Arc::new(ThreadSafe::new(Shared {
                consensus,
                peers,
                clock,
                metrics,
                results,
                last_survey,
            })),
        }
    }

    /// The report on another member. `None` until its first probe completes, or if this node is not the
    /// leader.
    pub fn report(&self, raft_id: u64) -> Option<MemberReport> {
        self.reports().remove(&raft_id)
    }

    /// All reports by Raft ID. Empty if this node is not the leader.
    pub fn reports(&self) -> BTreeMap<u64, MemberReport> {
        let leadership = self.shared.consensus.leadership();
        let results = self.shared.results.lock();
        if leadership.is_none() || results.leadership != leadership {
            BTreeMap::new()
        } else {
            results.reports.clone()
        }
    }

    /// The members that are DEAD (P/N6). Empty without a quorum, because this node itself may be the one that
    /// is cut off.
    pub fn dead(&self) -> BTreeSet<u64> {
        let status = self.shared.consensus.status();
        let lease = self.shared.consensus.lease();
        let acked = status.last_quorum_acked.is_some_and(|at| at.elapsed() <= 2 * lease);
        if !acked {
            return BTreeSet::new();
        }
        self.reports().into_iter().filter(|(_, report)| report.is_dead).map(|(id, _)| id).collect()
    }

    /// The members whose state has diverged from the leader's at the same log index (P/O4).
    pub fn differing(&self) -> BTreeSet<u64> {
        self.shared.results.lock().diverged.clone()
    }
}
