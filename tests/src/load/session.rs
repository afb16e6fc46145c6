//! Clients that use the client library.

use rand::RngExt;
use registry_client::Client;

use super::worker::Worker;
use crate::check::recorder::outcome_of_library;
use crate::check::{Call, Outcome, Response};

impl Worker {
    /// Makes random calls through the library, which retries when that is safe and keeps reads monotonic.
    pub(super) async fn run_session(mut self, client: Client, session: u32) {
        while self.is_running() {
            match self.rng.random_range(0..10) {
                0..4 => {
                    let request = self.registration();
                    self.record(session, Call::Register(request.clone()), client.register(request)).await;
                }
                4 => {
                    let request = self.removal();
                    self.record(session, Call::Deregister(request.clone()), client.deregister(request)).await;
                }
                _ => {
                    let request = self.read();
                    self.record(session, Call::Discover(request.clone()), client.discover(request)).await;
                }
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Makes a library call and records it.
    async fn record<T: Into<Response>>(
        &self,
        session: u32,
        call: Call,
        response: impl Future<Output = Result<T, registry_client::Error>>,
    ) {
        let pending = self.recorder.begin(&self.name, Some(session), call);
        let outcome = match response.await {
            Ok(response) => Outcome::Succeeded(response.into()),
            Err(error) => outcome_of_library(&error),
        };
        self.recorder.end(pending, outcome);
    }
}
