//! The node's implementation of the graceful shutdown steps (P/N9).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use registry_proto::internal::{GoodbyeRequest, PeerHeader, ProbeRequest};
use tokio::time::{Instant, timeout};
use tonic::Response;

use super::Node;
use crate::api::grpc::listen::Server;
use crate::process::shutdown::Parts;
use crate::raft::TransferError;
use crate::raft::peers::{PeerClient, Purpose};

pub(super) struct StopParts<'a> {
    node: &'a Node,
    /// Members to which a leadership transfer timed out.
    tried: Mutex<BTreeSet<u64>>,
}

impl<'a> StopParts<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        Self { node, tried: Mutex::default() }
    }

    /// A request header and a client for each other member.
    fn others(&self) -> Vec<(PeerHeader, PeerClient)> {
        let Some(backend) = self.node.backend.get() else { return Vec::new() };
        let own = backend.peers.raft_id();
        let membership = backend.consensus.status().membership;
        let others = membership.members.keys().copied().filter(|member| *member != own);
        others
            .filter_map(|member| {
                Some((backend.peers.header(member), backend.peers.client(member, Purpose::Control)?))
            })
            .collect()
    }

    /// Sends Goodbye to the other members, best effort.
    async fn send_goodbye(&self, leaving_now: bool) {
        let calls = self.others().into_iter().map(|(header, mut client)| async move {
            let member = header.to_raft_id;
            let request = GoodbyeRequest { header: Some(header), leaving_now };
            if let Err(status) = client.goodbye(request).await {
                tracing::debug!(member, %status, "failed to notify member of shutdown");
            }
        });
        join_all(calls).await;
    }

    /// Probes for members that are also shutting down; their Goodbye may still be in flight.
    async fn probe_stopping_peers(&self) {
        let calls = self.others().into_iter().map(|(header, mut client)| async move {
            let member = header.to_raft_id;
            let response = client.probe(ProbeRequest { header: Some(header) }).await;
            if let Ok(response) = response.map(Response::into_inner)
                && response.stopping
            {
                self.node.node_state.stopping_peers().insert(member, response.process_nonce);
            }
        });
        join_all(calls).await;
    }
}

impl Parts for StopParts<'_> {
    async fn say_stopping(&self) {
        self.node.node_state.lifecycle().begin_shutdown();
        self.send_goodbye(false).await;
        if self.node.node_state.consensus().is_some_and(|consensus| consensus.leadership().is_some()) {
            self.probe_stopping_peers().await;
        }
    }

    async fn transfer_leadership(&self, deadline: Instant) -> bool {
        let Some(consensus) = self.node.node_state.consensus() else { return true };
        if consensus.leadership().is_none() {
            return true;
        }
        let mut exclude = self.tried.lock().clone();
        exclude.extend(self.node.node_state.stopping_peers().ids());
        match consensus.transfer_leadership(None, &exclude, deadline).await {
            Ok(leadership) => {
                tracing::info!(%leadership, "leadership transferred");
                true
            }
            Err(TransferError::TimedOut { target }) => {
                tracing::warn!(target, "leadership transfer timed out");
                self.tried.lock().insert(target);
                false
            }
            Err(TransferError::NotLeader { .. } | TransferError::Stopped) => true,
            Err(error @ (TransferError::NoCandidate | TransferError::Silent { .. })) => {
                tracing::info!(%error, "leadership transfer skipped");
                true
            }
        }
    }

    async fn close_clients(&self, limit: Duration) {
        self.node.node_state.readiness_gate().close();
        self.node.service.close();
        self.node.health.end().await;
        self.node.client_servers().for_each(Server::go_away);
        let ended = join_all(self.node.client_servers().map(Server::ended));
        if timeout(limit, ended).await.is_err() {
            tracing::warn!(waited = ?limit, "drain timeout expired; canceling in-flight client requests");
            self.node.client_servers().for_each(Server::close);
        }
    }

    async fn say_goodbye(&self) {
        self.send_goodbye(true).await;
    }

    async fn stop_raft(&self) {
        if let Some(backend) = self.node.backend.get() {
            backend.consensus.shutdown().await;
        }
    }

    async fn close_peers(&self) {
        self.node.peer_server.close();
        self.node.peer_server.ended().await;
    }
}
