//! Raw calls to one node, without the retries and routing of the client library.

use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions, Dial, TcpDial};
use registry_proto::v1;
use registry_proto::v1::cluster_service_client::ClusterServiceClient;
use registry_proto::v1::discovery_service_client::DiscoveryServiceClient;
use registry_proto::v1::registry_service_client::RegistryServiceClient;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::wait;

/// Timeout of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The generated clients of one node.
#[derive(Debug, Clone)]
pub struct Api {
    /// The `RegistryService` client.
    pub registry: RegistryServiceClient<Channel>,
    /// The `DiscoveryService` client.
    pub discovery: DiscoveryServiceClient<Channel>,
    /// The `ClusterService` client.
    pub cluster: ClusterServiceClient<Channel>,
}

impl Api {
    /// Connects to the node at `HOST:PORT`.
    pub fn new(endpoint: &str) -> Self {
        Self::with(Arc::new(TcpDial::default()), endpoint, ConnectionOptions::default())
    }

    /// Connects through `dial`, on a network where connections may stall. A stalled connection is closed
    /// within 2 s, as between nodes.
    pub fn over(dial: Arc<dyn Dial>, endpoint: &str) -> Self {
        let second = Duration::from_secs(1);
        let options = ConnectionOptions {
            keep_alive_interval: second,
            keep_alive_timeout: second,
            ..ConnectionOptions::default()
        };
        Self::with(dial, endpoint, options)
    }

    /// Connects through `dial` with custom options.
    pub fn with(dial: Arc<dyn Dial>, endpoint: &str, options: ConnectionOptions) -> Self {
        let channel = Channel::new(dial, endpoint, options);
        Self {
            registry: RegistryServiceClient::new(channel.clone()),
            discovery: DiscoveryServiceClient::new(channel.clone()),
            cluster: ClusterServiceClient::new(channel),
        }
    }

    /// Calls `Register`.
    pub async fn register(
        &self,
        request: v1::ServiceRegisterRequest,
    ) -> Result<v1::ServiceRegisterResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.register(request).await }).await
    }

    /// Calls `Register` and retries transient errors, which is safe because registration is idempotent.
    pub async fn register_with_retries(
        &self,
        request: &v1::ServiceRegisterRequest,
    ) -> v1::ServiceRegisterResponse {
        retry_transient("a registration", || self.register(request.clone()))
            .await
            .expect("the write succeeds")
    }

    /// Calls `BatchRegister`.
    pub async fn batch_register(
        &self,
        request: v1::BatchRegisterRequest,
    ) -> Result<v1::BatchRegisterResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.batch_register(request).await }).await
    }

    /// Calls `SetInstanceState`.
    pub async fn set_state(
        &self,
        request: v1::SetInstanceStateRequest,
    ) -> Result<v1::SetInstanceStateResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.set_instance_state(request).await }).await
    }

    /// Calls `Deregister`.
    pub async fn deregister(
        &self,
        request: v1::ServiceDeregisterRequest,
    ) -> Result<v1::ServiceDeregisterResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.deregister(request).await }).await
    }

    /// Calls `Heartbeat`.
    pub async fn heartbeat(&self, request: v1::HeartbeatRequest) -> Result<v1::HeartbeatResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.heartbeat(request).await }).await
    }

    /// Sets an override.
    pub async fn set_override(
        &self,
        request: v1::SetInstanceOverrideRequest,
    ) -> Result<v1::SetInstanceOverrideResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.set_instance_override(request).await }).await
    }

    /// Clears an override.
    pub async fn clear_override(
        &self,
        request: v1::ClearInstanceOverrideRequest,
    ) -> Result<v1::ClearInstanceOverrideResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.clear_instance_override(request).await }).await
    }

    /// Lists overrides.
    pub async fn overrides(
        &self,
        request: v1::ListInstanceOverridesRequest,
    ) -> Result<v1::ListInstanceOverridesResponse, Status> {
        let mut client = self.registry.clone();
        with_timeout(async move { client.list_instance_overrides(request).await }).await
    }

    /// Ends the mass-expiry protection of a service, with retries. The request ID is fixed, so this works
    /// only once per service and cluster.
    pub async fn end_protection(&self, service: &str) -> v1::EndProtectionResponse {
        let request = v1::EndProtectionRequest {
            service_name: service.into(),
            request_id: request_id(&format!("end-protection-{service}"), 1),
            ..Default::default()
        };
        let end = || {
            let (mut client, request) = (self.registry.clone(), request.clone());
            with_timeout(async move { client.end_protection(request).await })
        };
        retry_transient("protection to end", end).await.expect("the write succeeds")
    }

    /// Calls `Discover`.
    pub async fn discover(
        &self,
        request: v1::ServiceDiscoveryRequest,
    ) -> Result<v1::ServiceDiscoveryResponse, Status> {
        let mut client = self.discovery.clone();
        with_timeout(async move { client.discover(request).await }).await
    }

    /// Reads a service at the given consistency level.
    pub async fn discover_at(
        &self,
        service: &str,
        consistency: v1::Consistency,
    ) -> Result<v1::ServiceDiscoveryResponse, Status> {
        self.discover(v1::ServiceDiscoveryRequest {
            service_name: service.into(),
            consistency: consistency.into(),
            ..Default::default()
        })
        .await
    }

    /// Reads the instances of a service linearizably, with retries.
    pub async fn instances(&self, service: &str) -> Vec<v1::Instance> {
        let read = || self.discover_at(service, v1::Consistency::Linearizable);
        retry_transient("a linearizable read", read).await.expect("the read succeeds").instances
    }

    /// Opens a watch.
    pub async fn watch(
        &self,
        request: v1::WatchRequest,
    ) -> Result<tonic::Streaming<v1::WatchResponse>, Status> {
        let mut client = self.discovery.clone();
        with_timeout(async move { client.watch(request).await }).await
    }

    /// Opens a watch, with retries.
    pub async fn open_watch(&self, request: &v1::WatchRequest) -> tonic::Streaming<v1::WatchResponse> {
        retry_transient("a watch", || self.watch(request.clone())).await.expect("the watch opens")
    }

    /// Returns the node's own view of the cluster if `local`, otherwise the leader's.
    pub async fn status(&self, local: bool) -> Result<v1::ClusterStatusResponse, Status> {
        let mut client = self.cluster.clone();
        with_timeout(async move { client.cluster_status(v1::ClusterStatusRequest { local }).await }).await
    }
}

