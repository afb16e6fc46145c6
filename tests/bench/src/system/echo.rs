//! A tonic server that does no work: the upper limit for any gRPC service on the machine.

use anyhow::{Context, Result};
use tokio::sync::{mpsc, watch};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{ReceiverStream, WatchStream};
use tonic::codegen::BoxStream;
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status, Streaming};

use super::{Session, value};

tonic::include_proto!("echo");

#[derive(Default)]
struct Handler {
    latest: watch::Sender<Payload>,
}

#[tonic::async_trait]
impl echo_server::Echo for Handler {
    type BidirectionalStream = Streaming<Payload>;
    type WatchStream = BoxStream<Payload>;

    async fn unary(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        if !self.latest.is_closed() {
            self.latest.send_replace(request.get_ref().clone());
        }
        Ok(Response::new(request.into_inner()))
    }

    async fn watch(&self, _: Request<Payload>) -> Result<Response<BoxStream<Payload>>, Status> {
        Ok(Response::new(Box::pin(WatchStream::from_changes(self.latest.subscribe()).map(Ok))))
    }

    async fn read(&self, request: Request<Payload>) -> Result<Response<Payloads>, Status> {
        Ok(Response::new(Payloads { payloads: vec![request.into_inner(); 10] }))
    }

    async fn bidirectional(
        &self,
        request: Request<Streaming<Payload>>,
    ) -> Result<Response<Streaming<Payload>>, Status> {
        Ok(Response::new(request.into_inner()))
    }
}

pub async fn serve(port: u16) -> Result<()> {
    Ok(Server::builder()
        .add_service(echo_server::EchoServer::new(Handler::default()))
        .serve(([127, 0, 0, 1], port).into())
        .await?)
}

pub struct Client {
    client: echo_client::EchoClient<Channel>,
    requests: mpsc::Sender<Payload>,
    responses: Streaming<Payload>,
    watch: Option<Streaming<Payload>>,
}

impl Client {
    pub async fn connect(port: u16) -> Result<Self> {
        let mut client = echo_client::EchoClient::connect(format!("http://127.0.0.1:{port}")).await?;
        let (requests, outgoing) = mpsc::channel(1);
        let responses = client.bidirectional(ReceiverStream::new(outgoing)).await?.into_inner();
        Ok(Self { client, requests, responses, watch: None })
    }
}

#[tonic::async_trait]
impl Session for Client {
    async fn register(&mut self, _: &str, _: &str) -> Result<()> {
        self.client.unary(Payload { value: value() }).await?;
        Ok(())
    }

    async fn renew(&mut self) -> Result<()> {
        self.requests.send(Payload::default()).await?;
        self.responses.message().await?.map(drop).context("the stream ended")
    }

    async fn discover(&mut self, _: &str, _: bool) -> Result<usize> {
        Ok(self.client.read(Payload { value: value() }).await?.into_inner().payloads.len())
    }

    async fn watch(&mut self, _: &str) -> Result<()> {
        self.watch = Some(self.client.watch(Payload::default()).await?.into_inner());
        Ok(())
    }

    async fn next_event(&mut self) -> Result<()> {
        self.watch.as_mut().context("no watch")?.message().await?.map(drop).context("the watch ended")
    }

    async fn is_leader(&mut self) -> Result<bool> {
        Ok(true)
    }
}
