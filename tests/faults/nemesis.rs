//! Injects faults one at a time, healing each before the next.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use registry_tests::check::{Recorder, Time};
use registry_tests::cluster::Cluster;
use registry_tests::wait;
use registry_tests::wall_clock::WallClock;
use rustix::process::Signal;

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// kill -9 of the leader.
    KillLeader,
    /// kill -9 of a follower.
    KillFollower,
    /// kill -9 of all nodes at once.
    KillAll,
    /// kill -9 of any node, which restarts before the others notice.
    KillForAMoment,
    /// Graceful shutdown of the leader.
    StopLeader,
    /// A leadership transfer.
    MoveLeader,
    /// SIGSTOP of the leader for 0.1 to 10 s.
    PauseLeader,
    /// SIGSTOP of a follower.
    PauseFollower,
    /// SIGSTOP of all nodes at once.
    PauseAll,
    /// Cuts all links of the leader.
    IsolateLeader,
    /// Cuts all links of a follower.
    IsolateFollower,
    /// Cuts the leader's outgoing traffic.
    MuteLeader,
    /// Cuts the leader's incoming traffic.
    DeafLeader,
    /// Cuts the link between the leader and one follower. Both still reach the third node.
    CutPair,
    /// Like `CutPair`, but their connections are closed, so they notice at once.
    RefusePair,
    /// Delays all traffic between nodes.
    SlowLinks,
    /// Delays the leader's incoming traffic.
    SlowAnswers,
    /// Every node writes a snapshot and purges its log.
    SnapshotAll,
    /// Every node's wall clock jumps to an offset of up to an hour.
    JumpClocks,
}

/// The delay of a slow link, up to that of an intercontinental one.
const LINK_DELAY: Range<Duration> = Duration::from_millis(20)..Duration::from_millis(200);
/// The maximum wall clock offset in seconds.
const MAX_CLOCK_OFFSET: i64 = 3_600;
/// The maximum downtime of [`Fault::KillForAMoment`]: less than a heartbeat interval.
const BRIEF_DOWNTIME: Duration = Duration::from_millis(20);

impl Fault {
    /// All faults, which are equally likely.
    const ALL: [Fault; 19] = [
        Fault::KillLeader,
        Fault::KillFollower,
        Fault::KillAll,
        Fault::KillForAMoment,
        Fault::StopLeader,
        Fault::MoveLeader,
        Fault::PauseLeader,
        Fault::PauseFollower,
        Fault::PauseAll,
        Fault::IsolateLeader,
        Fault::IsolateFollower,
        Fault::MuteLeader,
        Fault::DeafLeader,
        Fault::CutPair,
        Fault::RefusePair,
        Fault::SlowLinks,
        Fault::SlowAnswers,
        Fault::SnapshotAll,
        Fault::JumpClocks,
    ];

    /// How many of the three processes the fault kills with SIGKILL.
    pub fn crashes(self) -> usize {
        match self {
            Fault::KillLeader | Fault::KillFollower | Fault::KillForAMoment => 1,
            Fault::KillAll => 3,
            _ => 0,
        }
    }
}

/// A fault that was injected.
#[derive(Debug, Clone, Copy)]
pub struct Injected {
    /// The kind of fault.
    pub fault: Fault,
    /// When it took effect.
    pub from: Time,
    /// When it was healed.
    pub to: Time,
}

impl Injected {
    /// Whether the other nodes had to elect a new leader during the fault.
    pub fn forces_election(&self) -> bool {
        match self.fault {
            Fault::KillLeader => true,
            // A leader that returns before the election timeout stays the leader.
            Fault::IsolateLeader | Fault::MuteLeader | Fault::PauseLeader => {
                self.to - self.from > Duration::from_secs(1)
            }
            _ => false,
        }
    }
}

/// Injects faults for `time`, going through all kinds in a new random order each cycle.
pub async fn run_faults(
    cluster: &mut Cluster,
    clocks: &[WallClock],
    recorder: &Recorder,
    time: Duration,
    rng: &mut StdRng,
) -> Vec<Injected> {
    let end = recorder.now() + time;
    let mut injected = Vec::new();
    let mut next: Vec<Fault> = Vec::new();
    while recorder.now() < end {
        if next.is_empty() {
            next = Fault::ALL.to_vec();
        }
        let fault = next.swap_remove(rng.random_range(0..next.len()));
        let leader = cluster.leader().await;
        let time = if fault == Fault::JumpClocks {
            clocks.iter().for_each(|clock| clock.set(rng.random_range(-MAX_CLOCK_OFFSET..=MAX_CLOCK_OFFSET)));
            Duration::ZERO
        } else {
            inject(cluster, fault, leader, rng).await
        };
        let from = recorder.now();
        tokio::time::sleep(time).await;
        if fault == Fault::PauseAll {
            recorder.record_freeze(time);
        }
        let to = recorder.now();
        heal(cluster, recorder).await;
        injected.push(Injected { fault, from, to });
        // Some faults start while the cluster is still recovering from the previous one.
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..800))).await;
    }
    injected
}

