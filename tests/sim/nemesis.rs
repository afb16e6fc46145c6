//! Faults: which come when, and how they are made and healed. Decided by the seed and by what the cluster said of
//! itself last.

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
use crate::plan::Plan;
use crate::run::{CLIENTS, Leap, STANDSTILL};
use crate::scout::{View, Wish};

/// Chance of a message to be lost while messages get lost, each with the connection that it belongs to.
const LOSS: f64 = 0.01;
/// Longest time of a message on its way while the network is slow.
const SLOW: Duration = Duration::from_millis(120);

/// Shortest time from one fault to the next.
const LEAST_RESPITE: Duration = Duration::from_millis(100);

/// How often a fault is put off until all is well, and for how long each time: an election and two looks at the cluster.
const POSTPONED: u32 = 8;
const PAUSE: Duration = Duration::from_millis(250);

/// How long a leader sleeps: until all others miss it.
const SLEEP: Duration = Duration::from_secs(2);

/// Nodes that miss something, and the one that is to forget it. Together they are a majority.
struct Amnesia {
    behind: Vec<usize>,
    forgetful: usize,
}

/// Makes faults and heals them.
pub struct Nemesis {
    hosts: Vec<Host>,
    firewall: Firewall,
    latency: Duration,
    respite: Duration,
    recorder: Recorder,
    dice: StdRng,
    bag: Vec<Fault>,
    next_at: Duration,
    /// When the network is healed, if something is wrong with it.
    heal_at: Option<Duration>,
    /// Nodes that do not run, and when they start again.
    down: BTreeMap<usize, Duration>,
    /// The second half of [`Fault::Amnesia`], due when the next fault is.
    amnesia: Option<Amnesia>,
    /// A disk was lost or a member removed: nobody else may lose a disk until the cluster has said twice that all
    /// is well.
    recovering_since: Option<u64>,
    /// How often the cluster has been looked at.
    looks: u64,
    /// How often the next fault was put off until all is well.
    postponed: u32,
    /// How often each was made, but for those that an administrator has to do.
    pub made: BTreeMap<Fault, u64>,
}

impl Nemesis {
    /// One that does nothing yet.
    pub fn new(plan: &Plan, hosts: Vec<Host>, firewall: Firewall, recorder: Recorder) -> Self {
        Self {
            hosts,
            firewall,
            latency: plan.latency,
            respite: plan.respite,
            recorder,
            dice: StdRng::seed_from_u64(plan.seed ^ 0xfa17),
            bag: Vec::new(),
            next_at: Duration::ZERO,
            heal_at: None,
            down: BTreeMap::new(),
            amnesia: None,
            recovering_since: None,
            looks: 0,
            postponed: 0,
            made: BTreeMap::new(),
        }
    }

    /// A moment of the time with faults. Returns what is asked of the administrator, or that the world stands
    /// still for a while.
    pub fn rage(&mut self, sim: &mut Sim<'_>, view: &View) -> Option<Wish> {
        let now = sim.elapsed();
        self.looks = view.looks;
        // What it said first may be of before.
        self.recovering_since.take_if(|since| view.is_well() && view.looks > *since + 1);
        self.start_those_due(sim, now);
        if self.heal_at.is_some_and(|at| at <= now) {
            self.heal_network(sim);
        }
        if now < self.next_at {
            return None;
        }
        self.next_at = now + self.dice.random_range(LEAST_RESPITE..self.respite);
        if let Some(amnesia) = self.amnesia.take() {
            self.forget(sim, amnesia);
            return None;
        }
        let fault = self.draw(sim, view)?;
        self.strike(sim, fault, view)
    }

    /// The next fault. One that takes a copy of the data waits until all nodes have theirs, or is left out.
    fn draw(&mut self, sim: &mut Sim<'_>, view: &View) -> Option<Fault> {
        if self.bag.is_empty() {
            let nodes = self.hosts.len();
            self.bag = BAG.iter().copied().filter(|fault| fault.is_possible(nodes)).collect();
            self.bag.shuffle(&mut self.dice);
        }
        let fault = self.bag.pop()?;
        let may_strike = !fault.takes_a_copy() || self.is_safe_to_lose_one(view);
        if may_strike || self.postponed == POSTPONED {
            self.postponed = 0;
            return may_strike.then_some(fault);
        }
        self.postponed += 1;
        self.bag.push(fault);
        self.heal(sim);
        self.next_at = sim.elapsed() + PAUSE;
        None
    }

    /// Everything runs again and reaches each other.
    pub fn heal(&mut self, sim: &mut Sim<'_>) {
        self.heal_network(sim);
        self.start_those_due(sim, Duration::MAX);
    }

    fn between(&mut self, least_ms: u64, most_ms: u64) -> Duration {
        Duration::from_millis(self.dice.random_range(least_ms..most_ms))
    }

