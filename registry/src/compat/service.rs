//! Released paths and methods of the service layer and the gRPC adapter.

use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use registry_proto::{raw, v1};
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::api::grpc::abortable::this_stream;
use crate::api::grpc::cluster::ClusterService;
use crate::api::grpc::context::context;
use crate::api::grpc::discovery::WatchStream;
use crate::error::Error;
use crate::model::convert;
use crate::service::backend::{Backend, BackendParts};
use crate::service::keep_alive::KeepAlive;
use crate::service::watch::Watches;
use crate::service::{Caller, Service};
use crate::watch::Session;

pub mod request {
    pub use crate::api::grpc::context::{parse_timeout, timeout as time_allowed};
    pub use crate::model::page;
    pub use crate::service::{Caller, admission as admit, pending, read};

    pub mod forward {
        pub use crate::error::{decode_status, encode_status};
        pub use crate::service::forward::*;
    }

    pub mod load {
        pub use crate::api::grpc::observe::ClientCalls;
        pub use crate::service::load::*;
    }

    pub mod write {
        pub use crate::service::write::{Written as Answer, *};
    }
}

pub mod server {
    pub use crate::api::grpc::*;
    pub use crate::model::{convert, limits};
    pub use crate::service::drain;

    pub mod admin {
        pub use crate::api::grpc::admin::{BootstrapRequest as Word, *};
    }

    pub mod core {
        pub use crate::service::backend::{Backend as Core, BackendParts as CoreParts};
    }

    pub mod front {
        pub use crate::service::Service as Front;
    }

    pub mod header {
        pub use crate::service::header::{Headers as Head, *};
    }

    pub mod keep_alive {
        pub use crate::service::keep_alive::{HeaderSource as Heads, KeepAlive};
    }

    pub mod seats {
        pub use crate::api::connection_slots::{ConnectionSlot as Seat, ConnectionSlots as Seats};
    }

    pub mod watch {
        pub use crate::api::grpc::discovery::WatchStream;
        pub use crate::service::watch::Watches;
    }
}

#[doc(hidden)]
impl Backend {
    pub fn start(parts: BackendParts) -> Self {
        crate::node::assemble::backend(parts)
    }
}

#[doc(hidden)]
impl Service {
    pub fn core(&self) -> Result<&Backend, Status> {
        self.ready_backend().map_err(|error| self.error(error).into())
    }
}

#[doc(hidden)]
impl Caller {
    pub fn of(metadata: &MetadataMap) -> Result<Self, Error> {
        Ok(context(metadata)?.caller)
    }
}

#[doc(hidden)]
impl ClusterService {
    pub fn own_view(&self) -> v1::ClusterStatusResponse {
        self.service.local_status()
    }
}

#[doc(hidden)]
impl KeepAlive {
    pub fn keep_alive(
        &self,
        requests: impl Stream<Item = Result<v1::KeepAliveRequest, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<v1::KeepAliveResponse, Status>> {
        let headers = self.headers.clone();
        self.stream(requests, move |error| headers.status(error))
    }
}

#[doc(hidden)]
impl Session {
    pub async fn next(&mut self) -> Option<Result<raw::WatchResponse, Status>> {
        Some(self.recv().await?.map_err(|error| self.source.status(error)))
    }
}

#[doc(hidden)]
impl Watches {
    pub async fn open(&self, request: &v1::WatchRequest, caller: &Caller) -> Result<WatchStream, Error> {
        let session = self.session(&convert::watch(request)?, caller, this_stream()).await?;
        let source = session.source.clone();
        Ok(session.into_stream().map_err(move |error| source.status(error)).boxed())
    }
}
