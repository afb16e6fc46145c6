//! Raft nodes with simulated time and network.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use registry::process::environment::Environment;
use registry::raft::{Consensus, LogDisk, ProposeError, ReadIndexError, SimulatedDisks, Witness};
use registry_client::transport::seed_choices;
use registry_wal::Disk;
use registry_wal::sim_disk::SimDisk;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::cluster::{Spec, init_cluster, instances, members_at, propose, register, run_node, wait_for};
use crate::network::{SimulatedBind, SimulatedDial};

const PORT: u16 = 9080;
const ALL: [u64; 3] = [1, 2, 3];

fn environment() -> Environment {
    Environment { dial: Arc::new(SimulatedDial), bind: Arc::new(SimulatedBind), ..Environment::system() }
}

type Running = Arc<Mutex<BTreeMap<u64, Consensus>>>;

/// Uses the same disk for every disk ID.
#[derive(Debug)]
struct OneDisk(SimDisk);

impl SimulatedDisks for OneDisk {
    fn disk(&self, _: &str) -> Arc<dyn Disk> {
        Arc::new(self.0.clone())
    }

    fn ends_while_writing(&self, _: &str) {}
}

fn host(id: u64) -> String {
    format!("node-{id}")
}

fn add_node(sim: &mut turmoil::Sim<'_>, id: u64, running: &Running) {
    let directory = Arc::new(TempDir::new().unwrap());
    let disk = SimDisk::new();
    let running = running.clone();
    sim.host(host(id), move || {
        let (directory, disk, running) = (directory.clone(), disk.clone(), running.clone());
        async move {
            let spec = Spec {
                id,
                environment: environment(),
                address: format!("0.0.0.0:{PORT}"),
                directory: directory.path().to_owned(),
                disk: LogDisk::Simulated {
                    disks: Arc::new(OneDisk(disk)),
                    sync_time: Duration::from_micros(500),
                },
                tune: |_| {},
            };
            let node = run_node(spec).await;
            running.lock().unwrap().insert(id, node.consensus.clone());
            // The node lives as long as its host.
            std::future::pending::<()>().await;
            drop(node);
            Ok(())
        }
    });
}

/// Waits until one of these nodes confirms its leadership with a quorum.
async fn leader_of(running: &Running, among: &[u64]) -> (u64, Consensus) {
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        let candidates: Vec<(u64, Consensus)> = {
            let running = running.lock().unwrap();
            among.iter().filter_map(|id| Some((*id, running.get(id)?.clone()))).collect()
        };
        for (id, consensus) in candidates {
            if consensus.read_index(Instant::now() + Duration::from_millis(500)).await.is_ok() {
                return (id, consensus);
            }
        }
        assert!(Instant::now() < deadline, "no leader among {among:?}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn set_links(one: u64, others: &[u64], connected: bool) {
    for other in others {
        match connected {
            true => turmoil::repair(host(one), host(*other)),
            false => turmoil::partition(host(one), host(*other)),
        }
    }
}

/// Bootstraps the cluster and returns its leader.
async fn bootstrap(running: &Running) -> (u64, Consensus) {
    wait_for("three nodes", || (running.lock().unwrap().len() == 3).then_some(())).await;
    let first = running.lock().unwrap()[&1].clone();
    let members = members_at(&ALL.iter().map(|id| (*id, format!("{}:{PORT}", host(*id)))).collect());
    first.initialize(members).await.unwrap();
    let (id, leader) = leader_of(running, &ALL).await;
    propose(&leader, &init_cluster()).await;
    (id, leader)
}

async fn isolate_leader(running: Running) {
    let (old, isolated) = bootstrap(&running).await;
    for n in 0..20 {
        propose(&isolated, &register(n, 50)).await;
    }

    let others: Vec<u64> = ALL.into_iter().filter(|id| *id != old).collect();
    set_links(old, &others, false);
    // The leader lease is still valid, but that must not confirm a read.
    let short_deadline = Instant::now() + Duration::from_millis(200);
    assert_eq!(isolated.read_index(short_deadline).await.unwrap_err(), ReadIndexError::NoQuorum);
    let (_, successor) = leader_of(&running, &others).await;
    for n in 20..30 {
        propose(&successor, &register(n, 50)).await;
    }
    let deadline = Instant::now() + Duration::from_secs(3);
    let error = isolated.propose(&register(99, 50), deadline).await.unwrap_err();
    assert!(matches!(error, ProposeError::NoQuorum | ProposeError::OutcomeUnknown), "{error:?}");
    assert_eq!(instances(&isolated), 20, "the old state is still readable");

    set_links(old, &others, true);
    let index = successor.published().applied_index();
    let nodes: Vec<Consensus> = running.lock().unwrap().values().cloned().collect();
    for node in &nodes {
        node.wait_applied(index, Instant::now() + Duration::from_secs(20)).await.unwrap();
        // The isolated node's entry was never acknowledged, so it may or may not be present.
        assert!(instances(node) >= 30, "{} instances", instances(node));
    }
}

/// Runs `scenario` against three nodes. `configure` may change the links first.
fn simulate<F: Future<Output = ()> + 'static>(
    configure: impl FnOnce(&turmoil::Sim<'_>),
    scenario: impl FnOnce(Running) -> F,
) {
    seed_choices(7);
    let mut sim = turmoil::Builder::new()
        .rng_seed(7)
        .simulation_duration(Duration::from_secs(120))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(3))
        .build();
    let running = Running::default();
    for id in ALL {
        add_node(&mut sim, id, &running);
    }
    configure(&sim);
    let scenario = scenario(running);
    sim.client("test", async move {
        scenario.await;
        Ok(())
    });
    sim.run().unwrap();
}

