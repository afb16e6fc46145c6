//! Finds, produces and retains shared encodings.

use std::any::{Any, TypeId};
use std::convert::Infallible;
use std::hash::{BuildHasher as _, Hash, Hasher, RandomState};
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};
use registry_state::Revision;
use tokio::sync::Semaphore;

use super::List;
use crate::error::Error;
use crate::fairness::{Charge, FairBudget, Pacer};
use crate::metrics::Metrics;
use crate::raft::Published;

/// A list with more instances takes over a millisecond to encode, so it gets a thread of its own.
const INLINE_INSTANCES: usize = 256;
/// The work of encoding an instance, as the bytes that take as long to send.
const INSTANCE_COST: usize = 4 << 10;
/// Threads that encode large lists. Each namespace uses one at a time, so the other serves its neighbors.
const ENCODERS: usize = 2;
/// Namespaces are hashed onto this many queues for an encoder.
const NAMESPACE_QUEUES: usize = 64;
/// The most lists whose encodings can be found again.
const ENTRIES: usize = 16_384;
/// The memory of an encoding besides its value.
const OVERHEAD_BYTES: usize = 512;

/// A value that can be shared and knows its size.
pub(crate) trait Footprint: Send + Sync + 'static {
    /// The heap memory that the value holds.
    fn footprint(&self) -> usize;
}

/// A collision-resistant digest, because a collision would send one caller's list to another.
type Key = [u8; blake3::OUT_LEN];

pub(in crate::service) struct Encodings {
    slots: Cache<Key, Arc<Slot>>,
    /// Keeps popular encodings alive while no response uses them.
    retained: Arc<Cache<Key, Arc<Encoding>, Size, RandomState>>,
    /// Counts each encoding once, for as long as it is retained or being sent.
    budget: FairBudget,
    encoders: Arc<Semaphore>,
    namespaces: [Arc<Semaphore>; NAMESPACE_QUEUES],
    hasher: RandomState,
    metrics: Metrics,
}

#[derive(Default)]
struct Slot {
    /// Also finds an encoding that is too large to retain, as long as any response uses it.
    newest: Mutex<Weak<Encoding>>,
    /// Held while encoding. Callers queue here and then find the result.
    encoding: Arc<tokio::sync::Mutex<()>>,
}

struct Encoding {
    value: Box<dyn Any + Send + Sync>,
    epoch: u64,
    /// The value is known to be correct for this revision.
    verified: AtomicU64,
    last_change: Option<Revision>,
    bytes: usize,
    _charge: Charge,
}

/// The place of one variant of one list.
pub(super) struct Entry<T> {
    key: Key,
    slot: Arc<Slot>,
    retained: Arc<Cache<Key, Arc<Encoding>, Size, RandomState>>,
    value: PhantomData<fn() -> T>,
}

/// A reference to a shared encoding.
pub(crate) struct SharedEncoding<T>(Arc<Encoding>, PhantomData<fn() -> T>);

impl<T: Footprint> SharedEncoding<T> {
    pub(crate) fn value(&self) -> &T {
        #[allow(clippy::expect_used, reason = "the type is part of the key")]
        self.0.value.downcast_ref().expect("an encoding has the type of its entry")
    }

    /// The last change of the service. For other topics and unknown services, a revision at which the value was
    /// correct.
    pub(crate) fn revision(&self) -> Revision {
        self.0.last_change.unwrap_or_else(|| self.0.verified.load(Ordering::Relaxed))
    }
}

#[derive(Clone)]
struct Size;

impl Weighter<Key, Arc<Encoding>> for Size {
    fn weight(&self, _: &Key, encoding: &Arc<Encoding>) -> u64 {
        encoding.bytes as u64
    }
}

impl Encodings {
    pub(in crate::service) fn new(budget_bytes: usize, metrics: Metrics) -> Self {
        // Idle encodings take at most half, so they never keep a namespace from encoding. With several shards,
        // each would be too small for a large list.
        let mut options = OptionsBuilder::new();
        options.shards(1).estimated_items_capacity(1_024).weight_capacity(budget_bytes as u64 / 2);
        #[allow(clippy::expect_used, reason = "all required options are set")]
        let options = options.build().expect("the options are complete");
        Self {
            slots: Cache::new(ENTRIES),
            retained: Arc::new(Cache::with_options(
                options,
                Size,
                RandomState::new(),
                DefaultLifecycle::default(),
            )),
            budget: FairBudget::new(budget_bytes),
            encoders: Arc::new(Semaphore::new(ENCODERS)),
            namespaces: std::array::from_fn(|_| Arc::new(Semaphore::new(1))),
            hasher: RandomState::new(),
            metrics,
        }
    }

