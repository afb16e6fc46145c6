//! Collects the watch events of one service from one node, with their arrival times.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use registry_proto::v1::{self, EventCause, EventKind, WatchKind};
use tokio::task::JoinHandle;

use crate::api::Api;
use crate::wait;

/// An event and its arrival time.
#[derive(Debug, Clone)]
pub struct TimedEvent {
    /// When it arrived.
    pub at: Instant,
    /// The kind of change.
    pub kind: EventKind,
    /// The cause of the change.
    pub cause: EventCause,
    /// The instance.
    pub instance: v1::Instance,
}

/// Watches one service on one node until it is dropped or the node exits.
#[derive(Debug)]
pub struct EventCollector {
    received: Arc<Mutex<Vec<TimedEvent>>>,
    task: JoinHandle<()>,
}

impl EventCollector {
    /// Starts watching, and returns once the initial snapshot is complete.
    pub async fn start(api: Api, service: &str) -> Self {
        let request = v1::WatchRequest { service_name: service.into(), ..Default::default() };
        let mut stream = api.open_watch(&request).await;
        while stream.message().await.expect("the watch starts").expect("a message").kind()
            != WatchKind::Synced
        {}
        let received = Arc::new(Mutex::new(Vec::new()));
        let sink = received.clone();
        let task = tokio::spawn(async move {
            // The stream ends when the node exits.
            while let Ok(Some(message)) = stream.message().await {
                let at = Instant::now();
                let events = message.changes.into_iter().flat_map(|revision| revision.events);
                let events = events.map(|event| TimedEvent {
                    at,
                    kind: event.kind(),
                    cause: event.cause(),
                    instance: event.instance.unwrap_or_default(),
                });
                sink.lock().extend(events);
            }
        });
        Self { received, task }
    }

    /// All events so far.
    pub fn received(&self) -> Vec<TimedEvent> {
        self.received.lock().clone()
    }

    /// The events with this cause so far.
    pub fn of(&self, cause: EventCause) -> Vec<TimedEvent> {
        self.received().into_iter().filter(|event| event.cause == cause).collect()
    }

    /// Removals so far.
    pub fn removed(&self) -> Vec<TimedEvent> {
        self.received().into_iter().filter(|event| event.kind == EventKind::Removed).collect()
    }

    /// Waits for `count` events with this cause, and returns the arrival time of the last one.
    pub async fn until(&self, cause: EventCause, count: usize, limit: Duration) -> Instant {
        wait::until(&format!("{count} events {}", cause.as_str_name()), limit, || async {
            let found = self.of(cause);
            match found.get(count.wrapping_sub(1)) {
                Some(last) => Ok(last.at),
                None => Err(format!("{} so far", found.len())),
            }
        })
        .await
    }
}

impl Drop for EventCollector {
    fn drop(&mut self) {
        self.task.abort();
    }
}