async fn with_timeout<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("the call took longer than 10 s")),
    }
}

/// Retries `call` while it fails with a transient error: a stalling machine causes brief elections and
/// timeouts. The call must be safe to retry.
pub async fn retry_transient<T, F: Future<Output = Result<T, Status>>>(
    what: &str,
    mut call: impl FnMut() -> F,
) -> Result<T, Status> {
    wait::until(what, wait::WAIT_TIMEOUT, || {
        let response = call();
        async move {
            match response.await {
                Err(status) if is_transient(&status) => Err(status),
                outcome => Ok(outcome),
            }
        }
    })
    .await
}

/// Whether the error is transient, so that a retry may succeed.
pub fn is_transient(status: &Status) -> bool {
    match reason(status).as_str() {
        "NOT_LEADER" | "NO_QUORUM" | "NOT_READY" | "OVERLOADED" | "OUTCOME_UNKNOWN" | "TOO_STALE" => true,
        "" => matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded),
        _ => false,
    }
}

/// The reason of a failed call, such as "NO_QUORUM"; empty if it has none.
pub fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

/// A registration with only the required fields.
pub fn registration(service: &str, host: &str, port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest { service_name: service.into(), host: host.into(), port, ..Default::default() }
}

/// A registration with a TTL.
pub fn leased(service: &str, host: &str, port: u32, ttl: Duration) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest { ttl: Some(duration(ttl)), ..registration(service, host, port) }
}

/// Converts a duration to protobuf.
pub fn duration(value: Duration) -> prost_types::Duration {
    prost_types::Duration {
        seconds: i64::try_from(value.as_secs()).expect("the seconds fit in i64"),
        nanos: i32::try_from(value.subsec_nanos()).expect("below 10^9"),
    }
}

/// Converts a duration from protobuf. A negative one becomes zero.
pub fn from_duration(value: prost_types::Duration) -> Duration {
    Duration::try_from(value).unwrap_or_default()
}

/// Builds a request ID.
pub fn request_id(client: &str, serial: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId { client: client.into(), serial, done_below: 0 })
}
