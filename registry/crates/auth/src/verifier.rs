//! Token verification with a bounded cache.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quick_cache::sync::Cache;
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::discovery::Discovery;
use crate::keys::key_id;
use crate::refresh::Refresher;
use crate::{Config, ConfigError, ServiceAccount, Validity, VerifyError};

const MAX_TOKEN_BYTES: usize = 8192;
const MAX_CACHED_TOKENS: usize = 32_768;
/// Limits on the requests that wait for an unknown signing key.
const MAX_WAITERS: usize = 256;
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Verifies ServiceAccount tokens. All clones share the keys, the cache and the refresh task.
#[derive(Clone)]
pub struct Verifier(Arc<Shared>);

struct Shared {
    refresher: Arc<Refresher>,
    /// Keyed by hash, so that no token is retained. Only tokens with a valid signature are inserted.
    verified: Cache<blake3::Hash, Arc<ServiceAccount>>,
    waiters: Semaphore,
    task: AbortHandle,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("last_refresh", &self.last_refresh()).finish_non_exhaustive()
    }
}

impl Verifier {
    /// Loads the stored keys and starts refreshing them. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The URL or the audience is invalid, or the CA or token file cannot be read.
    pub fn start(config: Config) -> Result<Self, ConfigError> {
        if config.audience.is_empty() {
            return Err(ConfigError("the token audience must not be empty".into()));
        }
        Discovery::new(&config).map_err(ConfigError)?;
        let refresher = Arc::new(Refresher::new(config));
        Ok(Self(Arc::new(Shared {
            task: tokio::spawn(refresher.clone().run()).abort_handle(),
            refresher,
            verified: Cache::new(MAX_CACHED_TOKENS),
            waiters: Semaphore::new(MAX_WAITERS),
        })))
    }

    /// The identity of a previously verified token that [`verify`](Self::verify) would still accept.
    pub fn cached(&self, token: &str) -> Option<Arc<ServiceAccount>> {
        let account = self.0.verified.get(&digest(token).ok()?)?;
        matches!(self.validity(&account), Validity::Valid | Validity::Grace).then_some(account)
    }

    /// Verifies a token, waiting up to 2 s if its signing key is unknown. A token in its
    /// [grace period](Validity::Grace) is accepted, so callers must also check [`validity`](Self::validity).
    ///
    /// # Errors
    /// See [`VerifyError`].
    pub async fn verify(&self, token: &str) -> Result<Arc<ServiceAccount>, VerifyError> {
        let digest = digest(token)?;
        let account = match self.0.verified.get(&digest) {
            Some(account) if self.validity(&account) != Validity::Revoked => account,
            _ => {
                let account = Arc::new(self.check_signature(token).await?);
                self.0.verified.insert(digest, account.clone());
                account
            }
        };
        match self.validity(&account) {
            Validity::Valid | Validity::Grace => Ok(account),
            Validity::Revoked => Err(UNKNOWN_KEY),
            Validity::Expired => {
                // The cause may be an outage that has not been detected yet.
                if self.last_refresh().is_some_and(|refresh| refresh <= account.expires_at) {
                    self.0.refresher.request();
                }
                Err(VerifyError::Expired)
            }
        }
    }

    /// The current state of a verified token. Does not block or allocate.
    pub fn validity(&self, account: &ServiceAccount) -> Validity {
        self.0.refresher.trust.load().validity(account, SystemTime::now())
    }

    /// When the keys were last fetched, possibly before a restart.
    pub fn last_refresh(&self) -> Option<SystemTime> {
        self.0.refresher.trust.load().availability.last_refresh
    }

    async fn check_signature(&self, token: &str) -> Result<ServiceAccount, VerifyError> {
        let (id, refresher) = (key_id(token)?, &self.0.refresher);
        let check = || refresher.trust.load().keys.get(&id).map(|key| key.verify(token));
        if let Some(result) = check() {
            return result;
        }
        let _permit = self.0.waiters.try_acquire().map_err(|_| VerifyError::Unavailable)?;
        let refreshed = timeout(MAX_WAIT, refresher.look_up(&id)).await.unwrap_or(false);
        check().unwrap_or(Err(if refreshed { UNKNOWN_KEY } else { VerifyError::Unavailable }))
    }
}

const UNKNOWN_KEY: VerifyError = VerifyError::Invalid("unknown signing key");

fn digest(token: &str) -> Result<blake3::Hash, VerifyError> {
    if token.len() > MAX_TOKEN_BYTES {
        return Err(VerifyError::Invalid("longer than 8 KiB"));
    }
    Ok(blake3::hash(token.as_bytes()))
}
