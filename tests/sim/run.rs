//! One run: bootstraps a cluster, injects faults under load, lets it heal, and checks the history.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_client::transport::{Dial, seed_choices};
use registry_tests::check::{History, Recorder, Violation, liveness, violations};
use registry_tests::load::{Clients, Watchers};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use turmoil::Sim;

use crate::environment::RunClock;
use crate::fault::Fault;
use crate::firewall::Firewall;
use crate::hosts::{CLIENT_PORT, Host, name};
use crate::log::Log;
use crate::nemesis::Nemesis;
use crate::network::SimulatedDial;
use crate::observer::{Action, Observer, Seen, View};
use crate::plan::Plan;
use crate::witness::Witness;

/// The host of all clients.
pub const CLIENTS: &str = "clients";

/// The duration of one simulation step, which is the resolution of messages and timers.
const STEP: Duration = Duration::from_millis(1);
/// Longer than any run that heals.
const MAX_DURATION: Duration = Duration::from_secs(600);
/// The duration of [`Fault::Freeze`].
pub const FREEZE_TIME: Duration = Duration::from_secs(60);
/// The extra delay that the checkers tolerate: a few steps plus message latency.
const SLACK: Duration = Duration::from_millis(500);
/// The time until all connections that lost a message are closed. Simulated TCP does not retransmit, so they
/// stall until they time out.
const STALLED_CONNECTION_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long the clients continue after the last fault.
const STABLE_LOAD: Duration = Duration::from_secs(2);
/// How long the guard protects instances.
pub const GUARD_HOLD: Duration = Duration::from_secs(4);
/// Every lease must be gone this long after its TTL: the guard's hold, the documented 2 s, the slack, and the
/// time until a bookmark confirms it.
const EXPIRY_MARGIN: Duration = Duration::from_millis(GUARD_HOLD.as_millis() as u64 + 2_000 + 500 + 1_500);

/// The result of a run.
pub struct Outcome {
    /// All observations.
    pub history: History,
    /// The invariant violations.
    pub violations: Vec<Violation>,
    /// Faults by kind.
    pub faults: BTreeMap<Fault, u64>,
    /// The rare events that the observer saw.
    pub seen: BTreeSet<Seen>,
    /// The log of all nodes.
    pub log: Log,
    /// Simulated time.
    pub took: Duration,
}

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Bootstrap,
    Faults,
    Healed,
}

/// A period that passes instantly, in which no process runs.
#[derive(Debug, Clone, Copy, Default)]
pub struct TimeJump {
    /// All clocks except wall clocks advance by this much, and all due timers fire at once.
    pub time: Duration,
    /// The node whose machine is suspended, so that only its boot clock advances.
    pub sleeper: Option<usize>,
}

/// Calls `apply` for each announced time jump, until the host stops.
pub async fn apply_time_jumps(
    mut jumps: watch::Receiver<TimeJump>,
    apply: impl AsyncFn(TimeJump),
) -> Infallible {
    // A process that starts now must not apply earlier jumps.
    jumps.mark_unchanged();
    loop {
        if jumps.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let jump = *jumps.borrow_and_update();
        apply(jump).await;
    }
}

/// State shared between the driver, which steps the simulation, and the client host inside it.
#[derive(Clone)]
struct Shared {
    plan: Plan,
    recorder: Recorder,
    view: Arc<Mutex<View>>,
    stage: Arc<watch::Sender<Stage>>,
}

/// Runs the plan on this thread. Panics if the cluster does not start or heal, or if a node panics.
pub fn run(plan: &Plan) -> Outcome {
    seed_choices(plan.seed);
    let clock = RunClock::default();
    let directory = tempfile::Builder::new()
        .prefix("registry-sim-")
        .tempdir_in(scratch_directory())
        .expect("a temporary directory");
    let log = Log::new(directory.path());
    let _logging = tracing::subscriber::set_default(log.subscriber(&clock));
    let firewall = Firewall::default();
    let hosts = Host::all(plan, &directory, &firewall);
    let now = clock.clone();
    let shared = Shared {
        plan: plan.clone(),
        recorder: Recorder::new(move || now.now()),
        view: Arc::default(),
        stage: Arc::new(watch::Sender::new(Stage::Bootstrap)),
    };
    let (jump, jump_receiver) = watch::channel(TimeJump::default());
    let (action, actions) = mpsc::unbounded_channel();
    let mut sim = network(plan);
    for host in &hosts {
        let (host, jumps) = (host.clone(), jump_receiver.clone());
        let witness = Witness::new(&host.name, &shared.recorder);
        sim.host(host.name.clone(), move || host.clone().run_process(jumps.clone(), witness.clone()));
    }
    let inside = shared.clone();
    sim.client(CLIENTS, async move {
        tokio::select! {
            () = inside.run_clients(actions) => Ok(()),
            never = apply_time_jumps(jump_receiver, async |jump| tokio::time::advance(jump.time).await) => match never {},
        }
    });
    let nemesis = Nemesis::new(plan, hosts.clone(), firewall, shared.recorder.clone());
    let driver = Driver { sim, clock, nemesis, jump, action, skipped: Duration::ZERO };
    let (took, mut faults) = driver.drive(&shared);
    let view = shared.view();
    faults.extend(view.performed);

    let history = History { guard_hold: Some(GUARD_HOLD), ..shared.recorder.history() };
    let mut violations = violations(&history, SLACK);
    violations.extend(liveness::check(&history));
    let exits = hosts.iter().flat_map(Host::unexpected_exits);
    violations.extend(exits.map(|why| Violation::new("I15", format!("a node exited unexpectedly: {why}"))));
    Outcome { history, violations, faults, seen: view.seen, log, took }
}

