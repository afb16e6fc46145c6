//! Serves the renewals that followers forward (P/L2), and the drain handshake of other nodes (P/V7).

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesOrdered, StreamExt};
use prost::Message;
use registry_proto::internal::{
    AwaitWatchesRequest, AwaitWatchesResponse, ForwardRenewalsRequest, ForwardRenewalsResponse,
    ForwardedReply, forwarded_reply,
};
use registry_proto::v1;
use registry_state::Target;
use tokio::time::Instant;

use super::keep_alive::HeaderSource;
use crate::error::{Error, encode_status};
use crate::lease::renewals::{Received, Renewals};
use crate::model::convert;
use crate::raft::Witness;
use crate::watch::Hub;

/// The longest wait for a quorum round. The follower has timed out by then.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);

/// AwaitWatches responds this long before its deadline, so that the response arrives in time.
pub(super) const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// Serves ForwardRenewals and AwaitWatches.
#[derive(Clone)]
pub struct RenewalServer {
    renewals: Renewals,
    hub: Hub,
    headers: std::sync::Arc<dyn HeaderSource>,
}

impl RenewalServer {
    /// Creates a server over this node's leases and watches.
    pub fn new(renewals: Renewals, hub: Hub, headers: std::sync::Arc<dyn HeaderSource>) -> Self {
        Self { renewals, hub, headers }
    }

    /// Waits until the watches of the named services have been sent a revision.
    pub(crate) async fn await_sent(
        &self,
        request: AwaitWatchesRequest,
        deadline: Instant,
    ) -> AwaitWatchesResponse {
        let services: Vec<(String, String)> =
            request.services.into_iter().map(|service| (service.namespace, service.service_name)).collect();
        let deadline = deadline.checked_sub(RESPONSE_MARGIN).unwrap_or(deadline);
        let sent = self.hub.await_sent(&services, request.revision, deadline).await;
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        AwaitWatchesResponse { watches: count(sent.watches), pending: count(sent.pending) }
    }

    /// Extends the deadlines immediately. The future resolves once a quorum has confirmed the leadership.
    pub(crate) fn receive(
        self,
        from: u64,
        request: ForwardRenewalsRequest,
    ) -> impl Future<Output = ForwardRenewalsResponse> + Send {
        let now = Instant::now();
        let witness = request.vote.map(|vote| Witness::new(from, vote));
        let received = self.extend_deadlines(&request, now).witnessed_by(witness);
        async move { self.respond(request, received, now).await }
    }

    /// Extends the deadlines of the leases. Each TTL counts from when the follower received the renewal.
    fn extend_deadlines(&self, request: &ForwardRenewalsRequest, now: Instant) -> Received {
        let waits = request.waited_ms.iter().map(|ms| Duration::from_millis((*ms).into()));
        self.renewals.receive_each(request.lease_ids.iter().copied().zip(waits), now)
    }

    async fn respond(
        &self,
        request: ForwardRenewalsRequest,
        received: Received,
        now: Instant,
    ) -> ForwardRenewalsResponse {
        let deadline = now + ROUND_TIMEOUT;
        let waits = request.waited_ms.iter().skip(request.lease_ids.len());
        // Run concurrently, the heartbeats share one quorum round.
        let heartbeat_replies: FuturesOrdered<_> = (request.heartbeats.iter().zip(waits))
            .map(|(heartbeat, waited)| {
                let arrived = now.checked_sub(Duration::from_millis((*waited).into())).unwrap_or(now);
                self.heartbeat(heartbeat.clone(), arrived, deadline)
            })
            .collect();
        let (expired, replies) = tokio::join!(
            self.renewals.renew_here(&request.lease_ids, &received, deadline),
            heartbeat_replies.collect::<Vec<_>>()
        );
        let sequence = request.sequence;
        match expired {
            Ok(expired) => ForwardRenewalsResponse { expired, replies, sequence, ..Default::default() },
            Err(error) => {
                let error = encode_status(&self.headers.status(error));
                ForwardRenewalsResponse { error, sequence, ..Default::default() }
            }
        }
    }

    async fn heartbeat(&self, request: Bytes, arrived: Instant, deadline: Instant) -> ForwardedReply {
        let result = async {
            let target = heartbeat(request)?;
            self.renewals.heartbeat_here(&target, arrived, deadline).await
        };
        match result.await {
            Ok(renewed) => ForwardedReply {
                outcome: Some(forwarded_reply::Outcome::Response(renewed.response.encode_to_vec().into())),
                revision: renewed.revision,
                ..ForwardedReply::default()
            },
            Err(error) => ForwardedReply {
                outcome: Some(forwarded_reply::Outcome::Status(encode_status(&self.headers.status(error)))),
                ..ForwardedReply::default()
            },
        }
    }
}

/// Decodes and validates a forwarded heartbeat.
pub(crate) fn heartbeat(request: Bytes) -> Result<Target, Error> {
    let request = v1::HeartbeatRequest::decode(request)
        .map_err(|error| Error::Internal(format!("a forwarded heartbeat is malformed: {error}")))?;
    convert::heartbeat(&request)
}
