//! The apply task's side of the hub: routes each revision to the feeds of the scopes that it affects.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use registry_state::RevisionEvents;
use registry_state::access::ALL_NAMESPACES;
use tokio::time::Instant;

use super::encode::Encoder;
use super::feed::Feed;
use super::scope::{Index, Watches};
use crate::fairness::{FairBudget, Lane, Pacer};
use crate::model::convert::Scope;

/// The feed of one scope, with or without previous values.
#[derive(Debug)]
pub(super) struct Channel {
    pub(super) with_previous: bool,
    pub(super) lane: Lane,
    pub(super) feed: Mutex<Feed>,
}

/// The channels that have watches. No operation visits the watches themselves.
#[derive(Debug)]
pub(super) struct Channels {
    index: Index<Channel>,
    /// The number of watches by channel ID.
    watches: BTreeMap<u64, usize>,
    budget: FairBudget,
    pacer: Pacer,
}

impl Channels {
    pub(super) fn new(budget: FairBudget, pacer: Pacer) -> Self {
        Self { index: Index::default(), watches: BTreeMap::new(), budget, pacer }
    }

    /// Returns the channel for one more watch, and the ID with which to release it.
    pub(super) fn acquire(&mut self, scope: &Scope, with_previous: bool) -> (u64, Arc<Channel>) {
        let (existing, lane) = match scope {
            Scope::All => (Some(self.index.all()), Lane::new(ALL_NAMESPACES, "")),
            Scope::Namespace(namespace) => (self.index.namespace(namespace), Lane::new(namespace, "")),
            Scope::Service { namespace, service_name } => {
                (self.index.service(namespace, service_name), Lane::new(namespace, service_name))
            }
        };
        let existing =
            existing.into_iter().flatten().find(|(_, channel)| channel.with_previous == with_previous);
        let (id, channel) = existing.map(|(id, channel)| (*id, channel.clone())).unwrap_or_else(|| {
            let feed = Mutex::new(Feed::new(self.budget.clone(), lane.namespace.clone()));
            let channel = Arc::new(Channel { with_previous, lane, feed });
            (self.index.insert(scope, channel.clone()), channel)
        });
        *self.watches.entry(id).or_default() += 1;
        (id, channel)
    }

    pub(super) fn release(&mut self, scope: &Scope, id: u64) {
        let Some(count) = self.watches.get_mut(&id) else { return };
        *count -= 1;
        if *count == 0 {
            self.watches.remove(&id);
            self.index.remove(scope, id);
        }
    }

    /// Returns the number of feeds that the revision was appended to.
    pub(super) fn publish(&self, revision: &RevisionEvents, now: Instant) -> usize {
        if self.index.is_empty() || revision.events.is_empty() {
            return 0;
        }
        let mut encoder = Encoder::new(revision, Some(now));
        let mut appended = self.append(self.index.all(), &mut encoder, 0..revision.events.len());
        if self.index.only_all() {
            return appended;
        }
        let mut namespaces: BTreeMap<&str, BTreeMap<&str, Vec<usize>>> = BTreeMap::new();
        for (position, event) in revision.events.iter().enumerate() {
            let service = &event.instance.service;
            let services = namespaces.entry(service.namespace.as_str()).or_default();
            services.entry(service.name.as_str()).or_default().push(position);
        }
        for (namespace, services) in namespaces {
            if let Some(channels) = self.index.namespace(namespace) {
                let mut positions: Vec<usize> = services.values().flatten().copied().collect();
                positions.sort_unstable();
                appended += self.append(channels, &mut encoder, positions.iter().copied());
            }
            for (service, positions) in services {
                if let Some(channels) = self.index.service(namespace, service) {
                    appended += self.append(channels, &mut encoder, positions.iter().copied());
                }
            }
        }
        appended
    }

    fn append(
        &self,
        channels: &Watches<Channel>,
        encoder: &mut Encoder<'_>,
        positions: impl Iterator<Item = usize> + Clone,
    ) -> usize {
        let mut appended = 0;
        for channel in channels.values() {
            let mut feed = channel.feed.lock();
            // A watch that joins later finds this revision in the state, which is already published (P/V4).
            if feed.has_readers() {
                feed.append(&encoder.revision(positions.clone(), channel.with_previous));
                self.pacer.release(&channel.lane, &mut feed.idle);
                appended += 1;
            }
        }
        appended
    }

    /// Sends every watch back to the history.
    pub(super) fn reset(&self) {
        for channel in self.index.iter() {
            let mut feed = channel.feed.lock();
            feed.generation += 1;
            self.pacer.release(&channel.lane, &mut feed.idle);
        }
    }
}
