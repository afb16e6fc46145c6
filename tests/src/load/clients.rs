//! Starts the workload's clients, which record their calls in a history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use registry_client::Client;
use registry_client::transport::Dial;
use tokio::task::JoinSet;

use super::worker::Worker;
use crate::api::Api;
use crate::check::Recorder;

/// The TTL of the owners' leases.
pub const TTL: Duration = Duration::from_secs(2);

/// The number of clients of each kind, and their pace.
#[derive(Debug, Clone, Copy)]
pub struct Scale {
    /// Clients that make independent raw reads and writes on any node.
    pub writers: u64,
    /// Clients that use the client library.
    pub sessions: u64,
    /// Clients that hold a lease for a while. Fewer than five never trigger the mass-expiry guard.
    pub owners: u64,
    /// The lease TTL of every second owner. The others use [`TTL`].
    pub long_ttl: Duration,
    /// The number of instances that register, change and stop renewing together. 0 disables them.
    pub crowd: usize,
    /// The pause between two calls of a client.
    pub pause: Duration,
    /// The maximum metadata padding of each instance in a batch. At most 8,000 bytes.
    pub notes_bytes: usize,
}

impl Scale {
    /// For real processes.
    pub const REAL: Self = Self {
        writers: 6,
        sessions: 2,
        owners: 4,
        long_ttl: TTL,
        crowd: 0,
        pause: Duration::from_millis(25),
        notes_bytes: 500,
    };
}

/// The running clients.
#[derive(Debug)]
pub struct Clients {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Clients {
    /// Starts all clients against `endpoints`, connecting through `dial`.
    pub async fn start(
        recorder: &Recorder,
        dial: &Arc<dyn Dial>,
        endpoints: &[String],
        scale: Scale,
        seed: u64,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        // Gives each registration unique content.
        let marks = Arc::new(AtomicU64::new(1));
        let mut tasks = JoinSet::new();
        let crowds = u64::from(scale.crowd > 0);
        for number in 0..scale.writers + scale.sessions + scale.owners + crowds {
            let worker = Worker {
                name: String::new(),
                recorder: recorder.clone(),
                apis: endpoints.iter().map(|endpoint| Api::over(dial.clone(), endpoint)).collect(),
                rng: StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(number)),
                pause: scale.pause,
                notes_bytes: scale.notes_bytes,
                marks: marks.clone(),
                stop: stop.clone(),
                incarnations: BTreeMap::new(),
            };
            if number < scale.writers {
                tasks.spawn(Worker { name: format!("writer-{number}"), ..worker }.run_writer());
            } else if number < scale.writers + scale.sessions {
                let client = Client::builder().seeds(endpoints.iter().cloned()).dial(dial.clone());
                let client = client.client_id(format!("{seed}-{number}")).connect().await;
                let client = client.expect("the client connects");
                let session = u32::try_from(number).expect("the value fits");
                let worker = Worker { name: format!("session-{number}"), ..worker };
                tasks.spawn(worker.run_session(client, session));
            } else if number == scale.writers + scale.sessions + scale.owners {
                tasks.spawn(Worker { name: "crowd".to_owned(), ..worker }.run_crowd(scale.crowd));
            } else {
                let ttl = if number % 2 == 0 { TTL } else { scale.long_ttl };
                tasks.spawn(Worker { name: format!("owner-{number}"), ..worker }.run_owner(ttl));
            }
        }
        Self { stop, tasks }
    }

    /// Stops the clients after their calls in flight.
    pub async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no client panics");
        }
    }
}
