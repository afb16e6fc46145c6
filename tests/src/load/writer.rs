//! Clients that make independent raw reads and writes on any node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use rand::RngExt;
use registry_proto::v1::{self, Consistency, InstanceState};

use super::worker::{INSTANCES, SERVICES, Worker, with_timeout};
use crate::api::{Api, duration, reason, registration};
use crate::check::Call;

/// The typical duration of a write.
const WRITE_LATENCY: Duration = Duration::from_millis(20);

impl Worker {
    /// Makes random calls without request IDs, so a lost response leaves the outcome unknown.
    pub(super) async fn run_writer(mut self) {
        while self.is_running() {
            let api = self.node();
            match self.rng.random_range(0..20) {
                0..8 => self.register(&api).await,
                8..10 => self.batch(&api).await,
                10..13 => {
                    let request = self.removal();
                    let call = with_timeout(api.deregister(request.clone()));
                    let _ = self.recorder.call(&self.name, None, Call::Deregister(request), call).await;
                }
                13 => self.report(&api).await,
                14 => self.override_one(&api).await,
                _ => {
                    let request = self.read();
                    let call = with_timeout(api.discover(request.clone()));
                    let _ = self.recorder.call(&self.name, None, Call::Discover(request), call).await;
                }
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    async fn register(&mut self, api: &Api) {
        let request = self.registration();
        let instance = (request.service_name.clone(), request.instance_id.clone());
        let read_delay =
            self.rng.random_bool(0.2).then(|| self.rng.random_range(Duration::ZERO..WRITE_LATENCY));
        let call = with_timeout(api.register(request.clone()));
        let call = async {
            let response = self.recorder.call(&self.name, None, Call::Register(request), call).await;
            if read_delay.is_some() && response.is_ok() {
                self.read_from_all_nodes(&instance.0).await;
            }
            response
        };
        // Have reads in flight when the write returns. Later reads must not share their ReadIndex round.
        let concurrent_reads = async {
            if let Some(after) = read_delay {
                tokio::time::sleep(after).await;
                self.read_from_all_nodes(&instance.0).await;
            }
        };
        match join(call, concurrent_reads).await.0 {
            Ok(response) => {
                self.incarnations.insert(instance, response.incarnation);
            }
            Err(status) if reason(&status) == "STALE_INCARNATION" => {
                self.incarnations.remove(&instance);
            }
            Err(_) => {}
        }
    }

    /// Reads linearizably from every node, each of which must show all acknowledged writes.
    async fn read_from_all_nodes(&self, service: &str) {
        let consistency = Consistency::Linearizable.into();
        let service_name = service.to_owned();
        let request = v1::ServiceDiscoveryRequest { service_name, consistency, ..Default::default() };
        let calls = self.apis.iter().map(|api| {
            let call = Call::Discover(request.clone());
            self.recorder.call(&self.name, None, call, with_timeout(api.discover(request.clone())))
        });
        join_all(calls).await;
    }

    async fn batch(&mut self, api: &Api) {
        let service = format!("service-{}", self.rng.random_range(0..SERVICES));
        let first = self.rng.random_range(0..INSTANCES);
        // Large enough for a log write to span several pages, which a crash can tear.
        let notes = "n".repeat(self.rng.random_range(0..=self.notes_bytes));
        let registrations = (first..INSTANCES).map(|number| v1::ServiceRegisterRequest {
            instance_id: format!("instance-{number}"),
            metadata: self.mark().into_iter().chain([("notes".to_owned(), notes.clone())]).collect(),
            ..registration(&service, "10.0.0.2", 80)
        });
        let request = v1::BatchRegisterRequest {
            registrations: registrations.collect(),
            ttl: Some(duration(Duration::ZERO)),
            ..Default::default()
        };
        let call = with_timeout(api.batch_register(request.clone()));
        let _ = self.recorder.call(&self.name, None, Call::BatchRegister(request), call).await;
    }

    async fn report(&mut self, api: &Api) {
        let (service_name, instance_id) = self.instance();
        let states = [InstanceState::Up, InstanceState::Draining, InstanceState::Down];
        let state = states[self.rng.random_range(0..states.len())].into();
        let request = v1::SetInstanceStateRequest { service_name, instance_id, state, ..Default::default() };
        let call = with_timeout(api.set_state(request.clone()));
        let _ = self.recorder.call(&self.name, None, Call::SetState(request), call).await;
    }

    /// Sets or clears an override of an instance, which may be absent.
    async fn override_one(&mut self, api: &Api) {
        let (service_name, instance_id) = self.instance();
        if self.rng.random_bool(0.5) {
            let request =
                v1::ClearInstanceOverrideRequest { service_name, instance_id, ..Default::default() };
            let call = with_timeout(api.clear_override(request.clone()));
            let _ = self.recorder.call(&self.name, None, Call::ClearOverride(request), call).await;
            return;
        }
        let operator_override = Some(v1::InstanceOverride {
            state: if self.rng.random_bool(0.5) { InstanceState::Draining.into() } else { 0 },
            weight: Some(self.rng.random_range(0..200)),
            // Make each override unique: the response to a repeated one carries the revision of the first.
            comment: self.marks.fetch_add(1, Ordering::Relaxed).to_string(),
            ..Default::default()
        });
        let request = v1::SetInstanceOverrideRequest {
            service_name,
            instance_id,
            operator_override,
            ..Default::default()
        };
        let call = with_timeout(api.set_override(request.clone()));
        let _ = self.recorder.call(&self.name, None, Call::SetOverride(request), call).await;
    }
}
