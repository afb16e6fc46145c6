//! The state and request generators that all workload clients share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use registry_proto::v1::{self, Consistency};
use tonic::{Code, Status};

use crate::api::{Api, duration, registration};
use crate::check::Recorder;

/// The number of services, and of instances per service, on which the writers contend.
pub(super) const SERVICES: u32 = 3;
pub(super) const INSTANCES: u32 = 5;
/// Longer than an election, so that most calls succeed despite one.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// One workload client.
pub(super) struct Worker {
    pub(super) name: String,
    pub(super) recorder: Recorder,
    pub(super) apis: Vec<Api>,
    pub(super) rng: StdRng,
    pub(super) pause: Duration,
    pub(super) notes_bytes: usize,
    pub(super) marks: Arc<AtomicU64>,
    pub(super) stop: Arc<AtomicBool>,
    /// The last incarnation that this client saw, by service and instance ID.
    pub(super) incarnations: BTreeMap<(String, String), u64>,
}

/// Abandons a call after [`CALL_TIMEOUT`].
pub(super) async fn with_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let timeout = Err(Status::new(Code::DeadlineExceeded, "given up"));
    tokio::time::timeout(CALL_TIMEOUT, call).await.unwrap_or(timeout)
}

impl Worker {
    pub(super) fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn node(&mut self) -> Api {
        let at = self.rng.random_range(0..self.apis.len());
        self.apis[at].clone()
    }

    pub(super) fn instance(&mut self) -> (String, String) {
        let service = format!("service-{}", self.rng.random_range(0..SERVICES));
        (service, format!("instance-{}", self.rng.random_range(0..INSTANCES)))
    }

    pub(super) fn mark(&self) -> BTreeMap<String, String> {
        let mark = self.marks.fetch_add(1, Ordering::Relaxed);
        [("mark".to_owned(), mark.to_string())].into()
    }

    /// A permanent registration with unique content.
    pub(super) fn registration(&mut self) -> v1::ServiceRegisterRequest {
        let (service, instance_id) = self.instance();
        let known = self.incarnations.get(&(service.clone(), instance_id.clone())).copied();
        let fenced = self.rng.random_bool(0.2);
        v1::ServiceRegisterRequest {
            instance_id,
            ttl: Some(duration(Duration::ZERO)),
            metadata: self.mark(),
            incarnation: known.filter(|_| fenced).unwrap_or(0),
            ..registration(&service, "10.0.0.1", 80)
        }
    }

    pub(super) fn removal(&mut self) -> v1::ServiceDeregisterRequest {
        let (service_name, instance_id) = self.instance();
        let known = self.incarnations.get(&(service_name.clone(), instance_id.clone())).copied();
        let fenced = self.rng.random_bool(0.3);
        let incarnation = known.filter(|_| fenced).unwrap_or(0);
        let by_operator = self.rng.random_bool(0.2);
        v1::ServiceDeregisterRequest {
            service_name,
            instance_id,
            incarnation,
            by_operator,
            ..Default::default()
        }
    }

    pub(super) fn read(&mut self) -> v1::ServiceDiscoveryRequest {
        let (service_name, _) = self.instance();
        let (consistency, max_staleness) = match self.rng.random_range(0..10) {
            0..5 => (Consistency::Linearizable, None),
            5..7 => (Consistency::Stale, None),
            7 => (Consistency::Stale, Some(duration(Duration::from_secs(2)))),
            _ => (Consistency::LinearizableOrStale, None),
        };
        let consistency = consistency.into();
        v1::ServiceDiscoveryRequest { service_name, consistency, max_staleness, ..Default::default() }
    }
}