    pub(super) fn entry<T: Footprint>(&self, list: &List, variant: impl Hash) -> Entry<T> {
        let mut digest = Digest(Vec::with_capacity(128));
        (TypeId::of::<T>(), list.topic.folded(), &list.visibility, &list.agent, variant).hash(&mut digest);
        let key = blake3::hash(&digest.0).into();
        let Ok(slot) = self.slots.get_or_insert_with(&key, || Ok::<_, Infallible>(Arc::default()));
        Entry { key, slot, retained: self.retained.clone(), value: PhantomData }
    }

    /// Waits for an encoding in flight, or else encodes the `latest` state. Callers that queue meanwhile therefore
    /// skip the revisions in between.
    pub(super) async fn encode<T: Footprint>(
        &self,
        entry: Entry<T>,
        list: &List,
        pacer: &Pacer,
        latest: impl FnOnce() -> Arc<Published>,
        encode: impl FnOnce(&List) -> T + Send + 'static,
    ) -> Result<SharedEncoding<T>, Error> {
        let exclusive = entry.slot.encoding.clone().lock_owned().await;
        if let Some(shared) = entry.current(list) {
            return Ok(shared);
        }
        let (lane, size) = (list.lane(), list.size());
        self.retained.remove(&entry.key);
        let mut permits = None;
        if size > INLINE_INSTANCES {
            let queue = &self.namespaces[self.hasher.hash_one(&lane.namespace) as usize % NAMESPACE_QUEUES];
            let own = queue.clone().acquire_owned().await;
            self.budget.wait_for_headroom(&lane.namespace).await;
            permits = Some((own, self.encoders.clone().acquire_owned().await));
        } else {
            pacer.turn(&lane, size * INSTANCE_COST).await;
            self.budget.wait_for_headroom(&lane.namespace).await;
        }
        self.metrics.list_encoded();
        let (list, budget, is_inline) =
            (List { published: latest(), ..list.clone() }, self.budget.clone(), permits.is_none());
        // The result is stored even if this caller disconnects.
        let run = move || {
            let _held = (exclusive, permits);
            entry.store(&list, encode(&list), &budget)
        };
        if is_inline {
            return Ok(run());
        }
        tokio::task::spawn_blocking(run).await.map_err(|error| Error::Internal(error.to_string()))
    }

    #[cfg(test)]
    pub(super) fn used(&self) -> usize {
        self.budget.used()
    }
}

impl<T: Footprint> Entry<T> {
    /// The newest encoding, unless `list` has a change that it lacks.
    pub(super) fn current(&self, list: &List) -> Option<SharedEncoding<T>> {
        let (encoding, state) = (self.slot.newest.lock().upgrade()?, &list.published.state);
        let verified = encoding.verified.load(Ordering::Relaxed);
        // Beyond the history, a removed service leaves no trace.
        let is_outdated = verified < state.revision()
            && (verified < state.history_floor()
                || list.topic.has_visible_change(state, verified, &list.visibility));
        if is_outdated || encoding.epoch != state.epoch() {
            return None;
        }
        encoding.verified.fetch_max(state.revision(), Ordering::Relaxed);
        // Counts as a use for eviction.
        self.retained.get(&self.key);
        Some(SharedEncoding(encoding, PhantomData))
    }

    fn store(&self, list: &List, value: T, budget: &FairBudget) -> SharedEncoding<T> {
        let (state, bytes) = (&list.published.state, OVERHEAD_BYTES + value.footprint());
        let encoding = Arc::new(Encoding {
            value: Box::new(value),
            epoch: state.epoch(),
            verified: state.revision().into(),
            last_change: list.last_change(),
            bytes,
            _charge: budget.charge(&list.lane().namespace, bytes),
        });
        *self.slot.newest.lock() = Arc::downgrade(&encoding);
        self.retained.insert(self.key, encoding.clone());
        SharedEncoding(encoding, PhantomData)
    }
}

/// Collects the input of a [`Key`]. The standard `Hash` implementations write no value as a prefix of another.
struct Digest(Vec<u8>);

impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        0
    }
}
