//! An overload generator that makes raw calls, either at a fixed rate or with fixed concurrency.
//!
//! It runs on its own thread, so that it does not starve the test's other tasks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use registry_proto::v1::{self, Consistency};
use tokio::task::LocalSet;
use tokio::time::MissedTickBehavior;
use tonic::{Request, Status};

use crate::api::{Api, reason, registration};

/// Connections, spread over the nodes.
const CONNECTIONS: usize = 24;
/// Calls beyond this limit are counted but not sent.
const MAX_IN_FLIGHT: usize = 6_000;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of services, and of instances per service, that the calls use.
const SERVICES: u64 = 100;
const INSTANCES: u64 = 10;
/// The interval between batches of calls.
const TICK: Duration = Duration::from_millis(10);

/// The kind of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A stale Discover: 12 of 20 calls.
    Stale,
    /// A linearizable Discover: 5 of 20 calls.
    Linearizable,
    /// A Register with new content: 3 of 20 calls.
    Register,
}

impl Kind {
    fn of(number: u64) -> Self {
        match number % 20 {
            0..12 => Self::Stale,
            12..17 => Self::Linearizable,
            _ => Self::Register,
        }
    }
}

#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    succeeded: AtomicU64,
    shed: AtomicU64,
    failed: AtomicU64,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    kinds: [Counts; 3],
    in_flight: AtomicUsize,
    unsent: AtomicU64,
    failure: Mutex<Option<String>>,
}

/// A running load generator.
#[derive(Debug)]
pub struct Storm {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
    started: Instant,
}

/// The results of the calls of one kind.
#[derive(Debug, Clone, Copy)]
pub struct Results {
    /// Calls sent, including those still in flight at the end.
    pub sent: u64,
    /// Calls that succeeded.
    pub succeeded: u64,
    /// Calls rejected with OVERLOADED.
    pub shed: u64,
    /// Calls that failed otherwise, mostly by timing out.
    pub failed: u64,
}

impl Results {
    /// The fraction of completed calls that were shed. The denominator includes other failures, which affect
    /// all kinds alike: without them, a kind that fails more often would seem to be shed more often.
    pub fn shed_share(&self) -> f64 {
        self.shed as f64 / (self.succeeded + self.shed + self.failed).max(1) as f64
    }
}

/// The results of all calls.
#[derive(Debug)]
pub struct Tally {
    /// Stale reads, linearizable reads, registrations.
    pub kinds: [Results; 3],
    /// Calls that were skipped because too many were in flight.
    pub unsent: u64,
    /// The duration of the load.
    pub took: Duration,
    /// The first failure.
    pub failure: Option<String>,
}

impl Tally {
    /// The results of one kind.
    pub fn of(&self, kind: Kind) -> Results {
        self.kinds[kind as usize]
    }

    /// Successful calls per second.
    pub fn succeeded_per_second(&self) -> f64 {
        self.kinds.iter().map(|results| results.succeeded).sum::<u64>() as f64 / self.took.as_secs_f64()
    }

    /// Calls sent per second.
    pub fn sent_per_second(&self) -> f64 {
        self.kinds.iter().map(|results| results.sent).sum::<u64>() as f64 / self.took.as_secs_f64()
    }
}

impl Storm {
    /// Starts a closed loop with `callers` calls in flight, which measures the cluster's capacity.
    pub fn closed(endpoints: Vec<String>, callers: u64) -> Self {
        Self::start(endpoints, move |shared, apis| async move {
            let callers = (0..callers).map(|caller| {
                let (shared, apis) = (shared.clone(), apis.clone());
                async move {
                    let mut number = caller * 1_000_003;
                    while !shared.stop.load(Ordering::Relaxed) {
                        call(&shared, &apis, number).await;
                        number += 1;
                    }
                }
            });
            futures::future::join_all(callers).await;
        })
    }

