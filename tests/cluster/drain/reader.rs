//! Readers of watches, who remember what was drained.

use registry_proto::v1::{self, InstanceState, WatchKind};
use registry_tests::api::Api;
use registry_tests::wait;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::Streaming;

/// Watches of one reader, which tells the ports that it has seen DRAINING.
pub struct Reader {
    drained: watch::Receiver<Vec<u32>>,
    task: JoinHandle<()>,
}

impl Reader {
    /// Returns once it has seen the beginning.
    pub async fn open(api: &Api, request: v1::WatchRequest) -> Self {
        let mut stream = api.open_watch(&request).await;
        let (synced, told) = tokio::sync::oneshot::channel();
        let (sender, drained) = watch::channel(Vec::new());
        let task = tokio::spawn(async move {
            let mut synced = Some(synced);
            while let Ok(Some(message)) = stream.message().await {
                if message.kind() == WatchKind::Synced
                    && let Some(synced) = synced.take()
                {
                    let _ = synced.send(());
                }
                sender.send_modify(|seen| seen.extend(drained_in(&message)));
            }
        });
        tokio::time::timeout(wait::PATIENCE, told).await.expect("in time").expect("it is synced");
        Self { drained, task }
    }

    /// One per kind of watch at this node.
    pub async fn of_every_kind(api: &Api, service: &str) -> Vec<Self> {
        let service = v1::WatchRequest { service_name: service.into(), ..Default::default() };
        let all = v1::WatchRequest { all_namespaces: true, omit_previous: true, ..Default::default() };
        let mut readers = Vec::new();
        for request in [service, v1::WatchRequest::default(), all] {
            readers.push(Self::open(api, request).await);
        }
        readers
    }

    /// True if it was told that this port is DRAINING.
    pub fn has(&self, port: u32) -> bool {
        self.drained.borrow().contains(&port)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads a watch that stood still until it tells that this port is DRAINING.
pub async fn read_until_drained(stream: &mut Streaming<v1::WatchResponse>, port: u32) {
    loop {
        let message =
            tokio::time::timeout(wait::PATIENCE, stream.message()).await.expect("a message in time");
        let message = message.expect("the watch goes on").expect("the watch goes on");
        if drained_in(&message).contains(&port) {
            return;
        }
    }
}

/// Ports of instances that are DRAINING from this message on.
fn drained_in(message: &v1::WatchResponse) -> Vec<u32> {
    let events = message.changes.iter().flat_map(|changes| &changes.events);
    let instances = events.filter_map(|event| event.instance.as_ref());
    instances.filter(|one| one.state() == InstanceState::Draining).map(|one| one.port).collect()
}
