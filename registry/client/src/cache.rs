//! A view of a service, kept up to date by a watch.

mod view;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use registry_proto::v1::{Consistency, Position, RevisionChanges, WatchRequest};
use tokio::sync::{broadcast, watch};
use tokio::task::AbortHandle;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::error::Error;
use crate::watch::{MAX_AGE, Watch, WatchEvent};

pub use view::View;

/// How far a subscriber can lag before it receives a reset instead of the missed events.
const EVENT_BUFFER_SIZE: usize = 1024;

/// Options for a [`ServiceCache`].
#[derive(Debug, Clone)]
pub struct CacheOptions {
    service_name: String,
    namespace: String,
    max_age: Duration,
    bookmark_interval: Duration,
}

impl CacheOptions {
    /// Selects a service in the `default` namespace.
    pub fn new(service_name: impl Into<String>) -> Self {
        Self {
            service_name: service_name.into(),
            namespace: String::new(),
            max_age: MAX_AGE,
            bookmark_interval: Duration::from_secs(5),
        }
    }

    /// Sets the namespace.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = namespace.into();
        self
    }

    /// Sets the staleness at which the cache switches to another node. Default: 10 s.
    pub fn max_age(mut self, age: Duration) -> Self {
        self.max_age = age;
        self
    }

    /// Sets the interval between bookmarks, 1 s to 5 min. Default: 5 s. Each bookmark refreshes the cache's
    /// [`age`](ServiceCache::age).
    pub fn bookmark_interval(mut self, interval: Duration) -> Self {
        self.bookmark_interval = interval;
        self
    }
}

/// A change to a [`ServiceCache`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum CacheEvent {
    /// The whole view was replaced: initially, after compaction or an epoch change, or because this
    /// subscriber fell more than 1,024 revisions behind.
    Reset(Arc<View>),
    /// All changes in one revision. Each revision is delivered once.
    Changes {
        /// The changes.
        changes: Arc<RevisionChanges>,
        /// The view after them.
        view: Arc<View>,
    },
}

/// The freshness of the view and the state of its watch.
#[derive(Debug, Clone)]
struct Health {
    /// When the node last reported the age of its data, and the reported age.
    reported_age: Option<(Instant, Option<Duration>)>,
    connected: bool,
    /// The permanent error that stopped the watch.
    fatal_error: Option<Error>,
}

// Uses `std` locks, because those of `parking_lot` could change the auto traits of the public `ServiceCache`.
struct Shared {
    view: ArcSwap<View>,
    /// Incremented for each new view and when the watch fails permanently.
    version: watch::Sender<u64>,
    health: Mutex<Health>,
    events: broadcast::Sender<CacheEvent>,
    zone: Option<String>,
    /// Makes storing a view and sending its event atomic for new subscribers.
    publish_lock: Mutex<()>,
}

impl Shared {
    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish_lock(&self) -> MutexGuard<'_, ()> {
        self.publish_lock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a new view and sends its event. `event` returns `None` if the instances are unchanged.
    fn publish(&self, view: View, event: impl FnOnce(Arc<View>) -> Option<CacheEvent>) {
        let view = Arc::new(view);
        let _guard = self.publish_lock();
        self.view.store(view.clone());
        if let Some(event) = event(view) {
            // Fails only if there are no subscribers.
            let _ = self.events.send(event);
        }
        self.version.send_modify(|version| *version += 1);
    }
}

struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// An in-memory view of one service, updated by a watch. Clones are cheap; dropping the last stops the watch.
///
/// While the registry is unavailable, the cache serves its last view and its [`age`](Self::age) grows.
#[derive(Clone)]
pub struct ServiceCache {
    shared: Arc<Shared>,
    _task: Arc<AbortOnDrop>,
}

impl fmt::Debug for ServiceCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let view = self.view();
        f.debug_struct("ServiceCache")
            .field("instances", &view.len())
            .field("position", &view.position())
            .field("connected", &self.is_connected())
            .finish()
    }
}

impl ServiceCache {
    pub(crate) fn start(client: Client, options: CacheOptions) -> Self {
        let shared = Arc::new(Shared {
            view: ArcSwap::default(),
            version: watch::channel(0).0,
            health: Mutex::new(Health { reported_age: None, connected: false, fatal_error: None }),
            events: broadcast::channel(EVENT_BUFFER_SIZE).0,
            zone: client.core.zone.clone(),
            publish_lock: Mutex::default(),
        });
        let request = WatchRequest {
            service_name: options.service_name,
            namespace: options.namespace,
            // Without a leader, a stale view of known age is better than none.
            consistency: Consistency::LinearizableOrStale.into(),
            bookmark_interval: options.bookmark_interval.try_into().ok(),
            ..Default::default()
        };
        let watch = Watch::new(client, request, options.max_age);
        let task = tokio::spawn(run_watch(watch, shared.clone())).abort_handle();
        Self { shared, _task: Arc::new(AbortOnDrop(task)) }
    }

    /// The current view. Before the first snapshot, it is empty and has no position.
    pub fn view(&self) -> Arc<View> {
        self.shared.view.load_full()
    }

    /// An upper bound on the age of the view. `None` before the first snapshot, or if the node reports none.
    pub fn age(&self) -> Option<Duration> {
        let (reported_at, age) = self.shared.health().reported_age?;
        Some(reported_at.elapsed() + age?)
    }

    /// Whether the first snapshot has arrived.
    pub fn is_synced(&self) -> bool {
        self.view().position().is_some()
    }

