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

/// Messages of one stream that are worked on at once; the sender has two on their way.
const AT_ONCE: usize = 4;

/// Services in one AwaitWatches.
const AWAIT_SERVICES: usize = 1_024;

/// Checks the shape of a message.
pub(in crate::api::grpc) fn check(request: &ForwardRenewalsRequest) -> Result<(), Status> {
    let (leases, heartbeats) = (request.lease_ids.len(), request.heartbeats.len());
    let longest = u32::try_from(LONGEST_WAIT.as_millis()).unwrap_or(u32::MAX);
    let problem = if leases > BATCH_LEASES {
        format!("lease_ids: at most {BATCH_LEASES}, not {leases}")
    } else if heartbeats > BATCH_HEARTBEATS {
        format!("heartbeats: at most {BATCH_HEARTBEATS}, not {heartbeats}")
    } else if request.waited_ms.len() != leases + heartbeats {
        format!("waited_ms: {} for {leases} leases and {heartbeats} heartbeats", request.waited_ms.len())
    } else if request.waited_ms.iter().any(|waited| *waited > longest) {
        format!("waited_ms: at most {longest}")
    } else {
        return Ok(());
    };
    Err(PeerError::new(PeerErrorReason::InvalidField, problem).into())
}

/// Checks the shape of a question for the watches of services.
pub(in crate::api::grpc) fn check_services(request: &AwaitWatchesRequest) -> Result<(), Status> {
    let count = request.services.len();
    if count <= AWAIT_SERVICES {
        return Ok(());
    }
    let problem = format!("services: at most {AWAIT_SERVICES}, not {count}");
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
        let answers = requests
            .map(move |request| {
                let server = server.clone();
                let begun =
                    request.and_then(|request| check(&request).map(|()| server.receive(from, request)));
                async move { Ok(begun?.await) }
            })
            .buffered(AT_ONCE);
        Ok(answers.boxed())
    }

    async fn await_watches(
        &self,
        request: AwaitWatchesRequest,
        deadline: Instant,
    ) -> Result<AwaitWatchesResponse, Status> {
        check_services(&request)?;
        Ok(self.await_sent(request, deadline).await)
    }
}

#[cfg(test)]
#[path = "renewals_test.rs"]
mod tests;
