//! A model of Kubernetes and a registry cluster, for running plans until they converge.
//!
//! Time advances in whole seconds, and only while the plan waits. Every step is checked against the model's
//! true state rather than the planner's view.

use std::collections::{BTreeMap, BTreeSet};

use crate::crd::status::{ConditionStatus, Conditions, Explanation, Progressing, Reason};
use crate::observed::PreviousStatus;
use crate::plan::{Plan, plan};

mod act;
mod check;
mod kubernetes;
mod observe;
mod raft;

pub(super) use kubernetes::{Budget, Claim, Pod, Set};
pub(super) use raft::{Disk, DiskState, Raft};

/// Number of turns after which a scenario that has not converged is stuck.
const MAX_TURNS: usize = 2_000;

/// `update.settleSeconds`.
pub(super) const SETTLE: u64 = 5;

/// Faults to inject into the operator.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Faults {
    /// Index of the step that is interrupted halfway.
    pub(super) crash_at: Option<usize>,
    /// Whether the status is wiped before each reconcile.
    pub(super) wipe_status: bool,
}

/// The desired spec.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    pub(super) replicas: u32,
    pub(super) image: Image,
    pub(super) volume: u64,
    pub(super) deletes_claims: bool,
    /// Whether claims are deleted with the cluster.
    pub(super) owns_claims: bool,
    pub(super) paused: bool,
}

/// An image version and its behavior.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Image {
    /// Runs normally.
    Good(u32),
    /// Cannot be pulled.
    Absent(u32),
    /// Starts, but never responds or becomes ready.
    Unresponsive(u32),
}

/// A voter whose running pod was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Restart {
    pub(super) pod: String,
    /// Whether it was the leader.
    pub(super) was_leader: bool,
    pub(super) at: u64,
}

/// The complete simulated state.
#[derive(Debug, Clone)]
pub(super) struct World {
    /// Seconds since the start.
    pub(super) now: u64,
    pub(super) wanted: Wanted,
    /// The inputs from which the objects, other than the StatefulSet and budget, were last rendered.
    pub(super) applied: Option<(u32, String)>,
    pub(super) set: Option<Set>,
    pub(super) pods: BTreeMap<u32, Pod>,
    pub(super) claims: BTreeMap<u32, Claim>,
    /// Every disk ever created.
    pub(super) disks: Vec<Disk>,
    pub(super) raft: Option<Raft>,
    pub(super) budget: Option<Budget>,
    pub(super) before: PreviousStatus,
    /// Whether the storage class allows expansion.
    pub(super) can_grow: bool,
    /// Ordinals of pods whose node is dead.
    pub(super) dead_hosts: BTreeSet<u32>,
    pub(super) next_uid: u64,
    /// Kinds of all steps that were taken.
    pub(super) taken: Vec<String>,
    /// Voters whose running pods were deleted, in order.
    pub(super) restarted: Vec<Restart>,
    /// Time of the last leadership transfer.
    pub(super) transferred_at: u64,
}

impl World {
    pub(super) fn new(replicas: u32) -> Self {
        let wanted = Wanted {
            replicas,
            image: Image::Good(1),
            volume: 10,
            deletes_claims: false,
            owns_claims: false,
            paused: false,
        };
        Self {
            now: 0,
            wanted,
            applied: None,
            set: None,
            pods: BTreeMap::new(),
            claims: BTreeMap::new(),
            disks: Vec::new(),
            raft: None,
            budget: None,
            before: PreviousStatus::default(),
            can_grow: true,
            dead_hosts: BTreeSet::new(),
            next_uid: 1,
            taken: Vec::new(),
            restarted: Vec::new(),
            transferred_at: 0,
        }
    }

    /// A bootstrapped, converged cluster.
    pub(super) fn bootstrapped(replicas: u32) -> Self {
        let mut world = Self::new(replicas);
        world.settle();
        world.taken.clear();
        world.restarted.clear();
        world
    }

    /// Runs the operator until the cluster converges.
    pub(super) fn settle(&mut self) -> Plan {
        self.settle_with(Faults::default())
    }

