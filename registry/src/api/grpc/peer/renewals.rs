//! The gRPC adapter for ForwardRenewals and AwaitWatches.

use futures::stream::StreamExt;
use registry_proto::internal::{
    AwaitWatchesRequest, AwaitWatchesResponse, ForwardRenewalsRequest, ForwardRenewalsResponse,
    PeerErrorReason,
};
use tokio::time::Instant;
use tonic::Status;

use super::{Incoming, RenewalCalls};
use crate::error::peer::PeerError;
use crate::lease::forward::batch::{BATCH_HEARTBEATS, BATCH_LEASES, LONGEST_WAIT};
pub use crate::service::peer_renewals::RenewalServer;
pub(crate) use crate::service::peer_renewals::heartbeat;

/// Messages of one stream that are processed concurrently. The sender has at most two in flight.
const MAX_IN_FLIGHT: usize = 4;

/// The most services in one AwaitWatches request.
const MAX_AWAITED_SERVICES: usize = 1_024;

/// Validates the sizes and wait times of a batch.
pub(in crate::api::grpc) fn validate_renewals(request: &ForwardRenewalsRequest) -> Result<(), Status> {
    let (leases, heartbeats) = (request.lease_ids.len(), request.heartbeats.len());
    let max_wait_ms = u32::try_from(LONGEST_WAIT.as_millis()).unwrap_or(u32::MAX);
    let problem = if leases > BATCH_LEASES {
        format!("lease_ids: at most {BATCH_LEASES}, not {leases}")
    } else if heartbeats > BATCH_HEARTBEATS {
        format!("heartbeats: at most {BATCH_HEARTBEATS}, not {heartbeats}")
    } else if request.waited_ms.len() != leases + heartbeats {
        format!("waited_ms: {} for {leases} leases and {heartbeats} heartbeats", request.waited_ms.len())
    } else if request.waited_ms.iter().any(|waited| *waited > max_wait_ms) {
        format!("waited_ms: at most {max_wait_ms}")
    } else {
        return Ok(());
    };
    Err(PeerError::new(PeerErrorReason::InvalidField, problem).into())
}

/// Validates the number of services.
pub(in crate::api::grpc) fn validate_await_watches(request: &AwaitWatchesRequest) -> Result<(), Status> {
    let count = request.services.len();
    if count <= MAX_AWAITED_SERVICES {
        return Ok(());
    }
    let problem = format!("services: at most {MAX_AWAITED_SERVICES}, not {count}");
    Err(PeerError::new(PeerErrorReason::InvalidField, problem).into())
}

#[tonic::async_trait]
impl RenewalCalls for RenewalServer {
    async fn forward_renewals(
        &self,
        from: u64,
        requests: Incoming<ForwardRenewalsRequest>,
    ) -> Result<Incoming<ForwardRenewalsResponse>, Status> {
        let server = self.clone();
        let responses = requests
            .map(move |request| {
                let server = server.clone();
                let response = request
                    .and_then(|request| validate_renewals(&request).map(|()| server.receive(from, request)));
                async move { Ok(response?.await) }
            })
            .buffered(MAX_IN_FLIGHT);
        Ok(responses.boxed())
    }

    async fn await_watches(
        &self,
        request: AwaitWatchesRequest,
        deadline: Instant,
    ) -> Result<AwaitWatchesResponse, Status> {
        validate_await_watches(&request)?;
        Ok(self.await_sent(request, deadline).await)
    }
}

#[cfg(test)]
#[path = "renewals_test.rs"]
mod tests;
