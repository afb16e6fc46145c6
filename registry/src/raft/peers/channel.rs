//! A channel that inspects every response for two errors: this node was removed (P/N5), or the connection
//! reached the wrong node (P/N2).

use std::task::{Context, Poll};

use futures::future::BoxFuture;
use hyper::body::Incoming;
use registry_client::transport::Channel;
use registry_proto::internal::PeerErrorReason;
use tonic::Status;
use tonic::body::Body;

use super::Peers;
use super::hints::DialOrder;
use crate::error::peer::PeerError;

#[cfg(test)]
#[path = "channel_test.rs"]
mod tests;

/// A channel to one member. Clones share the connection.
#[derive(Debug, Clone)]
pub struct PeerChannel {
    pub(super) channel: Channel,
    pub(super) order: DialOrder,
    pub(super) peers: Peers,
}

impl PeerChannel {
    async fn inspect(&self, status: &Status) {
        if let Some(index) = PeerError::removal_in(status) {
            self.peers.record_removal(index);
        }
        let reason = PeerError::reason_of(status);
        let is_wrong_node =
            matches!(reason, Some(PeerErrorReason::ClusterMismatch | PeerErrorReason::TargetMismatch));
        if is_wrong_node {
            self.redial().await;
        }
    }

    /// Reconnects, swapping the order in which the DNS name and the hint are tried.
    pub(super) async fn redial(&self) {
        if self.order.swap() {
            self.channel.reset();
        }
    }
}

impl tower::Service<http::Request<Body>> for PeerChannel {
    type Response = http::Response<Incoming>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        tower::Service::poll_ready(&mut self.channel, context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let peer = self.clone();
        Box::pin(async move {
            let response = peer.channel.clone().call(request).await?;
            // A trailers-only response carries its status in the headers.
            if let Some(status) = Status::from_header_map(response.headers()) {
                peer.inspect(&status).await;
            }
            Ok(response)
        })
    }
}
