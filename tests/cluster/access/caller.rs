//! Calls any RPC by name, with requests and responses in protobuf's JSON mapping.

use std::sync::{Arc, LazyLock};

use futures::stream::{self, StreamExt};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use registry_client::transport::{Channel, ConnectionOptions, Dial};
use registry_proto::codec::{Codec as ProstCodec, MessageEncoder};
use registry_tests::api::{reason, retry_transient};
use registry_tests::node::Node;
use registry_tests::wait::WAIT_TIMEOUT;
use serde_json::Value;
use tokio::time::timeout;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic::{Request, Status, Streaming};

/// Every RPC of the public and the internal API.
pub static METHODS: LazyLock<Vec<MethodDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(registry_proto::ALL_DESCRIPTORS).unwrap();
    pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()).collect()
});

/// One identity's connections to both ports of a node.
pub struct Caller {
    pub client: Channel,
    peer: Channel,
}

impl Caller {
    pub fn new(node: &Node, dial: Arc<dyn Dial>) -> Self {
        let channel = |endpoint: String| Channel::new(dial.clone(), &endpoint, ConnectionOptions::default());
        Self { client: channel(node.endpoint()), peer: channel(node.peer_endpoint()) }
    }

    /// Sends one message. A KeepAlive stream stays open after it.
    pub async fn open(&self, name: &str, request: &Value) -> Result<Streaming<Value>, Status> {
        let method = METHODS.iter().find(|method| method.name() == name).expect(name);
        let service = method.parent_service();
        let channel = if service.package_name() == "registry.v1" { &self.client } else { &self.peer };
        let path = format!("/{}/{name}", service.full_name()).parse().unwrap();
        let message = DynamicMessage::deserialize(method.input(), request).expect(name);
        let requests = stream::iter([message]).chain(stream::pending().take((name == "KeepAlive").into()));
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc.streaming(Request::new(requests), path, Json(method.output())).await?.into_inner())
    }

    /// Opens a stream and reads its first message.
    pub async fn established(&self, method: &str, request: Value) -> Streaming<Value> {
        let mut stream = retry_transient(method, || self.open(method, &request)).await.unwrap();
        stream.message().await.unwrap().unwrap();
        stream
    }

    /// The first response of a single attempt.
    pub async fn once(&self, method: &str, request: &Value) -> Result<Value, Status> {
        let call = async { Ok(self.open(method, request).await?.message().await?.unwrap_or_default()) };
        timeout(WAIT_TIMEOUT, call).await.expect(method)
    }

    /// Retries through elections and overload.
    pub async fn call(&self, method: &str, request: Value) -> Result<Value, Status> {
        retry_transient(method, || self.once(method, &request)).await
    }

    /// `OK` or the error reason.
    pub async fn outcome(&self, method: &str, request: Value) -> String {
        self.call(method, request).await.map_or_else(|status| reason(&status), |_| super::OK.to_owned())
    }
}

/// Reads a stream until it fails.
pub async fn failure(mut stream: Streaming<Value>) -> Status {
    let read = async {
        loop {
            if let Err(status) = stream.next().await.expect("the stream ends with an error") {
                return status;
            }
        }
    };
    timeout(WAIT_TIMEOUT, read).await.expect("the stream ends")
}

#[derive(Clone)]
struct Json(MessageDescriptor);

impl Codec for Json {
    type Encode = DynamicMessage;
    type Decode = Value;
    type Encoder = MessageEncoder<DynamicMessage>;
    type Decoder = Self;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<DynamicMessage, ()>::default().encoder()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Decoder for Json {
    type Item = Value;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Value>, Status> {
        let mut message = DynamicMessage::new(self.0.clone());
        message.merge(bytes).unwrap();
        Ok(Some(serde_json::to_value(message).unwrap()))
    }
}