    /// Starts an open loop that sends `per_second` calls per second, regardless of the responses.
    pub fn open(endpoints: Vec<String>, per_second: f64) -> Self {
        Self::start(endpoints, move |shared, apis| async move {
            let mut ticks = tokio::time::interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (started, mut number) = (Instant::now(), 0);
            while !shared.stop.load(Ordering::Relaxed) {
                ticks.tick().await;
                let due = (started.elapsed().as_secs_f64() * per_second) as u64;
                while number < due {
                    number += 1;
                    if shared.in_flight.load(Ordering::Relaxed) >= MAX_IN_FLIGHT {
                        shared.unsent.fetch_add(1, Ordering::Relaxed);
                        continue;
                    }
                    shared.in_flight.fetch_add(1, Ordering::Relaxed);
                    let (shared, apis) = (shared.clone(), apis.clone());
                    tokio::task::spawn_local(async move {
                        call(&shared, &apis, number).await;
                        shared.in_flight.fetch_sub(1, Ordering::Relaxed);
                    });
                }
            }
        })
    }

    fn start<F: Future<Output = ()>>(
        endpoints: Vec<String>,
        drive: impl FnOnce(Arc<Shared>, Arc<[Api]>) -> F + Send + 'static,
    ) -> Self {
        let shared = Arc::<Shared>::default();
        let thread = std::thread::spawn({
            let shared = shared.clone();
            move || {
                let runtime =
                    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
                LocalSet::new().block_on(&runtime, async {
                    let apis =
                        (0..CONNECTIONS).map(|at| Api::new(&endpoints[at % endpoints.len()])).collect();
                    drive(shared, apis).await;
                });
            }
        });
        Self { shared, thread, started: Instant::now() }
    }

    /// Stops the load and abandons the calls in flight.
    pub fn finish(self) -> Tally {
        let took = self.started.elapsed();
        self.shared.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the driver does not panic");
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let results = |counts: &Counts| Results {
            sent: count(&counts.sent),
            succeeded: count(&counts.succeeded),
            shed: count(&counts.shed),
            failed: count(&counts.failed),
        };
        Tally {
            kinds: [
                results(&self.shared.kinds[0]),
                results(&self.shared.kinds[1]),
                results(&self.shared.kinds[2]),
            ],
            unsent: count(&self.shared.unsent),
            took,
            failure: self.shared.failure.lock().clone(),
        }
    }
}

async fn call(shared: &Shared, apis: &[Api], number: u64) {
    let api = &apis[(number % apis.len() as u64) as usize];
    let kind = Kind::of(number);
    let counts = &shared.kinds[kind as usize];
    counts.sent.fetch_add(1, Ordering::Relaxed);
    let response = match kind {
        Kind::Stale => discover(api, number, Consistency::Stale).await,
        Kind::Linearizable => discover(api, number, Consistency::Linearizable).await,
        Kind::Register => {
            api.registry.clone().register(with_timeout(instance(number, number))).await.map(|_| ())
        }
    };
    let counter = match &response {
        Ok(()) => &counts.succeeded,
        Err(status) if reason(status) == "OVERLOADED" => &counts.shed,
        Err(status) => {
            shared.failure.lock().get_or_insert_with(|| format!("{kind:?}: {status}"));
            &counts.failed
        }
    };
    counter.fetch_add(1, Ordering::Relaxed);
}

async fn discover(api: &Api, number: u64, consistency: Consistency) -> Result<(), Status> {
    let request = v1::ServiceDiscoveryRequest {
        service_name: service(number),
        consistency: consistency.into(),
        ..Default::default()
    };
    api.discovery.clone().discover(with_timeout(request)).await.map(|_| ())
}

fn with_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    request
}

fn service(number: u64) -> String {
    format!("storm-{}", number / 20 % SERVICES)
}

/// One of a small set of permanent instances, with the given content.
fn instance(number: u64, content: u64) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        instance_id: format!("instance-{}", number / 7 % INSTANCES),
        ttl: Some(prost_types::Duration::default()),
        metadata: [("content".to_owned(), content.to_string())].into(),
        ..registration(&service(number), "10.0.0.1", 1)
    }
}
