//! Wakes blocked reads by topic.
//!
//! One task follows the history while any read is blocked. A change costs three lookups, however many reads
//! wait. Unlike a watch, a blocked read has no event queue: it reads the latest state when its turn comes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_state::{Revision, State};
use tokio::time::Instant;

use super::Topic;
use crate::fairness::{Pacer, Signal, WaitList};
use crate::metrics::Metrics;
use crate::raft::Consensus;
use crate::service::backend::Backend;
use crate::service::visibility::Visibility;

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
    /// A read wakes only for services that its caller may read.
    topics: HashMap<Topic, HashMap<Visibility, Group>>,
    has_task: bool,
}

#[derive(Default)]
struct Group {
    last_change: Revision,
    blocked: WaitList,
    waiters: usize,
}

pub(super) struct Waiter<'a> {
    owner: &'a Waiters,
    topic: Topic,
    visibility: &'a Visibility,
}

impl Waiters {
    pub(in crate::service) fn new(metrics: Metrics) -> Self {
        Self { table: Arc::default(), metrics }
    }

    /// The waiter sees every change that is missing from a state loaded after this call.
    pub(super) fn subscribe<'a>(
        &'a self,
        topic: &Topic,
        visibility: &'a Visibility,
        backend: &Backend,
    ) -> Waiter<'a> {
        let topic = topic.folded();
        let mut table = self.table.lock();
        if !std::mem::replace(&mut table.has_task, true) {
            let (consensus, pacer) = (backend.consensus.clone(), backend.hub.pacer().clone());
            let revision = consensus.published().state.revision();
            tokio::spawn(self.clone().follow(consensus, pacer, revision));
        }
        table.topics.entry(topic.clone()).or_default().entry(visibility.clone()).or_default().waiters += 1;
        self.metrics.blocking_queries_changed(1);
        Waiter { owner: self, topic, visibility }
    }

    async fn follow(self, consensus: Consensus, pacer: Pacer, mut revision: Revision) {
        loop {
            if let Ok(published) = consensus.wait_revision(revision + 1, Instant::now() + IDLE_CHECK).await {
                self.wake(&published.state, revision, &pacer);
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

    fn wake(&self, state: &State, after: Revision, pacer: &Pacer) {
        let mut table = self.table.lock();
        let wake = |topic: &Topic, group: &mut Group, revision| {
            group.last_change = revision;
            pacer.release(&topic.lane(), &mut group.blocked);
        };
        let Ok(history) = state.history_since(after) else {
            // A snapshot skipped the changes, so any topic may be affected.
            for (topic, groups) in &mut table.topics {
                let groups = groups.iter_mut().filter(|(visibility, _)| !visibility.is_empty());
                groups.for_each(|(_, group)| wake(topic, group, state.revision()));
            }
            return;
        };
        for (revision, event) in
            history.flat_map(|changes| changes.events.iter().map(|event| (changes.revision, event)))
        {
            for topic in Topic::affected_by(event) {
                let groups = table.topics.get_mut(&topic).into_iter().flatten();
                let groups = groups.filter(|(visibility, _)| visibility.includes(&event.instance.service));
                groups.for_each(|(_, group)| wake(&topic, group, revision));
            }
        }
    }
}

impl Waiter<'_> {
    pub(super) async fn changed_after(self, revision: Revision) {
        let signal = Arc::default();
        while self.block(&signal, revision) {
            signal.wait().await;
        }
        self.owner.metrics.blocking_query_woken();
    }

    /// Lists `signal` and returns true, unless the topic has changed after `revision`.
    fn block(&self, signal: &Arc<Signal>, revision: Revision) -> bool {
        let mut table = self.owner.table.lock();
        let group = table.topics.get_mut(&self.topic).and_then(|groups| groups.get_mut(self.visibility));
        group.filter(|group| group.last_change <= revision).map(|group| group.blocked.push(signal)).is_some()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.owner.metrics.blocking_queries_changed(-1);
        let mut table = self.owner.table.lock();
        let Some(groups) = table.topics.get_mut(&self.topic) else { return };
        let Some(group) = groups.get_mut(self.visibility) else { return };
        group.waiters -= 1;
        if group.waiters == 0 {
            groups.remove(self.visibility);
        }
        if groups.is_empty() {
            table.topics.remove(&self.topic);
        }
    }
}
