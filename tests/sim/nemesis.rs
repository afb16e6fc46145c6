//! Schedules, injects and heals faults, based on the seed and on the last observed state of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use registry_tests::check::Recorder;
use tracing::info;
use turmoil::Sim;

use crate::fault::{BAG, Fault};
use crate::firewall::Firewall;
use crate::hosts::{End, Host, name};
use crate::observer::{Action, View};
use crate::plan::Plan;
use crate::run::{CLIENTS, FREEZE_TIME, TimeJump};

/// The probability of losing a message during [`Fault::Loss`].
const LOSS_RATE: f64 = 0.01;
/// The maximum message latency during [`Fault::Slow`].
const SLOW_LATENCY: Duration = Duration::from_millis(120);

/// The minimum time between two faults.
const MIN_FAULT_INTERVAL: Duration = Duration::from_millis(100);

/// How often a fault is postponed while the cluster is unhealthy, and the delay each time. Together they
/// cover an election and two polls.
const MAX_POSTPONEMENTS: u32 = 8;
const POSTPONE_DELAY: Duration = Duration::from_millis(250);

/// How long a leader is suspended: long enough for all followers to time out.
const SUSPEND_TIME: Duration = Duration::from_secs(2);

/// The nodes that miss entries, and the one that will lose its log. Together they form a majority.
struct Amnesia {
    behind: Vec<usize>,
    forgetful: usize,
}

/// Injects and heals faults.
pub struct Nemesis {
    hosts: Vec<Host>,
    firewall: Firewall,
    latency: Duration,
    max_fault_interval: Duration,
    recorder: Recorder,
    rng: StdRng,
    bag: Vec<Fault>,
    next_at: Duration,
    /// When the current network fault is healed, if there is one.
    heal_at: Option<Duration>,
    /// The stopped nodes, and when each restarts.
    down: BTreeMap<usize, Duration>,
    /// The second half of [`Fault::Amnesia`], which replaces the next fault.
    amnesia: Option<Amnesia>,
    /// The poll count when a disk was last lost or a member removed. No other replica may be destroyed until
    /// the second poll after that, or a later one, shows a healthy cluster.
    recovering_since: Option<u64>,
    /// How often the cluster has been polled.
    polls: u64,
    /// How often the next fault has been postponed.
    postponed: u32,
    /// How often each fault was injected, except admin operations, which the observer counts.
    pub injected: BTreeMap<Fault, u64>,
}

impl Nemesis {
    /// Creates a nemesis with no active faults.
    pub fn new(plan: &Plan, hosts: Vec<Host>, firewall: Firewall, recorder: Recorder) -> Self {
        Self {
            hosts,
            firewall,
            latency: plan.latency,
            max_fault_interval: plan.max_fault_interval,
            recorder,
            rng: StdRng::seed_from_u64(plan.seed ^ 0xfa17),
            bag: Vec::new(),
            next_at: Duration::ZERO,
            heal_at: None,
            down: BTreeMap::new(),
            amnesia: None,
            recovering_since: None,
            polls: 0,
            postponed: 0,
            injected: BTreeMap::new(),
        }
    }

    /// Advances the fault schedule by one step. Returns an admin operation or time jump for the caller to
    /// perform.
    pub fn step(&mut self, sim: &mut Sim<'_>, view: &View) -> Option<Action> {
        let now = sim.elapsed();
        self.polls = view.polls;
        // The first poll may have started before the fault.
        self.recovering_since.take_if(|since| view.is_healthy() && view.polls > *since + 1);
        self.restart_due_nodes(sim, now);
        if self.heal_at.is_some_and(|at| at <= now) {
            self.heal_network(sim);
        }
        if now < self.next_at {
            return None;
        }
        self.next_at = now + self.rng.random_range(MIN_FAULT_INTERVAL..self.max_fault_interval);
        if let Some(amnesia) = self.amnesia.take() {
            self.finish_amnesia(sim, amnesia);
            return None;
        }
        let fault = self.draw(sim, view)?;
        self.inject(sim, fault, view)
    }

    /// Draws the next fault. One that destroys a replica is postponed until the cluster is healthy, or
    /// eventually skipped.
    fn draw(&mut self, sim: &mut Sim<'_>, view: &View) -> Option<Fault> {
        if self.bag.is_empty() {
            let nodes = self.hosts.len();
            self.bag = BAG.iter().copied().filter(|fault| fault.is_possible(nodes)).collect();
            self.bag.shuffle(&mut self.rng);
        }
        let fault = self.bag.pop()?;
        let may_inject = !fault.destroys_replica() || self.can_lose_replica(view);
        if may_inject || self.postponed == MAX_POSTPONEMENTS {
            self.postponed = 0;
            return may_inject.then_some(fault);
        }
        self.postponed += 1;
        self.bag.push(fault);
        self.heal(sim);
        self.next_at = sim.elapsed() + POSTPONE_DELAY;
        None
    }

