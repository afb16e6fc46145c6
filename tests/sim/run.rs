//! One run: a cluster is founded, lives through its faults under load, heals, and is judged.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use registry_client::transport::{Dial, seed_choices};
use registry_tests::check::{History, Recorder, Violation, answers, violations};
use registry_tests::load::{Clients, Watchers};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use turmoil::Sim;

use crate::fault::Fault;
use crate::firewall::Firewall;
use crate::hosts::{CLIENT_PORT, Host, name};
use crate::log::Log;
use crate::nemesis::Nemesis;
use crate::network::SimulatedDial;
use crate::plan::Plan;
use crate::scout::{Scout, Seen, View, Wish};
use crate::witness::Witness;
use crate::world::RunClock;

/// The host of all clients.
pub const CLIENTS: &str = "clients";

/// Time of one step of the simulation. Messages and timers are no finer than that.
const STEP: Duration = Duration::from_millis(1);
/// Longer than any run that heals.
const LONGEST: Duration = Duration::from_secs(600);
/// For so long the world stands still at times.
pub const STANDSTILL: Duration = Duration::from_secs(60);
/// How much later than promised something may come: a few steps and the way of a message.
const LATE: Duration = Duration::from_millis(500);
/// After which no connection is left that lost a message: the simulated TCP sends nothing twice, so such a one is
/// silent until somebody gives it up.
const SILENT_CONNECTIONS: Duration = Duration::from_millis(2_500);
/// How long the programs go on after the last fault.
const CALM_LOAD: Duration = Duration::from_secs(2);
/// How long the guard keeps instances.
pub const GUARD_HOLD: Duration = Duration::from_secs(4);
/// How much later than its time to live every lease must be gone: the hold of the guard, the 2 s of the promise, the
/// lateness, and as long as a bookmark may take to say so.
const LAST_EXPIRY: Duration = Duration::from_millis(GUARD_HOLD.as_millis() as u64 + 2_000 + 500 + 1_500);

/// What came of a run.
pub struct Outcome {
    /// All that was seen.
    pub history: History,
    /// Broken promises.
    pub violations: Vec<Violation>,
    /// Faults by kind.
    pub faults: BTreeMap<Fault, u64>,
    /// What the cluster told of itself.
    pub seen: BTreeSet<Seen>,
    /// The log of all nodes.
    pub log: Log,
    /// Simulated time.
    pub took: Duration,
}

/// How far a run is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Founding,
    Faults,
    Healed,
}

/// Time that passes at once, in which no process runs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Leap {
    /// All clocks but the walls' have moved on so much when it is over, and all timers that were due fire at once.
    pub time: Duration,
    /// The node whose machine slept, so that only its boot clock has.
    pub sleeper: Option<usize>,
}

/// Tells of each leap that it has taken place, as `here` wants it, until its host ends.
pub async fn leaps(mut told: watch::Receiver<Leap>, here: impl AsyncFn(Leap)) -> Infallible {
    // Whoever begins to live now has missed the earlier ones.
    told.mark_unchanged();
    loop {
        if told.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let leap = *told.borrow_and_update();
        here(leap).await;
    }
}

/// What the two sides of a run tell each other: who steps the simulation, and who lives in it.
#[derive(Clone)]
struct Shared {
    plan: Plan,
    recorder: Recorder,
    view: Arc<Mutex<View>>,
    stage: Arc<watch::Sender<Stage>>,
}

/// Runs the plan on this thread. Panics if the cluster does not come up, does not heal, or a node panics.
pub fn run(plan: &Plan) -> Outcome {
    seed_choices(plan.seed);
    let clock = RunClock::default();
    let folder = tempfile::Builder::new().prefix("registry-sim-").tempdir_in(memory()).expect("a folder");
    let log = Log::new(folder.path());
    let _logging = tracing::subscriber::set_default(log.subscriber(&clock));
    let firewall = Firewall::default();
    let hosts = Host::all(plan, &folder, &firewall);
    let now = clock.clone();
    let shared = Shared {
        plan: plan.clone(),
        recorder: Recorder::new(move || now.now()),
        view: Arc::default(),
        stage: Arc::new(watch::Sender::new(Stage::Founding)),
    };
    let (leap, leaps_told) = watch::channel(Leap::default());
    let (wish, wishes) = mpsc::unbounded_channel();
    let mut sim = network(plan);
    for host in &hosts {
        let (host, leaps) = (host.clone(), leaps_told.clone());
        let witness = Witness::new(&host.name, &shared.recorder);
        sim.host(host.name.clone(), move || host.clone().live(leaps.clone(), witness.clone()));
    }
    let inside = shared.clone();
    sim.client(CLIENTS, async move {
        tokio::select! {
            () = inside.play(wishes) => Ok(()),
            never = leaps(leaps_told, async |leap| tokio::time::advance(leap.time).await) => match never {},
        }
    });
    let nemesis = Nemesis::new(plan, hosts.clone(), firewall, shared.recorder.clone());
    let driver = Driver { sim, clock, nemesis, leap, wish, stood: Duration::ZERO };
    let (took, mut faults) = driver.drive(&shared);
    let view = shared.view();
    faults.extend(view.granted);

    let history = History { guard_hold: Some(GUARD_HOLD), ..shared.recorder.history() };
    let mut violations = violations(&history, LATE);
    violations.extend(answers::check(&history));
    let ended = hosts.iter().flat_map(Host::ended);
    violations.extend(ended.map(|why| Violation::new("I15", format!("a node ended by itself: {why}"))));
    Outcome { history, violations, faults, seen: view.seen, log, took }
}

