//! Many instances that register, change and stop renewing together. This overflows a slow watcher's queue and
//! triggers the mass-expiry guard.

use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use registry_proto::v1;

use super::TTL;
use super::worker::{Worker, with_timeout};
use crate::api::{duration, leased};
use crate::check::Call;

/// The number of consecutive batch updates, and the longest pause between two. Together they outlast the time
/// for which a watcher may leave a burst unread. Fast updates overflow its queue within that time, slow ones
/// afterwards.
const CHANGES: usize = 16;
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

impl Worker {
    /// Alternates between rounds with one shared lease and rounds with one lease per instance.
    pub(super) async fn run_crowd(mut self, size: usize) {
        let mut round = 0;
        while self.is_running() {
            round += 1;
            let registrations = (0..size).map(|number| v1::ServiceRegisterRequest {
                instance_id: format!("{round}-{number}"),
                ..leased("crowd", "10.0.0.4", 80, TTL)
            });
            let registrations: Vec<_> = registrations.collect();
            if round % 2 == 0 {
                self.run_with_shared_lease(registrations).await;
            } else {
                self.run_with_separate_leases(registrations).await;
            }
            tokio::time::sleep(TTL * 2).await;
        }
    }

    async fn run_with_shared_lease(&mut self, mut registrations: Vec<v1::ServiceRegisterRequest>) {
        let mut lease_id = 0;
        let pause = self.rng.random_range(LONGEST_PAUSE / 10..LONGEST_PAUSE);
        for _ in 0..CHANGES {
            let notes = "n".repeat(self.notes_bytes);
            for registration in &mut registrations {
                registration.metadata = self.mark();
                registration.metadata.insert("notes".to_owned(), notes.clone());
                // The batch sets the TTL.
                registration.ttl = None;
            }
            let ttl = Some(duration(TTL));
            let request = v1::BatchRegisterRequest {
                registrations: registrations.clone(),
                lease_id,
                ttl,
                ..Default::default()
            };
            let api = self.node();
            let call = with_timeout(api.batch_register(request.clone()));
            let response = self.recorder.call(&self.name, None, Call::BatchRegister(request), call).await;
            lease_id = response.map_or(0, |response| response.lease_id);
            tokio::time::sleep(pause).await;
        }
    }

    async fn run_with_separate_leases(&mut self, mut registrations: Vec<v1::ServiceRegisterRequest>) {
        for registration in &mut registrations {
            registration.metadata = self.mark();
        }
        // The second pass renews the leases.
        for _ in 0..2 {
            let nodes: Vec<_> = registrations.iter().map(|_| self.node()).collect();
            let calls = registrations.iter().zip(nodes).map(|(registration, node)| {
                let call = Call::Register(registration.clone());
                let response = async move { with_timeout(node.register(registration.clone())).await };
                self.recorder.call(&self.name, None, call, response)
            });
            join_all(calls).await;
            tokio::time::sleep(TTL / 2).await;
        }
    }
}
