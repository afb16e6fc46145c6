//! Wakes blocked reads by topic.
//!
//! One task follows the history while any read is blocked. A change costs three lookups, however many reads
//! wait for other topics. Unlike a watch, a blocked read has no event queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_state::{Revision, State};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Topic;
use crate::metrics::Metrics;
use crate::raft::Consensus;

/// The longest time for which the task outlives the last waiter.
const IDLE_CHECK: Duration = Duration::from_secs(1);

/// The blocked reads of a node. Clones share them.
#[derive(Clone)]
pub(in crate::service) struct Waiters {
    table: Arc<Mutex<Table>>,
    metrics: Metrics,
}

#[derive(Default)]
struct Table {
    topics: HashMap<Topic, Channel>,
    has_task: bool,
}

#[derive(Default)]
struct Channel {
    last_change: watch::Sender<Revision>,
    waiters: usize,
}

pub(super) struct Waiter<'a> {
    owner: &'a Waiters,
    topic: Topic,
    last_change: watch::Receiver<Revision>,
}

impl Waiters {
    pub(in crate::service) fn new(metrics: Metrics) -> Self {
        Self { table: Arc::default(), metrics }
    }

    /// The waiter sees every change that is missing from a state loaded after this call.
    pub(super) fn subscribe(&self, topic: &Topic, consensus: &Consensus) -> Waiter<'_> {
        let topic = topic.folded();
        let mut table = self.table.lock();
        if !std::mem::replace(&mut table.has_task, true) {
            tokio::spawn(self.clone().follow(consensus.clone(), consensus.published().state.revision()));
        }
        let channel = table.topics.entry(topic.clone()).or_default();
        channel.waiters += 1;
        self.metrics.blocking_queries_changed(1);
        Waiter { owner: self, topic, last_change: channel.last_change.subscribe() }
    }

    async fn follow(self, consensus: Consensus, mut revision: Revision) {
        loop {
            if let Ok(published) = consensus.wait_revision(revision + 1, Instant::now() + IDLE_CHECK).await {
                self.wake(&published.state, revision);
                revision = published.state.revision();
            }
            // Under constant writes, the wait above is always ready.
            tokio::task::yield_now().await;
            let mut table = self.table.lock();
            if table.topics.is_empty() {
                table.has_task = false;
                return;
            }
        }
    }

    fn wake(&self, state: &State, after: Revision) {
        let table = self.table.lock();
        let Ok(history) = state.history_since(after) else {
            // A snapshot skipped the changes, so any topic may be affected.
            for channel in table.topics.values() {
                channel.last_change.send_replace(state.revision());
            }
            return;
        };
        for changes in history {
            let topics = changes.events.iter().flat_map(Topic::affected_by);
            for channel in topics.filter_map(|topic| table.topics.get(&topic)) {
                channel.last_change.send_replace(changes.revision);
            }
        }
    }
}

impl Waiter<'_> {
    pub(super) async fn changed_after(mut self, revision: Revision) {
        // The sender lives as long as its topic has waiters.
        let _ = self.last_change.wait_for(|last| *last > revision).await;
        self.owner.metrics.blocking_query_woken();
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.owner.metrics.blocking_queries_changed(-1);
        let mut table = self.owner.table.lock();
        let Some(channel) = table.topics.get_mut(&self.topic) else { return };
        channel.waiters -= 1;
        if channel.waiters == 0 {
            table.topics.remove(&self.topic);
        }
    }
}
