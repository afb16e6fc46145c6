//! Clients that hold a lease for a while.

use std::time::Duration;

use rand::RngExt;
use registry_proto::v1;

use super::TTL;
use super::worker::{Worker, with_timeout};
use crate::api::{leased, reason, request_id};
use crate::check::Call;

impl Worker {
    /// Repeatedly registers an instance, renews it for a while, and lets it expire. Sometimes a successor
    /// takes it over first.
    pub(super) async fn run_owner(mut self, ttl: Duration) {
        let mut round = 0_u64;
        while self.is_running() {
            round += 1;
            let instance_id = format!("{}-{round}", self.name);
            let request = v1::ServiceRegisterRequest {
                instance_id,
                metadata: self.mark(),
                ..leased("owned", "10.0.0.3", 80, ttl)
            };
            let api = self.node();
            let call = with_timeout(api.register(request.clone()));
            let response = self.recorder.call(&self.name, None, Call::Register(request.clone()), call).await;
            if let Ok(response) = response {
                self.renew(&request, response.lease_id).await;
                if self.rng.random_bool(0.4) {
                    self.take_over(&request, response.incarnation).await;
                }
                tokio::time::sleep(ttl).await;
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Re-registers the same content as a new client, then again without a client ID. Each is a new owner, so
    /// a late deregistration by its predecessor must not affect it.
    async fn take_over(&mut self, previous: &v1::ServiceRegisterRequest, mut incarnation: u64) {
        let successor = request_id(&format!("successor-of-{}", previous.instance_id), 1);
        for request_id in [successor, None] {
            let request = v1::ServiceRegisterRequest { request_id, ..previous.clone() };
            let api = self.node();
            let call = with_timeout(api.register(request.clone()));
            let response = self.recorder.call(&self.name, None, Call::Register(request), call).await;
            let late = v1::ServiceDeregisterRequest {
                service_name: previous.service_name.clone(),
                instance_id: previous.instance_id.clone(),
                incarnation,
                ..Default::default()
            };
            let call = with_timeout(api.deregister(late.clone()));
            let _ = self.recorder.call(&self.name, None, Call::Deregister(late), call).await;
            incarnation = response.map_or(incarnation, |response| response.incarnation);
        }
    }

    /// Renews a few times, sometimes by repeating the registration, which must change nothing (P/R2).
    async fn renew(&mut self, registration: &v1::ServiceRegisterRequest, mut lease_id: u64) {
        for _ in 0..self.rng.random_range(0..12) {
            let pause = self.rng.random_range(TTL / 8..TTL / 2);
            tokio::time::sleep(pause).await;
            let api = self.node();
            if self.rng.random_bool(0.3) {
                let call = with_timeout(api.register(registration.clone()));
                let call = self.recorder.call(&self.name, None, Call::Register(registration.clone()), call);
                // The lease ID changes if the old lease has expired.
                lease_id = call.await.map_or(lease_id, |response| response.lease_id);
                continue;
            }
            let request = v1::HeartbeatRequest { lease_id, ..Default::default() };
            let call = with_timeout(api.heartbeat(request.clone()));
            let response = self.recorder.call(&self.name, None, Call::Renew(request), call).await;
            if response.is_err_and(|status| reason(&status) == "LEASE_EXPIRED") {
                return;
            }
        }
    }
}
