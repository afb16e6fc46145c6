//! The gRPC adapter for `registry.v1.DiscoveryService`.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use registry_proto::{raw, v1};
use registry_state::access::ALL_NAMESPACES;
use registry_state::limits::DEFAULT_NAMESPACE;
use tonic::{Request, Response, Status};

use super::Reply;
use super::abortable::this_stream;
use super::context::split;
use super::framed::{AcceptsFramed, Framed, Frames};
use super::sending::ChargeTo;
use crate::fairness::SMALL_BYTES;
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
        let namespace = charge_to(&request.namespace);
        let mut response = Response::new(self.service.discover(&context, request).await?);
        if response.get_ref().instances.iter().map(Bytes::len).sum::<usize>() > SMALL_BYTES / 2 {
            response.extensions_mut().insert(namespace);
        }
        Ok(response)
    }

    async fn list_services(
        &self,
        request: Request<v1::ListServicesRequest>,
    ) -> Reply<v1::ListServicesResponse> {
        let (context, request) = split(request)?;
        Ok(Response::new(self.service.list_services(&context, request).await?))
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<WatchStream> {
        let accepts_framed = request.extensions().get::<AcceptsFramed>().is_some();
        let (context, request) = split(request)?;
        let messages = self.service.watch_messages(&context, &request, this_stream()).await?.err_into();
        if !accepts_framed {
            return Ok(Response::new(messages.map_ok(|message| message.into_response()).boxed()));
        }
        let mut response = Response::new(stream::empty().boxed());
        let frames = messages.map_ok(|message| Frames::new(&message.response, message.shared));
        response.extensions_mut().insert(Framed::new(frames));
        response.extensions_mut().insert(charge_to(if request.all_namespaces {
            ALL_NAMESPACES
        } else {
            &request.namespace
        }));
        Ok(response)
    }
}

fn charge_to(namespace: &str) -> ChargeTo {
    ChargeTo(if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace }.into())
}