    /// Like [`Self::settle`], with faults.
    pub(super) fn settle_with(&mut self, faults: Faults) -> Plan {
        let plan = self.run(faults, Self::is_converged);
        plan.unwrap_or_else(|| panic!("stuck after {:?}: {self:#?}\n{:?}", self.taken, self.plan()))
    }

    /// Whether the plan is idle and the state matches the spec.
    pub(super) fn is_converged(&self, plan: &Plan) -> bool {
        plan.report.conditions.progressing.reason == Progressing::Idle && self.matches_spec()
    }

    /// Runs until `until` holds. Returns `None` if it never does.
    pub(super) fn run(&mut self, faults: Faults, until: impl Fn(&Self, &Plan) -> bool) -> Option<Plan> {
        for _ in 0..MAX_TURNS {
            if faults.wipe_status {
                self.before = PreviousStatus::default();
            }
            let plan = self.turn(faults);
            if until(self, &plan) {
                return Some(plan);
            }
        }
        None
    }

    /// Reconciles once, then takes the planned step or advances time by a second.
    pub(super) fn turn(&mut self, faults: Faults) -> Plan {
        let plan = self.plan();
        match &plan.step {
            Some(step) => {
                check::step(self, step);
                let is_interrupted = faults.crash_at == Some(self.taken.len());
                self.taken.push(step.kind().to_owned());
                self.act(step, is_interrupted);
            }
            None => self.tick(),
        }
        check::evictions(self);
        let report = &plan.report;
        if report.bootstrapped && self.before.cluster_id.is_none() {
            self.before.cluster_id = report.cluster_id.clone();
        }
        self.before.bootstrapped |= report.bootstrapped;
        self.before.operation = report.operation.clone();
        self.before.available = Some(report.conditions.available.reason.truth() == ConditionStatus::True);
        self.before.reasons = reasons(&report.conditions);
        plan
    }

    /// The plan for the current state.
    pub(super) fn plan(&self) -> Plan {
        plan(&self.observe())
    }

    /// Advances time without running the operator.
    pub(super) fn sleep(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
        }
    }

    /// Whether the state matches the spec.
    pub(super) fn matches_spec(&self) -> bool {
        let (Some(set), Some(raft)) = (&self.set, &self.raft) else { return false };
        let wanted: BTreeSet<String> = (0..self.wanted.replicas).map(|n| format!("a-{n}")).collect();
        let voters: BTreeSet<String> = raft.voters.iter().map(|id| raft.members[id].name.clone()).collect();
        let is_healthy = |(ordinal, pod): (&u32, &Pod)| {
            *ordinal < set.replicas && pod.image == self.wanted.image && self.is_ready(pod)
        };
        set.replicas == self.wanted.replicas
            && voters == wanted
            && raft.voters.len() == raft.members.len()
            && self.pods.len() == wanted.len()
            && self.pods.iter().all(is_healthy)
            && self.live_voters().len() == wanted.len()
            && self.claims.values().all(|claim| claim.owned == self.wanted.owns_claims)
    }

    /// The kinds of the steps taken since the start or the bootstrap, excluding routine object updates.
    pub(super) fn notable_steps(&self) -> Vec<&str> {
        let is_notable = |kind: &&str| !matches!(*kind, "apply-objects" | "relabel-pod" | "write-budget");
        self.taken.iter().map(String::as_str).filter(is_notable).collect()
    }

    fn uid(&mut self) -> String {
        self.next_uid += 1;
        format!("u{}", self.next_uid)
    }
}

/// The reason of each condition, as stored in the status.
fn reasons(conditions: &Conditions) -> BTreeMap<String, String> {
    fn entry<R: Reason>(because: &Explanation<R>) -> (String, String) {
        (R::CONDITION.to_owned(), because.reason.as_str().to_owned())
    }
    let Conditions { available, progressing, degraded, upgrade_pending, paused } = conditions;
    let reasons =
        [entry(available), entry(progressing), entry(degraded), entry(upgrade_pending), entry(paused)];
    reasons.into_iter().collect()
}