/// Steps a run from outside the simulation.
struct Driver {
    sim: Sim<'static>,
    clock: RunClock,
    nemesis: Nemesis,
    jump: watch::Sender<TimeJump>,
    action: mpsc::UnboundedSender<Action>,
    /// The total duration of all time jumps.
    skipped: Duration,
}

impl Driver {
    /// Runs to the end. Returns the simulated time and the injected faults.
    fn drive(mut self, shared: &Shared) -> (Duration, BTreeMap<Fault, u64>) {
        let mut heal_at = None;
        loop {
            self.clock.advance_to(self.sim.elapsed() + self.skipped);
            if *shared.stage.borrow() == Stage::Faults {
                let heal_at = *heal_at.get_or_insert(self.sim.elapsed() + shared.plan.fault_duration);
                if self.sim.elapsed() < heal_at {
                    self.inject_faults(shared);
                } else {
                    self.nemesis.heal(&mut self.sim);
                    shared.stage.send_replace(Stage::Healed);
                }
            }
            if self.sim.step().expect("the run ends in time") {
                return (self.sim.elapsed(), self.nemesis.injected);
            }
        }
    }

    fn inject_faults(&mut self, shared: &Shared) {
        match self.nemesis.step(&mut self.sim, &shared.view()) {
            Some(Action::SkipTime(jump)) => {
                self.jump.send_replace(jump);
                self.skipped += jump.time;
                self.clock.advance_to(self.sim.elapsed() + self.skipped);
                shared.recorder.record_freeze(jump.time);
            }
            // The observer receives actions throughout the fault phase.
            Some(action) => drop(self.action.send(action)),
            None => {}
        }
    }
}

/// Creates an empty simulation with the plan's network.
pub fn network(plan: &Plan) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(plan.seed)
        .simulation_duration(MAX_DURATION)
        .tick_duration(STEP)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(plan.latency)
        // Failed links recover quickly. This applies only during message loss.
        .repair_rate(0.2)
        // The ports of refused connections are never released.
        .ephemeral_ports(10_000..=65_535)
        // Segments buffered for a slow reader. A real socket buffers a few megabytes.
        .tcp_capacity(4_096)
        .build()
}

/// The directory for snapshots and identity files: in memory if possible, because they are synced very often.
pub fn scratch_directory() -> std::path::PathBuf {
    let shared = std::path::Path::new("/dev/shm");
    if shared.is_dir() { shared.to_owned() } else { std::env::temp_dir() }
}

impl Shared {
    fn view(&self) -> View {
        self.view.lock().clone()
    }

    /// The main task of the client host.
    async fn run_clients(self, actions: mpsc::UnboundedReceiver<Action>) {
        let (plan, recorder) = (&self.plan, &self.recorder);
        let dial: Arc<dyn Dial> = Arc::new(SimulatedDial);
        let observer = Observer::new(&dial, plan.nodes, self.view.clone());
        observer.wait_until_healthy().await;
        let endpoints: Vec<String> =
            (0..plan.nodes).map(|index| format!("{}:{CLIENT_PORT}", name(index))).collect();
        let services = ["service-0", "service-1", "owned"];
        let nodes = named(&endpoints);
        let watchers = Watchers::start(recorder, &dial, &nodes, &services, SLACK, plan.seed).await;
        let clients = Clients::start(recorder, &dial, &endpoints, plan.scale, plan.seed).await;
        let observing = tokio::spawn(observer.clone().run(actions));

        self.stage.send_replace(Stage::Faults);
        let mut stages = self.stage.subscribe();
        stages.wait_for(|stage| *stage == Stage::Healed).await.expect("the driver is running");
        observing.abort();
        observer.wait_until_healthy().await;
        sleep(STALLED_CONNECTION_TIMEOUT).await;

        recorder.mark_stable();
        sleep(STABLE_LOAD).await;
        clients.finish().await;
        sleep(plan.scale.long_ttl + EXPIRY_MARGIN).await;
        for (node, index, hash) in observer.states().await {
            recorder.hash(&node, index, hash);
        }
        watchers.finish().await;
    }
}

fn named(endpoints: &[String]) -> Vec<(String, String)> {
    endpoints.iter().enumerate().map(|(index, endpoint)| (name(index), endpoint.clone())).collect()
}
