//! Adds, removes, replaces and wipes members under a checked workload, with a fault during each change.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use registry_proto::internal::{MemberPlace, MemberStatus, PromoteMemberRequest, RemoveMemberRequest};
use registry_tests::admin::{Admin, id_of, name_of};
use registry_tests::check::Time;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::node::CRASH_POINT;
use registry_tests::wait;
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::run::{Run, env_number, failover, seed, verify};

/// Changes per round. A longer run has more rounds, each with a new cluster.
const CHANGES_PER_ROUND: u64 = 15;
/// Timeout of a membership change, allowing for a fault during it on a busy machine.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);
/// The `dead_member_after` setting. A shorter pause does not get a node replaced.
const DEAD_AFTER: Duration = Duration::from_secs(3);

/// A membership change in a cluster of five nodes, of which three or five are voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// Promotes both learners: three voters become five.
    Grow,
    /// Restarts a voter with an empty disk, and crashes it once more while it rejoins.
    Wipe,
    /// Removes two voters: five become three.
    Shrink,
    /// Replaces a voter with a learner.
    Replace,
}

impl Change {
    /// The repeating order of changes. Each sets up the precondition of the next.
    const CYCLE: [Change; 5] = [Change::Grow, Change::Wipe, Change::Shrink, Change::Replace, Change::Wipe];
}

/// The crash points of a joining node.
const JOIN_CRASH_POINTS: [&str; 5] = ["adopt-stored", "called", "raft-built", "first-entry", "joined-stored"];

/// The fault injected during a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillLeader,
    KillOther,
    PauseLeader,
    PauseOther,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: repeated faults under load"]
async fn invariants_hold_during_membership_churn() {
    let changes = env_number("CHURN_CHANGES").unwrap_or(6);
    let seed = seed();
    for round in 0..changes.div_ceil(CHANGES_PER_ROUND) {
        let changes = CHANGES_PER_ROUND.min(changes - round * CHANGES_PER_ROUND);
        run(seed.wrapping_add(round), usize::try_from(changes).expect("the value fits")).await;
    }
}

async fn run(seed: u64, changes: usize) {
    let mut rng = StdRng::seed_from_u64(seed);
    let dead_after = format!("{}s", DEAD_AFTER.as_secs());
    let settings = json!({ "promote_after": "300ms", "dead_member_after": dead_after });
    let mut cluster = Cluster::start(Options { settings, ..Options::default() }).await;
    let joiners = [cluster.add_joiner(), cluster.add_joiner()];
    let run = Run::start(&cluster, seed).await;
    joiners.into_iter().for_each(|index| run.start_node(&mut cluster, index));
    wait_for_members(&cluster, 3).await;
    let (mut counts, mut leader_losses, mut voters) = (Counts::for_run(), Vec::new(), 3);
    // Cycle through the crash points, so that a full round covers them all.
    let mut crash_points = JOIN_CRASH_POINTS;
    crash_points.shuffle(&mut rng);
    let mut crash_points = crash_points.into_iter().cycle();
    for change in Change::CYCLE.into_iter().cycle().take(changes) {
        let started = Instant::now();
        let admin_request = prepare(change, &mut cluster, &run, &mut rng, &mut crash_points).await;
        // Stop waiting after a random short time, so that the fault comes before, during or after the change.
        let _ =
            timeout(rng.random_range(Duration::ZERO..DEAD_AFTER / 10), admin_request.send(&cluster)).await;
        let fault = [Fault::KillLeader, Fault::KillOther, Fault::PauseLeader, Fault::PauseOther];
        let fault = fault[rng.random_range(0..fault.len())];
        let fault_time = inject(fault, &mut cluster, &run, &mut rng).await;
        if fault == Fault::KillLeader {
            leader_losses.push(fault_time);
        }
        wait::until(&format!("{change:?} to complete"), CHANGE_TIMEOUT, || admin_request.send(&cluster))
            .await;
        voters = match change {
            Change::Grow => 5,
            Change::Shrink => 3,
            Change::Wipe | Change::Replace => voters,
        };
        wait_for_members(&cluster, voters).await;
        println!("{change:?} with {fault:?}: {} ms", started.elapsed().as_millis());
        counts.add(&format!("change.{change:?}"), 1);
        counts.fault(fault);
        counts.add("crashes", usize::from(matches!(fault, Fault::KillLeader | Fault::KillOther)));
        if change == Change::Wipe {
            counts.add("fault.KillInJoining", 1);
            counts.add("crashes", 2);
        }
    }
    let history = run.end(&cluster).await;
    leader_losses
        .into_iter()
        .filter_map(|lost| failover(&history, lost))
        .for_each(|took| counts.failover(took));
    verify(&history, counts);
}

