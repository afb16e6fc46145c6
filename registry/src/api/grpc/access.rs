//! The gRPC adapters for `registry.v1.AccessService` and `registry.v1.HistoryService`.

use registry_proto::v1;
use registry_proto::v1::access_service_server::{AccessService, AccessServiceServer};
use registry_proto::v1::history_service_server::{HistoryService, HistoryServiceServer};
use tonic::codec::CompressionEncoding;
use tonic::{Request, Response};

use super::Reply;
use super::context::split;
use crate::model::limits;
use crate::service::Service;

/// Passes each call to the [`Service`].
#[derive(Clone)]
pub struct Adapter(Service);

/// The server for WhoAmI and CanI.
pub fn access_server(service: &Service) -> AccessServiceServer<Adapter> {
    AccessServiceServer::new(Adapter(service.clone()))
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(limits::REQUEST_BYTES)
}

/// The server for ListChanges.
pub fn history_server(service: &Service) -> HistoryServiceServer<Adapter> {
    HistoryServiceServer::new(Adapter(service.clone()))
        .accept_compressed(CompressionEncoding::Gzip)
        .max_decoding_message_size(limits::REQUEST_BYTES)
        .max_encoding_message_size(limits::RESPONSE_BYTES)
}

#[tonic::async_trait]
impl AccessService for Adapter {
    async fn who_am_i(&self, request: Request<v1::WhoAmIRequest>) -> Reply<v1::WhoAmIResponse> {
        let (context, _) = split(request)?;
        Ok(Response::new(self.0.who_am_i(&context).await?))
    }

    async fn can_i(&self, request: Request<v1::CanIRequest>) -> Reply<v1::CanIResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.0.can_i(&context, request).await?))
    }
}

#[tonic::async_trait]
impl HistoryService for Adapter {
    async fn list_changes(&self, request: Request<v1::ListChangesRequest>) -> Reply<v1::ListChangesResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.0.list_changes(&context, request).await?))
    }
}