#[test]
fn isolated_leader_is_replaced_and_catches_up() {
    simulate(|_| {}, isolate_leader);
}

#[test]
fn responses_already_in_flight_do_not_confirm_a_read() {
    let ms = Duration::from_millis;
    let latencies = |sim: &turmoil::Sim<'_>| {
        for (from, to, latency) in [(1, 2, 16), (2, 3, 18), (1, 3, 20)] {
            sim.set_link_latency(host(from), host(to), ms(latency));
        }
    };
    simulate(latencies, |running| async move {
        let (_, leader) = bootstrap(&running).await;
        for n in 0..5 {
            sleep(ms(210)).await;
            let read = async {
                // Both followers have responded to the entry, and neither response has arrived.
                sleep(ms(26)).await;
                let start = Instant::now();
                leader.read_index(start + ms(500)).await.unwrap();
                start.elapsed()
            };
            let command = register(n, 50);
            let (_, took) = tokio::join!(propose(&leader, &command), read);
            assert!(took >= ms(30), "confirmed after {took:?}, which is less than a round trip");
        }
    });
}

#[test]
fn witness_confirms_only_the_leadership_it_voted_for() {
    simulate(
        |_| {},
        |running| async move {
            let (old, leader) = bootstrap(&running).await;
            let others: Vec<u64> = ALL.into_iter().filter(|id| *id != old).collect();
            let follower = running.lock().unwrap()[&others[0]].clone();
            let written = leader.published().applied_index();
            let soon = || Instant::now() + Duration::from_secs(1);
            follower.wait_applied(written, soon()).await.unwrap();
            let vote = follower.stored_vote().unwrap();

            // Without a network, only the witness can confirm the read.
            set_links(old, &others, false);
            let read = leader.witnessed_read_index(Witness::new(others[0], vote), soon()).await.unwrap();
            assert_eq!((read.position.index, read.leadership.node), (written, old));
            let later = registry_proto::internal::Vote { term: vote.term + 1, ..vote };
            for witness in [Witness::new(others[0], later), Witness::new(old, vote), Witness::new(9, vote)] {
                assert_eq!(leader.witnessed_read_index(witness, soon()).await, None, "{witness:?}");
            }

            leader_of(&running, &others).await;
            assert!(follower.stored_vote().unwrap().term > vote.term);
        },
    );
}