    /// Reconnects and restarts all nodes.
    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.heal_network(sim);
        self.restart_due_nodes(sim, Duration::MAX);
    }

    fn random_duration(&mut self, min_ms: u64, max_ms: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(min_ms..max_ms))
    }

    fn inject(&mut self, sim: &mut Sim<'_>, fault: Fault, view: &View) -> Option<Action> {
        let leader = view.leader.unwrap_or_else(|| self.rng.random_range(0..self.hosts.len()));
        let other = (leader + self.rng.random_range(1..self.hosts.len())) % self.hosts.len();
        let done = match fault {
            Fault::KillLeader => self.stop(sim, leader, End::Killed),
            Fault::LeaderLosesPower => self.stop(sim, leader, End::PowerLost),
            Fault::PowerLoss => self.stop(sim, other, End::PowerLost),
            Fault::TotalPowerLoss => {
                let stopped = (0..self.hosts.len()).filter(|index| self.stop(sim, *index, End::PowerLost));
                stopped.count() > 0
            }
            Fault::DiskLoss => {
                let index = if self.rng.random_bool(0.5) { leader } else { other };
                self.recovering_since = Some(self.polls);
                let end = if self.rng.random_bool(0.5) { End::DiskLost } else { End::LogLost };
                self.stop(sim, index, end)
            }
            Fault::Amnesia => {
                self.start_amnesia(sim, leader);
                true
            }
            Fault::Removal => {
                self.recovering_since = Some(self.polls);
                let ids: Vec<u64> = view.voters.sample(&mut self.rng, 2).copied().collect();
                return Some(Action::Remove(ids));
            }
            Fault::Transfer => return Some(Action::Transfer(leader)),
            Fault::Snapshot => {
                // After the leader takes a snapshot, lagging nodes need to install it.
                return Some(Action::Snapshot(if self.rng.random_bool(0.5) { leader } else { other }));
            }
            Fault::Freeze => {
                self.count(fault);
                return Some(Action::SkipTime(TimeJump { time: FREEZE_TIME, sleeper: None }));
            }
            _ if self.heal_at.is_some() => false,
            Fault::Sleep => {
                self.count(fault);
                self.inject_network_fault(sim, Fault::IsolateLeader, leader, other);
                self.heal_at = Some(sim.elapsed() + self.random_duration(300, 2_000));
                return Some(Action::SkipTime(TimeJump { time: SUSPEND_TIME, sleeper: Some(leader) }));
            }
            _ => {
                self.inject_network_fault(sim, fault, leader, other);
                self.heal_at = Some(sim.elapsed() + self.random_duration(50, 4_000));
                true
            }
        };
        if done {
            self.count(fault);
        }
        None
    }

    fn count(&mut self, fault: Fault) {
        info!("fault: {fault:?}");
        *self.injected.entry(fault).or_default() += 1;
    }

    fn can_lose_replica(&self, view: &View) -> bool {
        self.recovering_since.is_none() && self.down.is_empty() && self.heal_at.is_none() && view.is_healthy()
    }

    /// The first half of [`Fault::Amnesia`].
    fn start_amnesia(&mut self, sim: &mut Sim<'_>, leader: usize) {
        let mut others: Vec<usize> = (0..self.hosts.len()).filter(|index| *index != leader).collect();
        others.shuffle(&mut self.rng);
        let forgetful = others.pop().expect("there are at least three nodes");
        others.truncate(self.hosts.len() / 2);
        self.cut_off(sim, &others);
        self.recovering_since = Some(self.polls);
        self.heal_at = Some(Duration::MAX);
        self.amnesia = Some(Amnesia { behind: others, forgetful });
    }

    fn finish_amnesia(&mut self, sim: &mut Sim<'_>, amnesia: Amnesia) {
        self.heal_network(sim);
        self.recovering_since = Some(self.polls);
        self.stop(sim, amnesia.forgetful, End::LogLost);
        self.down.insert(amnesia.forgetful, sim.elapsed());
        let mut together = amnesia.behind;
        together.push(amnesia.forgetful);
        self.cut_off(sim, &together);
        self.heal_at = Some(sim.elapsed() + self.random_duration(1_000, 4_000));
    }

    /// Rejects traffic between `nodes` and the others, and redirects `caller` to `impostor` when it dials any
    /// of `nodes`.
    fn reassign_addresses(&self, sim: &Sim<'_>, nodes: &[usize], caller: usize, impostor: usize) {
        let address = |index: usize| sim.lookup(name(index));
        for one in nodes {
            for other in (0..self.hosts.len()).filter(|index| !nodes.contains(index)) {
                self.firewall.refuse(address(*one), address(other));
            }
            self.firewall.redirect(&name(caller), address(*one), address(impostor));
        }
    }

    /// Partitions `nodes` from all other nodes.
    fn cut_off(&self, sim: &mut Sim<'_>, nodes: &[usize]) {
        let others = (0..self.hosts.len()).filter(|index| !nodes.contains(index));
        for (one, other) in others.flat_map(|other| nodes.iter().map(move |one| (*one, other))) {
            sim.partition(name(one), name(other));
        }
    }

    /// Stops a node's process. Returns false if it is already down.
    fn stop(&mut self, sim: &mut Sim<'_>, index: usize, end: End) -> bool {
        if self.down.contains_key(&index) {
            return false;
        }
        info!("{} ends: {end:?}", name(index));
        sim.crash(name(index));
        if end == End::Killed {
            self.firewall.close_listener(sim.lookup(name(index)));
        }
        self.hosts[index].end(end, self.rng.random());
        let downtime = self.random_duration(0, 3_000);
        self.down.insert(index, sim.elapsed() + downtime);
        true
    }

    fn restart_due_nodes(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let due: Vec<usize> =
            self.down.iter().filter(|(_, at)| **at <= now).map(|(index, _)| *index).collect();
        for index in due {
            self.down.remove(&index);
            info!("{} starts", name(index));
            self.recorder.starts(&name(index));
            self.firewall.open_listener(sim.lookup(name(index)));
            sim.bounce(name(index));
        }
    }

    /// Injects a network fault.
    fn inject_network_fault(&mut self, sim: &mut Sim<'_>, fault: Fault, leader: usize, other: usize) {
        let all = 0..self.hosts.len();
        let besides = |one: usize| all.clone().filter(move |index| *index != one).map(name);
        match fault {
            Fault::IsolateLeader => besides(leader).for_each(|peer| sim.partition(name(leader), peer)),
            Fault::Isolate => besides(other).for_each(|peer| sim.partition(name(other), peer)),
            Fault::MuteLeader => besides(leader).for_each(|peer| sim.partition_oneway(name(leader), peer)),
            Fault::DeafLeader => besides(leader).for_each(|peer| sim.partition_oneway(peer, name(leader))),
            Fault::CutPair => sim.partition(name(leader), name(other)),
            Fault::RefusePair => self.firewall.refuse(sim.lookup(name(leader)), sim.lookup(name(other))),
            Fault::RefuseLeader => {
                besides(leader)
                    .for_each(|peer| self.firewall.refuse(sim.lookup(name(leader)), sim.lookup(peer)));
            }
            Fault::Split => {
                let mut order: Vec<usize> = all.clone().collect();
                order.shuffle(&mut self.rng);
                order.truncate(self.rng.random_range(1..order.len()));
                self.cut_off(sim, &order);
            }
            Fault::Impostor => {
                let mut others: Vec<usize> = all.filter(|index| *index != leader).collect();
                others.shuffle(&mut self.rng);
                let impostors = others.split_off(self.hosts.len() / 2 + 1);
                self.reassign_addresses(sim, &others, leader, impostors[0]);
            }
            Fault::Hold => besides(other).for_each(|peer| sim.hold(name(other), peer)),
            Fault::Slow => sim.set_max_message_latency(SLOW_LATENCY),
            Fault::Loss => sim.set_fail_rate(LOSS_RATE),
            Fault::CutClients => all.clone().for_each(|index| sim.partition(CLIENTS, name(index))),
            _ => unreachable!("not a network fault"),
        }
    }

    fn heal_network(&mut self, sim: &mut Sim<'_>) {
        if self.heal_at.take().is_some() {
            info!("network healed");
        }
        self.firewall.open();
        sim.set_max_message_latency(self.latency);
        sim.set_fail_rate(0.0);
        for one in 0..self.hosts.len() {
            sim.release(CLIENTS, name(one));
            (0..one).for_each(|other| sim.release(name(one), name(other)));
        }
    }
}