    /// Whether a watch stream is open.
    pub fn is_connected(&self) -> bool {
        self.shared.health().connected
    }

    /// The permanent error that stopped the watch, if any.
    pub fn error(&self) -> Option<Error> {
        self.shared.health().fatal_error.clone()
    }

    /// Waits for the first snapshot, without a timeout.
    ///
    /// # Errors
    /// The watch failed permanently.
    pub async fn synced(&self) -> Result<Arc<View>, Error> {
        self.wait_until(|view| view.position().is_some()).await
    }

    /// Waits for the next view. To observe every change, use [`events`](Self::events).
    ///
    /// # Errors
    /// The watch failed permanently.
    pub async fn changed(&self) -> Result<Arc<View>, Error> {
        let current = self.view();
        self.wait_until(move |view| !view.has_same_instances(&current)).await
    }

    /// Waits until the view reaches `position`, for example to read your own write.
    ///
    /// A write to this service arrives immediately. Other positions are reached with the next bookmark.
    ///
    /// # Errors
    /// `limit` elapsed, or the watch failed permanently.
    pub async fn at_least(&self, position: Position, limit: Duration) -> Result<Arc<View>, Error> {
        let reached = |view: &View| {
            view.position().is_some_and(|at| at.epoch == position.epoch && at.revision >= position.revision)
        };
        timeout(limit, self.wait_until(reached)).await.unwrap_or_else(|_| Err(Error::timed_out(limit)))
    }

    async fn wait_until(&self, reached: impl Fn(&View) -> bool) -> Result<Arc<View>, Error> {
        let mut version = self.shared.version.subscribe();
        loop {
            version.borrow_and_update();
            let view = self.view();
            if reached(&view) {
                return Ok(view);
            }
            if let Some(error) = self.error() {
                return Err(error);
            }
            if version.changed().await.is_err() {
                return Err(Error::usage("the cache has stopped"));
            }
        }
    }

    /// Subscribes to changes, starting with a [`CacheEvent::Reset`] of the current or first view.
    pub fn events(&self) -> CacheEvents {
        let _guard = self.shared.publish_lock();
        let receiver = self.shared.events.subscribe();
        let view = self.view();
        let first = view.position().is_some().then_some(CacheEvent::Reset(view));
        CacheEvents { cache: self.clone(), receiver, first }
    }

    /// Picks an instance for a request, preferring the client's zone; see [`View::pick`].
    pub fn pick(&self) -> Option<Arc<registry_proto::v1::Instance>> {
        self.view().pick(self.shared.zone.as_deref())
    }
}

/// A subscription to cache changes. Created by [`ServiceCache::events`].
#[derive(Debug)]
pub struct CacheEvents {
    cache: ServiceCache,
    receiver: broadcast::Receiver<CacheEvent>,
    first: Option<CacheEvent>,
}

impl CacheEvents {
    /// Returns the next event, or `None` once the watch has stopped. Cancel-safe.
    pub async fn next(&mut self) -> Option<CacheEvent> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        let mut version = self.cache.shared.version.subscribe();
        loop {
            version.borrow_and_update();
            match self.receiver.try_recv() {
                Ok(event) => return Some(event),
                Err(broadcast::error::TryRecvError::Lagged(_)) => {
                    // The missed events are gone, so restart from the current view.
                    let events = self.cache.events();
                    self.receiver = events.receiver;
                    if events.first.is_some() {
                        return events.first;
                    }
                }
                Err(broadcast::error::TryRecvError::Closed) => return None,
                Err(broadcast::error::TryRecvError::Empty) => {
                    if self.cache.error().is_some() {
                        return None;
                    }
                    version.changed().await.ok()?;
                }
            }
        }
    }
}

async fn run_watch(mut watch: Watch, shared: Arc<Shared>) {
    loop {
        match watch.next().await {
            Ok(event) => {
                apply(&shared, event);
                // After a pause, one message can hold thousands of revisions. Yield, or a subscriber on this
                // thread would overflow its buffer before it gets to run.
                consume_budget().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cache watch failed permanently");
                let mut health = shared.health();
                health.connected = false;
                health.fatal_error = Some(error);
                drop(health);
                shared.version.send_modify(|version| *version += 1);
                return;
            }
        }
    }
}

fn apply(shared: &Shared, event: WatchEvent) {
    match event {
        WatchEvent::Connected { .. } => shared.health().connected = true,
        WatchEvent::Disconnected { .. } => shared.health().connected = false,
        WatchEvent::Snapshot { instances, position, staleness } => {
            shared.health().reported_age = Some((Instant::now(), staleness));
            shared.publish(View::new(instances, position), |view| Some(CacheEvent::Reset(view)));
        }
        WatchEvent::Changes { changes, position } => {
            let view = shared.view.load().with_events(&changes.events, position);
            shared.publish(view, |view| Some(CacheEvent::Changes { changes: Arc::new(changes), view }));
        }
        WatchEvent::Bookmark { position, staleness } => {
            shared.health().reported_age = Some((Instant::now(), staleness));
            shared.publish(shared.view.load().with_position(position), |_| None);
        }
        WatchEvent::Resumed { position, staleness } => {
            shared.health().reported_age = Some((Instant::now(), staleness));
            shared.publish(shared.view.load().with_position(position), |_| None);
        }
        // A snapshot follows. Until then, the old view is served.
        WatchEvent::Compacted { .. } | WatchEvent::EpochChanged => {}
    }
}