    fn strike(&mut self, sim: &mut Sim<'_>, fault: Fault, view: &View) -> Option<Wish> {
        let leader = view.leader.unwrap_or_else(|| self.dice.random_range(0..self.hosts.len()));
        let other = (leader + self.dice.random_range(1..self.hosts.len())) % self.hosts.len();
        let done = match fault {
            Fault::KillLeader => self.stop(sim, leader, End::Killed),
            Fault::LeaderLosesPower => self.stop(sim, leader, End::PowerLost),
            Fault::PowerLoss => self.stop(sim, other, End::PowerLost),
            Fault::TotalPowerLoss => {
                let struck = (0..self.hosts.len()).filter(|index| self.stop(sim, *index, End::PowerLost));
                struck.count() > 0
            }
            Fault::DiskLoss => {
                let index = if self.dice.random_bool(0.5) { leader } else { other };
                self.recovering_since = Some(self.looks);
                let end = if self.dice.random_bool(0.5) { End::DiskLost } else { End::LogLost };
                self.stop(sim, index, end)
            }
            Fault::Amnesia => {
                self.leave_behind(sim, leader);
                true
            }
            Fault::Removal => {
                self.recovering_since = Some(self.looks);
                let ids: Vec<u64> = view.voters.sample(&mut self.dice, 2).copied().collect();
                return Some(Wish::Remove(ids));
            }
            Fault::Transfer => return Some(Wish::Transfer(leader)),
            Fault::Snapshot => {
                // After one of the leader, whoever was away gets a snapshot.
                return Some(Wish::Snapshot(if self.dice.random_bool(0.5) { leader } else { other }));
            }
            Fault::Freeze => {
                self.count(fault);
                return Some(Wish::StandStill(Leap { time: STANDSTILL, sleeper: None }));
            }
            _ if self.heal_at.is_some() => false,
            Fault::Sleep => {
                self.count(fault);
                self.disturb(sim, Fault::IsolateLeader, leader, other);
                self.heal_at = Some(sim.elapsed() + self.between(300, 2_000));
                return Some(Wish::StandStill(Leap { time: SLEEP, sleeper: Some(leader) }));
            }
            _ => {
                self.disturb(sim, fault, leader, other);
                self.heal_at = Some(sim.elapsed() + self.between(50, 4_000));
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
        *self.made.entry(fault).or_default() += 1;
    }

    fn is_safe_to_lose_one(&self, view: &View) -> bool {
        self.recovering_since.is_none() && self.down.is_empty() && self.heal_at.is_none() && view.is_well()
    }

    /// The first half of [`Fault::Amnesia`].
    fn leave_behind(&mut self, sim: &mut Sim<'_>, leader: usize) {
        let mut others: Vec<usize> = (0..self.hosts.len()).filter(|index| *index != leader).collect();
        others.shuffle(&mut self.dice);
        let forgetful = others.pop().expect("there are three nodes at least");
        others.truncate(self.hosts.len() / 2);
        self.cut_off(sim, &others);
        self.recovering_since = Some(self.looks);
        self.heal_at = Some(Duration::MAX);
        self.amnesia = Some(Amnesia { behind: others, forgetful });
    }

    fn forget(&mut self, sim: &mut Sim<'_>, amnesia: Amnesia) {
        self.heal_network(sim);
        self.recovering_since = Some(self.looks);
        self.stop(sim, amnesia.forgetful, End::LogLost);
        self.down.insert(amnesia.forgetful, sim.elapsed());
        let mut together = amnesia.behind;
        together.push(amnesia.forgetful);
        self.cut_off(sim, &together);
        self.heal_at = Some(sim.elapsed() + self.between(1_000, 4_000));
    }

    /// These are refused by the others, of which `caller` meets `impostor` under their names.
    fn give_away(&self, sim: &Sim<'_>, these: &[usize], caller: usize, impostor: usize) {
        let address = |index: usize| sim.lookup(name(index));
        for one in these {
            for other in (0..self.hosts.len()).filter(|index| !these.contains(index)) {
                self.firewall.refuse(address(*one), address(other));
            }
            self.firewall.mislead(&name(caller), address(*one), address(impostor));
        }
    }

    /// No other node reaches these, but they reach each other.
    fn cut_off(&self, sim: &mut Sim<'_>, these: &[usize]) {
        let others = (0..self.hosts.len()).filter(|index| !these.contains(index));
        for (one, other) in others.flat_map(|other| these.iter().map(move |one| (*one, other))) {
            sim.partition(name(one), name(other));
        }
    }

    /// Ends the process of a node, unless it is down.
    fn stop(&mut self, sim: &mut Sim<'_>, index: usize, end: End) -> bool {
        if self.down.contains_key(&index) {
            return false;
        }
        info!("{} ends: {end:?}", name(index));
        sim.crash(name(index));
        if end == End::Killed {
            self.firewall.close_listener(sim.lookup(name(index)));
        }
        self.hosts[index].end(end, self.dice.random());
        let away = self.between(0, 3_000);
        self.down.insert(index, sim.elapsed() + away);
        true
    }

    fn start_those_due(&mut self, sim: &mut Sim<'_>, now: Duration) {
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

    /// Does something to the network.
    fn disturb(&mut self, sim: &mut Sim<'_>, fault: Fault, leader: usize, other: usize) {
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
                order.shuffle(&mut self.dice);
                order.truncate(self.dice.random_range(1..order.len()));
                self.cut_off(sim, &order);
            }
            Fault::Impostor => {
                let mut others: Vec<usize> = all.filter(|index| *index != leader).collect();
                others.shuffle(&mut self.dice);
                let impostors = others.split_off(self.hosts.len() / 2 + 1);
                self.give_away(sim, &others, leader, impostors[0]);
            }
            Fault::Hold => besides(other).for_each(|peer| sim.hold(name(other), peer)),
            Fault::Slow => sim.set_max_message_latency(SLOW),
            Fault::Loss => sim.set_fail_rate(LOSS),
            Fault::CutClients => all.clone().for_each(|index| sim.partition(CLIENTS, name(index))),
            _ => unreachable!("not a fault of the network"),
        }
    }

    fn heal_network(&mut self, sim: &mut Sim<'_>) {
        if self.heal_at.take().is_some() {
            info!("the network is well");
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
