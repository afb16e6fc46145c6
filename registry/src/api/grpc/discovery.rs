//! The gRPC adapter for `registry.v1.DiscoveryService`.

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use registry_proto::{raw, v1};
use tonic::{Request, Response, Status};

use super::Reply;
use super::abortable::this_stream;
use super::context::split;
use crate::service::Service;

/// The responses of a Watch call.
pub type WatchStream = BoxStream<'static, Result<raw::WatchResponse, Status>>;

/// Passes each call to the [`Service`].
#[derive(Clone)]
pub struct DiscoveryService {
    service: Service,
}

impl DiscoveryService {
    /// Creates the adapter.
    pub fn new(service: Service) -> Self {
        Self { service }
    }
}

#[tonic::async_trait]
impl raw::DiscoveryService for DiscoveryService {
    type WatchStream = WatchStream;

    async fn discover(
        &self,
        request: Request<v1::ServiceDiscoveryRequest>,
    ) -> Reply<raw::ServiceDiscoveryResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.service.discover(&context, request).await?))
    }

    async fn list_services(
        &self,
        request: Request<v1::ListServicesRequest>,
    ) -> Reply<v1::ListServicesResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.service.list_services(&context, request).await?))
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<WatchStream> {
        let (context, request) = split(request)?;
        let responses = self.service.watch(&context, &request, this_stream()).await?;
        Ok(Response::new(responses.err_into().boxed()))
    }
}
