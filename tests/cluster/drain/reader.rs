//! Watch readers that record which instances were drained.

use registry_proto::v1::{self, InstanceState, WatchKind};
use registry_tests::api::Api;
use registry_tests::wait;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::Streaming;

/// Reads one watch in the background and records the ports reported as DRAINING.
pub struct Reader {
    drained: watch::Receiver<Vec<u32>>,
    task: JoinHandle<()>,
}

impl Reader {
    /// Opens the watch and waits for its SYNCED message.
    pub async fn open(api: &Api, request: v1::WatchRequest) -> Self {
        let mut stream = api.open_watch(&request).await;
        let (synced, on_synced) = tokio::sync::oneshot::channel();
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
        tokio::time::timeout(wait::WAIT_TIMEOUT, on_synced)
            .await
            .expect("SYNCED in time")
            .expect("the watch syncs");
        Self { drained, task }
    }

    /// Opens a service watch, a namespace watch and an all-namespaces watch on one node.
    pub async fn of_every_kind(api: &Api, service: &str) -> Vec<Self> {
        let service = v1::WatchRequest { service_name: service.into(), ..Default::default() };
        let all = v1::WatchRequest { all_namespaces: true, omit_previous: true, ..Default::default() };
        let mut readers = Vec::new();
        for request in [service, v1::WatchRequest::default(), all] {
            readers.push(Self::open(api, request).await);
        }
        readers
    }

    /// Whether the watch has reported this port as DRAINING.
    pub fn has(&self, port: u32) -> bool {
        self.drained.borrow().contains(&port)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads a stalled watch until it reports this port as DRAINING.
pub async fn read_until_drained(stream: &mut Streaming<v1::WatchResponse>, port: u32) {
    loop {
        let message =
            tokio::time::timeout(wait::WAIT_TIMEOUT, stream.message()).await.expect("a message in time");
        let message = message.expect("the watch stays open").expect("the watch stays open");
        if drained_in(&message).contains(&port) {
            return;
        }
    }
}

/// The ports of the instances that this message reports as DRAINING.
fn drained_in(message: &v1::WatchResponse) -> Vec<u32> {
    let events = message.changes.iter().flat_map(|changes| &changes.events);
    let instances = events.filter_map(|event| event.instance.as_ref());
    instances
        .filter(|instance| instance.state() == InstanceState::Draining)
        .map(|instance| instance.port)
        .collect()
}
