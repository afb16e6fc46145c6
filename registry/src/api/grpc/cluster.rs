//! The gRPC adapter for `registry.v1.ClusterService`.

use registry_proto::v1;
use tonic::{Request, Response};

use super::Reply;
use super::context::split;
use crate::service::Service;

/// Passes each call to the [`Service`].
#[derive(Clone)]
pub struct ClusterService {
    pub(crate) service: Service,
}

impl ClusterService {
    /// Creates the adapter.
    pub fn new(service: Service) -> Self {
        Self { service }
    }
}

#[tonic::async_trait]
impl v1::cluster_service_server::ClusterService for ClusterService {
    async fn cluster_status(
        &self,
        request: Request<v1::ClusterStatusRequest>,
    ) -> Reply<v1::ClusterStatusResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.service.cluster_status(&context, request).await?))
    }
}