/// Moves a run on, step by step, from outside of the simulation.
struct Driver {
    sim: Sim<'static>,
    clock: RunClock,
    nemesis: Nemesis,
    leap: watch::Sender<Leap>,
    wish: mpsc::UnboundedSender<Wish>,
    /// For how long the world has stood still in all.
    stood: Duration,
}

impl Driver {
    /// Runs to the end. Returns the simulated time and the faults made.
    fn drive(mut self, shared: &Shared) -> (Duration, BTreeMap<Fault, u64>) {
        let mut calm_at = None;
        loop {
            self.clock.reach(self.sim.elapsed() + self.stood);
            if *shared.stage.borrow() == Stage::Faults {
                let calm_at = *calm_at.get_or_insert(self.sim.elapsed() + shared.plan.chaos);
                if self.sim.elapsed() < calm_at {
                    self.rage(shared);
                } else {
                    self.nemesis.heal(&mut self.sim);
                    shared.stage.send_replace(Stage::Healed);
                }
            }
            if self.sim.step().expect("the run ends in time") {
                return (self.sim.elapsed(), self.nemesis.made);
            }
        }
    }

    fn rage(&mut self, shared: &Shared) {
        match self.nemesis.rage(&mut self.sim, &shared.view()) {
            Some(Wish::StandStill(leap)) => {
                self.leap.send_replace(leap);
                self.stood += leap.time;
                self.clock.reach(self.sim.elapsed() + self.stood);
                shared.recorder.stood_still(leap.time);
            }
            // Whoever grants wishes is there as long as there are faults.
            Some(wish) => drop(self.wish.send(wish)),
            None => {}
        }
    }
}

/// An empty simulation with the network of a plan.
pub fn network(plan: &Plan) -> Sim<'static> {
    turmoil::Builder::new()
        .rng_seed(plan.seed)
        .simulation_duration(LONGEST)
        .tick_duration(STEP)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(plan.latency)
        // What was lost comes back soon; used only while messages get lost.
        .repair_rate(0.2)
        // Ports of connections that were refused are not given back.
        .ephemeral_ports(10_000..=65_535)
        // Segments that a slow reader has not read. A real buffer holds a few megabytes.
        .tcp_capacity(4_096)
        .build()
}

/// Snapshots and identities are on a file system in memory where there is one: they are synced a thousand times.
pub fn memory() -> std::path::PathBuf {
    let shared = std::path::Path::new("/dev/shm");
    if shared.is_dir() { shared.to_owned() } else { std::env::temp_dir() }
}

impl Shared {
    fn view(&self) -> View {
        self.view.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What happens on the host of the clients.
    async fn play(self, wishes: mpsc::UnboundedReceiver<Wish>) {
        let (plan, recorder) = (&self.plan, &self.recorder);
        let dial: Arc<dyn Dial> = Arc::new(SimulatedDial);
        let scout = Scout::new(&dial, plan.nodes, self.view.clone());
        scout.all_is_well().await;
        let endpoints: Vec<String> =
            (0..plan.nodes).map(|index| format!("{}:{CLIENT_PORT}", name(index))).collect();
        let services = ["service-0", "service-1", "owned"];
        let nodes = named(&endpoints);
        let watchers = Watchers::start(recorder, &dial, &nodes, &services, LATE, plan.seed).await;
        let clients = Clients::start(recorder, &dial, &endpoints, plan.scale, plan.seed).await;
        let looking = tokio::spawn(scout.clone().run(wishes));

        self.stage.send_replace(Stage::Faults);
        let mut stages = self.stage.subscribe();
        stages.wait_for(|stage| *stage == Stage::Healed).await.expect("the run goes on");
        looking.abort();
        scout.all_is_well().await;
        sleep(SILENT_CONNECTIONS).await;

        recorder.calm();
        sleep(CALM_LOAD).await;
        clients.finish().await;
        sleep(plan.scale.long_ttl + LAST_EXPIRY).await;
        for (node, index, hash) in scout.states().await {
            recorder.hash(&node, index, hash);
        }
        watchers.finish().await;
    }
}

fn named(endpoints: &[String]) -> Vec<(String, String)> {
    endpoints.iter().enumerate().map(|(index, endpoint)| (name(index), endpoint.clone())).collect()
}
