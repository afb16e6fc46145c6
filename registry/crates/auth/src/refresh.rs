//! The task that keeps the signing keys current and stores them for the next start.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::Config;
use crate::discovery::Discovery;
use crate::keys::{KeySet, Published};
use crate::trust::{Availability, Trust};

/// Detects an outage before it expires a token: the kubelet refreshes tokens at least two minutes early.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the API server load that tokens with unknown key IDs can cause.
pub(crate) const MIN_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Refresher {
    config: Config,
    pub(crate) trust: ArcSwap<Trust>,
    requested: Notify,
    last: watch::Sender<Option<Attempt>>,
}

#[derive(Clone, Copy)]
struct Attempt {
    started: Instant,
    succeeded: bool,
}

/// The content of the cache file.
#[derive(Serialize, Deserialize)]
struct Stored {
    discovery_url: String,
    published: Published,
    availability: Availability,
}

impl Refresher {
    pub(crate) fn new(config: Config) -> Self {
        let trust = ArcSwap::from_pointee(load(&config).unwrap_or_default());
        Self { config, trust, requested: Notify::new(), last: watch::channel(None).0 }
    }

    /// Schedules a refresh as early as the rate limit allows.
    pub(crate) fn request(&self) {
        self.requested.notify_one();
    }

    /// Waits until a key is known, or a refresh that started after this call has finished. Returns whether
    /// the last refresh succeeded.
    pub(crate) async fn look_up(&self, key_id: &str) -> bool {
        let now = Instant::now();
        self.request();
        let is_done = |last: &Option<Attempt>| {
            last.is_some_and(|last| last.started >= now) || self.trust.load().keys.get(key_id).is_some()
        };
        self.last
            .subscribe()
            .wait_for(is_done)
            .await
            .is_ok_and(|last| last.is_some_and(|last| last.succeeded))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let started = Instant::now();
            let result = self.refresh().await;
            if result.is_err() {
                let mut trust = Trust::clone(&self.trust.load());
                trust.availability.failed(SystemTime::now());
                self.trust.store(Arc::new(trust));
            }
            let succeeded = result.is_ok();
            let previous = self.last.send_replace(Some(Attempt { started, succeeded }));
            if previous.is_none_or(|previous| previous.succeeded != succeeded) {
                match &result {
                    Ok(_) => tracing::info!("fetched the ServiceAccount signing keys"),
                    Err(error) => {
                        tracing::warn!(error, "cannot fetch the ServiceAccount signing keys; retrying")
                    }
                }
            }
            if let (Ok(stored), Some(path)) = (result, self.config.cache_file.clone())
                && let Ok(Err(error)) = spawn_blocking(move || store(&path, &stored)).await
            {
                tracing::warn!(%error, "cannot store the ServiceAccount signing keys");
            }
            sleep(MIN_INTERVAL).await;
            let interval = if succeeded { INTERVAL } else { RETRY_INTERVAL };
            let _ = timeout(interval - MIN_INTERVAL, self.requested.notified()).await;
        }
    }

    async fn refresh(&self) -> Result<Stored, String> {
        let config = self.config.clone();
        let discovery =
            spawn_blocking(move || Discovery::new(&config)).await.map_err(|error| error.to_string())?;
        let published = discovery?.fetch().await?;
        let keys = Arc::new(KeySet::new(&published, &self.config.audience)?);
        let mut availability = self.trust.load().availability;
        availability.succeeded(SystemTime::now());
        self.trust.store(Arc::new(Trust { keys, availability }));
        Ok(Stored { discovery_url: self.config.discovery_url.clone(), published, availability })
    }
}

/// Ignores a cache file that is missing, damaged or from another issuer.
fn load(config: &Config) -> Option<Trust> {
    let stored: Stored = serde_json::from_slice(&fs::read(config.cache_file.as_ref()?).ok()?).ok()?;
    let matches = stored.discovery_url == config.discovery_url
        && config.issuer.as_ref().is_none_or(|issuer| *issuer == stored.published.issuer);
    let keys = Arc::new(KeySet::new(&stored.published, &config.audience).ok()?);
    matches.then_some(Trust { keys, availability: stored.availability })
}

fn store(path: &Path, stored: &Stored) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(stored)?)?;
    file.sync_data()?;
    fs::rename(temporary, path)
}
