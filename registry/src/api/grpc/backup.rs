//! BackupService: streams a linearizable copy of the state.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use registry_backup::Manifest;
use registry_backup::format::Encoder;
use registry_proto::internal::backup_service_server::{self, BackupServiceServer};
use registry_proto::internal::{PeerErrorReason, SaveRequest, SaveResponse};
use registry_state::State;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::admin::Token;
use crate::error::peer::PeerError;
use crate::model::limits::READ_WAIT;
use crate::process::environment::Clock;
use crate::process::file_work::blocking;
use crate::service::{AdminCall, Service};

#[cfg(test)]
mod backup_test;

/// Each backup uses a CPU core and retains the records that change while it runs.
const CONCURRENT_BACKUPS: usize = 2;
const QUEUED_CHUNKS: usize = 8;
/// The longest wait for the client to accept a chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Serves backups on the peer port of any member.
pub(crate) struct BackupService {
    service: Service,
    token: Token,
    node_id: String,
    clock: Arc<dyn Clock>,
    slots: Arc<Semaphore>,
}

impl BackupService {
    pub(crate) fn server(
        service: &Service,
        node_id: &str,
        clock: Arc<dyn Clock>,
    ) -> BackupServiceServer<Self> {
        BackupServiceServer::new(Self {
            service: service.clone(),
            token: Token::for_service(service),
            node_id: node_id.to_owned(),
            clock,
            slots: Arc::new(Semaphore::new(CONCURRENT_BACKUPS)),
        })
    }

    async fn current_state(&self) -> Result<State, PeerError> {
        let backend = self.service.ready_backend();
        let backend =
            backend.map_err(|error| PeerError::new(PeerErrorReason::NotReady, error.to_string()))?;
        match backend.rounds.linearize(Instant::now() + READ_WAIT).await {
            Ok((_, published)) => Ok(published.state.clone()),
            Err(error) => {
                Err(PeerError::new(PeerErrorReason::NoQuorum, format!("a backup requires a quorum: {error}")))
            }
        }
    }
}

#[tonic::async_trait]
impl backup_service_server::BackupService for BackupService {
    type SaveStream = BoxStream<'static, Result<SaveResponse, Status>>;

    async fn save(&self, request: Request<SaveRequest>) -> Result<Response<Self::SaveStream>, Status> {
        let call: AdminCall = self.token.authorize(&request, "SaveBackup").await?;
        let slot = self.slots.clone().try_acquire_owned().map_err(|_| {
            PeerError::new(PeerErrorReason::Overloaded, "too many backups are in progress on this node")
        })?;
        let state = self.current_state().await?;
        let manifest = Manifest::new(&state, &self.node_id, self.clock.unix_ms());
        let audit = call.audit(format!("revision {}", manifest.revision));
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
        // A separate task releases the state and the slot even if the response is never polled again.
        let task = tokio::spawn(async move {
            let result = send(state, manifest, sender, || call.check()).await;
            drop(slot);
            audit.finish(&result);
            result
        });
        let failure = stream::once(task).filter_map(|result| async {
            result.unwrap_or_else(|error| Err(Status::internal(error.to_string()))).err().map(Err)
        });
        Ok(Response::new(ReceiverStream::new(receiver).map(Ok).chain(failure).boxed()))
    }
}

/// Encodes on the blocking pool, because the peer port shares its runtime with Raft.
async fn send(
    state: State,
    manifest: Manifest,
    sender: mpsc::Sender<SaveResponse>,
    check_access: impl Fn() -> Result<(), PeerError>,
) -> Result<(), Status> {
    let mut encoder = blocking(move || Encoder::new(&manifest, state.for_backup().records())).await?;
    let result = loop {
        let chunk;
        (chunk, encoder) = blocking(move || Ok((encoder.next().transpose()?, encoder))).await?;
        let Some(data) = chunk else { break Ok(()) };
        if let Err(denied) = check_access() {
            break Err(denied.into());
        }
        if sender.send_timeout(SaveResponse { data }, STALL_TIMEOUT).await.is_err() {
            break Err(Status::cancelled("the client stopped reading the backup"));
        }
    };
    // The encoder may hold the last reference to a large state.
    tokio::task::spawn_blocking(move || drop(encoder));
    result
}