/// An idempotent admin request.
enum AdminRequest {
    /// Sets the target number of voters.
    Voters(u32),
    /// Removes these Raft IDs.
    Remove(Vec<u64>),
    /// Promotes the first Raft ID in place of the second.
    Replace(u64, u64),
    /// No request: the autopilot repairs the cluster.
    Nothing,
}

impl AdminRequest {
    async fn send(&self, cluster: &Cluster) -> Result<(), Status> {
        let result = cluster.at_leader("the leader to change the membership", |admin| self.send_to(admin));
        // The leader rejects the change while a killed member is still restarting. The caller retries.
        result.await
    }

    async fn send_to(&self, admin: Admin) -> Result<(), Status> {
        match self {
            Self::Nothing => Ok(()),
            Self::Voters(count) => {
                let mut settings = admin.settings().await?;
                if settings.voters_target == *count {
                    return Ok(());
                }
                settings.voters_target = *count;
                admin.update_settings(settings.version, settings).await.map(drop)
            }
            Self::Remove(raft_ids) => {
                let raft_ids = raft_ids.clone();
                admin.remove(RemoveMemberRequest { raft_ids, ..Default::default() }).await.map(drop)
            }
            Self::Replace(successor, old) => {
                let (raft_ids, replaced_raft_ids) = (vec![*successor], vec![*old]);
                let request = PromoteMemberRequest { raft_ids, replaced_raft_ids, ..Default::default() };
                admin.promote(request).await.map(drop)
            }
        }
    }
}

/// Chooses the affected members and returns the request to send. For [`Change::Wipe`], wipes and restarts the
/// node.
async fn prepare(
    change: Change,
    cluster: &mut Cluster,
    run: &Run,
    rng: &mut StdRng,
    crash_points: &mut impl Iterator<Item = &'static str>,
) -> AdminRequest {
    let members = cluster.members().await;
    let (mut voters, learners): (Vec<_>, Vec<_>) =
        members.iter().partition(|member| member.place() == MemberPlace::Voter);
    voters.shuffle(rng);
    match change {
        Change::Grow => AdminRequest::Voters(5),
        Change::Shrink => AdminRequest::Remove(voters.iter().take(2).map(|voter| id_of(voter)).collect()),
        Change::Replace => AdminRequest::Replace(id_of(learners[0]), id_of(voters[0])),
        Change::Wipe => {
            let index = cluster.index_of(name_of(voters[0])).expect("a node of this cluster");
            cluster.nodes[index].kill();
            std::fs::remove_dir_all(&cluster.nodes[index].data).expect("the data directory exists");
            let crash_point = crash_points.next().expect("the iterator cycles");
            cluster.nodes[index].set_env(CRASH_POINT, crash_point);
            run.start_node(cluster, index);
            cluster.nodes[index].wait_for_crash_at(crash_point).await;
            run.start_node(cluster, index);
            AdminRequest::Nothing
        }
    }
}

/// Injects a fault and heals it after a while. Returns when it started.
async fn inject(fault: Fault, cluster: &mut Cluster, run: &Run, rng: &mut StdRng) -> Time {
    let leader = cluster.leader().await;
    let other = (leader + rng.random_range(1..cluster.nodes.len())) % cluster.nodes.len();
    let index = if matches!(fault, Fault::KillLeader | Fault::PauseLeader) { leader } else { other };
    let time = rng.random_range(Duration::ZERO..DEAD_AFTER / 2);
    let is_kill = matches!(fault, Fault::KillLeader | Fault::KillOther);
    if is_kill {
        cluster.nodes[index].kill();
    } else {
        cluster.nodes[index].signal(Signal::STOP);
    }
    let started = run.recorder.now();
    sleep(time).await;
    if is_kill {
        run.start_node(cluster, index);
    } else {
        cluster.nodes[index].signal(Signal::CONT);
    }
    started
}

/// Waits until all five nodes are ready members, and `voters` of them are voters.
async fn wait_for_members(cluster: &Cluster, voters: usize) {
    wait::until(&format!("{voters} voters of five members"), CHANGE_TIMEOUT, || async {
        let members = cluster.members().await;
        let names: BTreeSet<&str> = members.iter().map(name_of).collect();
        let votes = |member: &&MemberStatus| member.place() == MemberPlace::Voter;
        let is_complete =
            (members.len(), names.len()) == (5, 5) && members.iter().filter(votes).count() == voters;
        if is_complete { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    cluster.ready().await;
}
