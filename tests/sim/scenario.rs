//! A simulated cluster that a test drives step by step, without random faults.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Dial, seed_choices};
use registry_proto::internal as pb;
use registry_tests::admin::Admin;
use registry_tests::api::{Api, leased};
use registry_tests::check::Recorder;
use tempfile::TempDir;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::subscriber::DefaultGuard;
use turmoil::Sim;

use crate::environment::RunClock;
use crate::firewall::Firewall;
use crate::hosts::{CLIENT_PORT, End, Host, PEER_PORT, TOKEN, name};
use crate::log::Log;
use crate::network::SimulatedDial;
use crate::observer::Observer;
use crate::plan::Plan;
use crate::run::{TimeJump, network, scratch_directory};
use crate::witness::Witness;

/// A running cluster. Prints the log of its nodes if the test fails.
pub struct Scenario {
    pub sim: Sim<'static>,
    pub firewall: Firewall,
    /// The first leader.
    pub leader: usize,
    /// The other nodes, by ascending Raft ID.
    pub followers: Vec<usize>,
    hosts: Vec<Host>,
    clients: u32,
    clock: RunClock,
    log: Log,
    _resources: (DefaultGuard, TempDir),
}

/// A client of one node.
pub fn api(node: usize) -> Api {
    Api::over(Arc::new(SimulatedDial), &format!("{}:{CLIENT_PORT}", name(node)))
}

impl Scenario {
    /// Bootstraps a cluster in which a message takes up to 1 ms and a sync 1 ms.
    pub fn start(nodes: usize) -> Self {
        let millisecond = Duration::from_millis(1);
        let plan = Plan { nodes, latency: millisecond, sync_time: millisecond, ..Plan::of(0) };
        seed_choices(plan.seed);
        let directory = tempfile::tempdir_in(scratch_directory()).expect("a temporary directory");
        let (clock, log, firewall) = (RunClock::default(), Log::new(directory.path()), Firewall::default());
        let logging = tracing::subscriber::set_default(log.subscriber(&clock));
        let hosts = Host::all(&plan, &directory, &firewall);
        let mut sim = network(&plan);
        for host in hosts.clone() {
            let witness = Witness::new(&host.name, &Recorder::new(|| Duration::ZERO));
            let (_, jumps) = watch::channel(TimeJump::default());
            sim.host(host.name.clone(), move || host.clone().run_process(jumps.clone(), witness.clone()));
        }
        let (followers, _resources) = (Vec::new(), (logging, directory));
        let mut scenario =
            Self { sim, firewall, leader: 0, followers, hosts, clients: 0, clock, log, _resources };
        scenario.wait_until_healthy();
        scenario.leader = scenario.leader_of(0);
        scenario.followers = (0..nodes).filter(|node| *node != scenario.leader).collect();
        for node in 0..nodes {
            scenario.time_to_write(node);
        }
        scenario
    }

    /// Steps the simulation until `client` completes on a new host.
    pub fn run<T: 'static>(&mut self, client: impl Future<Output = T> + 'static) -> T {
        let (sender, mut result) = oneshot::channel();
        self.clients += 1;
        self.sim.client(format!("client-{}", self.clients), async move {
            drop(sender.send(timeout(Duration::from_secs(20), client).await?));
            Ok(())
        });
        while !self.sim.step().expect("the client completes in time") {
            self.clock.advance_to(self.sim.elapsed());
        }
        result.try_recv().expect("the client has completed")
    }

    pub fn advance(&mut self, time: Duration) {
        self.run(async move { sleep(time).await });
    }

    pub fn wait_until_healthy(&mut self) {
        let (dial, nodes): (Arc<dyn Dial>, _) = (Arc::new(SimulatedDial), self.hosts.len());
        self.run(async move { Observer::new(&dial, nodes, Arc::default()).wait_until_healthy().await });
    }

    pub fn address(&self, node: usize) -> IpAddr {
        self.sim.lookup(name(node))
    }

    pub fn kill(&mut self, node: usize) {
        self.sim.crash(name(node));
        self.hosts[node].end(End::Killed, 0);
        self.firewall.close_listener(self.address(node));
    }

    pub fn restart(&mut self, node: usize) {
        self.firewall.open_listener(self.address(node));
        self.sim.bounce(name(node));
    }

    pub fn status(&mut self, node: usize) -> pb::StatusResponse {
        let admin = Admin::over(Arc::new(SimulatedDial), &format!("{}:{PEER_PORT}", name(node)));
        self.run(async move { admin.with_token(TOKEN).status().await }).expect("the node is running")
    }

    pub fn vote(&mut self, node: usize) -> pb::Vote {
        self.status(node).raft.and_then(|raft| raft.vote).expect("Raft is running")
    }

    /// The node that `node` last voted for or followed.
    pub fn leader_of(&mut self, node: usize) -> usize {
        usize::try_from(self.vote(node).raft_id - 1).expect("a small ID")
    }

    /// Simulated time until `node` acknowledges a new registration, including retries.
    pub fn time_to_write(&mut self, node: usize) -> Duration {
        let request = leased("scenario", "10.0.0.1", self.clients, Duration::ZERO);
        self.run(async move {
            let (api, started) = (api(node), Instant::now());
            while !matches!(
                timeout(Duration::from_millis(200), api.register(request.clone())).await,
                Ok(Ok(_))
            ) {
                sleep(Duration::from_millis(10)).await;
            }
            started.elapsed()
        })
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.log.text());
        }
    }
}