/// A fault duration: usually up to two seconds, sometimes up to ten.
fn fault_duration(rng: &mut StdRng) -> Duration {
    let max = if rng.random_bool(0.2) { 10_000 } else { 2_000 };
    Duration::from_millis(rng.random_range(100..max))
}

/// Starts a fault, and returns how long it should last.
async fn inject(cluster: &mut Cluster, fault: Fault, leader: usize, rng: &mut StdRng) -> Duration {
    let nodes = cluster.nodes.len();
    let follower = (leader + rng.random_range(1..nodes)) % nodes;
    match fault {
        Fault::KillLeader => cluster.nodes[leader].kill(),
        Fault::KillFollower => cluster.nodes[follower].kill(),
        Fault::PauseLeader => cluster.nodes[leader].signal(Signal::STOP),
        Fault::PauseFollower => cluster.nodes[follower].signal(Signal::STOP),
        Fault::PauseAll => cluster.freeze(),
        Fault::KillForAMoment => {
            cluster.nodes[rng.random_range(0..nodes)].kill();
            return rng.random_range(Duration::ZERO..BRIEF_DOWNTIME);
        }
        // These have no duration.
        Fault::KillAll => {
            cluster.kill_all();
            return Duration::ZERO;
        }
        Fault::StopLeader => {
            cluster.nodes[leader].stop().await;
            return Duration::ZERO;
        }
        Fault::MoveLeader => {
            wait::until("the leadership to move", wait::WAIT_TIMEOUT, || async {
                // The transfer is rejected until a follower has caught up after the previous fault.
                cluster.admin(cluster.leader().await).transfer(0).await.map_err(|status| status.to_string())
            })
            .await;
            return Duration::ZERO;
        }
        Fault::SnapshotAll => {
            let written = (0..nodes).map(|index| cluster.admin(index));
            let written = written.map(|admin| async move { admin.snapshot().await });
            let written = futures::future::join_all(written).await;
            assert!(written.iter().any(Result::is_ok), "no node wrote a snapshot: {written:?}");
            return Duration::ZERO;
        }
        _ => inject_network_fault(cluster, fault, leader, follower),
    }
    fault_duration(rng)
}

/// Starts a network fault.
fn inject_network_fault(cluster: &Cluster, fault: Fault, leader: usize, follower: usize) {
    let network = cluster.partition.as_ref().expect("a partition proxy");
    let nodes = 0..cluster.nodes.len();
    let others = nodes.clone().filter(|other| *other != leader);
    match fault {
        Fault::IsolateLeader => network.isolate(leader),
        Fault::IsolateFollower => network.isolate(follower),
        Fault::MuteLeader => others.for_each(|other| network.cut(leader, other)),
        Fault::DeafLeader => others.for_each(|other| network.cut(other, leader)),
        Fault::CutPair => {
            network.cut(leader, follower);
            network.cut(follower, leader);
        }
        Fault::RefusePair => network.refuse(leader, follower),
        Fault::SlowLinks => {
            for from in nodes.clone() {
                nodes.clone().for_each(|to| network.delay(from, to, LINK_DELAY));
            }
        }
        Fault::SlowAnswers => others.for_each(|other| network.delay(other, leader, LINK_DELAY)),
        other => unreachable!("{other:?} is not a network fault"),
    }
}

/// Resumes, reconnects and restarts all nodes.
async fn heal(cluster: &mut Cluster, recorder: &Recorder) {
    cluster.thaw();
    cluster.partition.as_ref().expect("a partition proxy").heal();
    for index in 0..cluster.nodes.len() {
        if !cluster.nodes[index].is_started() {
            recorder.starts(&cluster.nodes[index].name);
            cluster.start_node(index);
        }
    }
    cluster.ready().await;
}

/// How often each fault was injected.
pub fn counts(injected: &[Injected]) -> BTreeMap<Fault, usize> {
    let mut counts = BTreeMap::new();
    for entry in injected {
        *counts.entry(entry.fault).or_default() += 1;
    }
    counts
}
