//! A global watcher on each node's own host, which sees everything that the node applies regardless of
//! network faults. Together the witnesses cover every revision for the timeline. Clients alone could not,
//! because all of them may be disconnected for longer than changes are retained.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::v1;
use registry_tests::api::{Api, duration};
use registry_tests::check::{OpenWatch, Recorder};
use registry_tests::load::watchers::advance_position;
use tokio::time::sleep;

use crate::hosts::CLIENT_PORT;
use crate::network::SimulatedDial;

/// The pause between two streams. It avoids a busy loop while the node starts.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// The witness of one node. It keeps its position across the node's restarts.
#[derive(Debug, Clone)]
pub struct Witness {
    node: String,
    recorder: Recorder,
    request: Arc<Mutex<v1::WatchRequest>>,
}

impl Witness {
    /// Creates a witness without a position.
    pub fn new(node: &str, recorder: &Recorder) -> Self {
        let bookmark_interval = Some(duration(Duration::from_secs(1)));
        let request = v1::WatchRequest { all_namespaces: true, bookmark_interval, ..Default::default() };
        Self { node: node.to_owned(), recorder: recorder.clone(), request: Arc::new(Mutex::new(request)) }
    }

    /// Watches from the node's host until that stops.
    pub async fn run(self) -> Infallible {
        let api = Api::over(Arc::new(SimulatedDial), &format!("{}:{CLIENT_PORT}", self.node));
        loop {
            let request = self.request.lock().clone();
            let watch =
                self.recorder.open_watch(&format!("witness of {}", self.node), &self.node, request.clone());
            let guard = CloseOnDrop { recorder: &self.recorder, watch };
            if let Ok(mut stream) = api.watch(request).await {
                while let Ok(Some(message)) = stream.message().await {
                    self.recorder.received(guard.watch, message.clone());
                    advance_position(&mut self.request.lock(), &message);
                }
            }
            drop(guard);
            sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Records the end of a stream on drop, which also happens when the host crashes.
struct CloseOnDrop<'a> {
    recorder: &'a Recorder,
    watch: OpenWatch,
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.recorder.closed(self.watch);
    }
}
