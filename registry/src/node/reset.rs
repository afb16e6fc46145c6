//! Teardown before an in-process restart with a new identity.

use std::time::Duration;

use tokio::time::timeout;

use super::Node;
use crate::process::exit::Fatal;
use crate::process::file_work::blocking;

/// Grace period for in-flight requests, including the one that triggered the reset.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Timeout for a listener to close after the grace period.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Releases the ports and the data directory, and resets the directory unless its member ID is still
    /// valid.
    pub(super) async fn reset(&self) -> Result<(), Fatal> {
        self.node_state.readiness_gate().close();
        self.service.close();
        self.health.end().await;
        for server in self.client_servers().chain([&self.peer_server]) {
            server.go_away();
            if timeout(GRACE_PERIOD, server.ended()).await.is_err() {
                server.close();
                if timeout(CLOSE_TIMEOUT, server.ended()).await.is_err() {
                    tracing::warn!(address = %server.address(), "timed out closing a listener; continuing");
                }
            }
        }
        if let Some(probes) = &self.listeners.probes {
            probes.abort();
        }
        if let Some(backend) = self.backend.get() {
            backend.consensus.shutdown().await;
            backend.end();
        }
        let has_voted = self.backend.get().is_some_and(|backend| backend.consensus.is_initialized());
        if has_voted && self.node_state.quarantined().is_none() {
            // The node voted in the meantime, so it must keep its member ID.
            self.node_state.identity_store().release();
            return Ok(());
        }
        let (node_state, environment) = (self.node_state.clone(), self.environment.clone());
        let reset_dir =
            move || node_state.identity_store().reset(environment.random.as_ref(), &environment.crash);
        blocking(move || Ok(reset_dir())).await.map_err(Fatal::bug)??;
        Ok(())
    }
}
