//! Address hints learned from incoming requests (P/N2).
//!
//! A restarted pod keeps its name but gets a new IP, and a caching DNS server returns the old one for up to
//! 30 s. The source address of the pod's requests is therefore dialed in addition to its name. A wrong hint
//! is harmless: every request names its cluster and target, and any other node rejects it.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use registry_client::transport::{ByteStream, Dial};
use tokio::time::{Instant, timeout};

use crate::config::endpoint;

#[cfg(test)]
#[path = "hints_test.rs"]
mod tests;

/// Delay before the second address is dialed in parallel. Connecting normally takes a few milliseconds, and
/// times out after 500 ms.
const HEAD_START: Duration = Duration::from_millis(100);
/// Minimum interval between reconnects after reaching the wrong node.
const REDIAL_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of members with a hint.
const MAX_HINTS: usize = 64;

/// Address hints by Raft ID, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct Hints {
    table: Arc<Mutex<BTreeMap<u64, IpAddr>>>,
    /// New endpoints that members announced in Hello, pending verification.
    announced: Arc<Mutex<BTreeMap<u64, String>>>,
}

impl Hints {
    /// Records the source address of a member's request.
    pub fn heard(&self, raft_id: u64, from: IpAddr) {
        let mut table = self.table.lock();
        let from = from.to_canonical();
        if table.contains_key(&raft_id) || table.len() < MAX_HINTS {
            let known = table.insert(raft_id, from);
            if known != Some(from) {
                tracing::debug!(node = raft_id, %from, "source address of member changed");
            }
        }
    }

    /// Records a new endpoint of a current member.
    pub(crate) fn announce(&self, raft_id: u64, endpoint: &str) {
        self.announced.lock().insert(raft_id, endpoint.to_owned());
    }

    /// Removes and returns the announced endpoints.
    pub(crate) fn take_announced(&self) -> Vec<String> {
        let mut announced = self.announced.lock();
        std::mem::take(&mut *announced).into_values().collect()
    }

    /// Forgets all but these members.
    pub fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.table.lock().retain(|raft_id, _| keep(*raft_id));
    }

    fn get(&self, raft_id: u64) -> Option<IpAddr> {
        self.table.lock().get(&raft_id).copied()
    }
}

/// Whether a channel dials the name or the hint first. Shared by all clones.
#[derive(Debug, Clone, Default)]
pub(super) struct DialOrder {
    state: Arc<Mutex<OrderState>>,
}

#[derive(Debug, Default)]
struct OrderState {
    hint_first: bool,
    last: Option<Instant>,
}

impl DialOrder {
    /// Swaps the order, at most once a second. Returns true if it did and the caller should reconnect.
    pub(super) fn swap(&self) -> bool {
        let mut state = self.state.lock();
        if state.last.is_some_and(|at| at.elapsed() < REDIAL_AFTER) {
            return false;
        }
        state.last = Some(Instant::now());
        state.hint_first = !state.hint_first;
        true
    }

    fn is_hint_first(&self) -> bool {
        self.state.lock().hint_first
    }
}

/// Dials one member by its name and by its hint.
#[derive(Debug)]
pub(super) struct HintedDial {
    pub(super) inner: Arc<dyn Dial>,
    pub(super) hints: Hints,
    pub(super) order: DialOrder,
    pub(super) raft_id: u64,
}

impl Dial for HintedDial {
    fn dial(&self, by_name: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let hint = self.hints.get(self.raft_id).and_then(|address| hinted(by_name, address));
        let Some(hint) = hint else { return self.inner.dial(by_name) };
        let (one, other) =
            if self.order.is_hint_first() { (hint.as_str(), by_name) } else { (by_name, hint.as_str()) };
        Box::pin(race(self.inner.dial(one), self.inner.clone(), other.to_owned()))
    }
}

/// Replaces the DNS name in an endpoint with `address`; `None` for an IP literal, which cannot be stale.
fn hinted(by_name: &str, address: IpAddr) -> Option<String> {
    let (host, port) = by_name.rsplit_once(':')?;
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let port = port.parse().ok().filter(|_| !is_address)?;
    Some(endpoint(&address.to_string(), port))
}

/// Returns the first connection established. The second dial starts when the first fails, or after
/// [`HEAD_START`].
async fn race(
    mut one: BoxFuture<'static, io::Result<Box<dyn ByteStream>>>,
    dial: Arc<dyn Dial>,
    other: String,
) -> io::Result<Box<dyn ByteStream>> {
    let early = timeout(HEAD_START, &mut one).await;
    if let Ok(Ok(stream)) = early {
        return Ok(stream);
    }
    let mut other = dial.dial(&other);
    if let Ok(Err(failed)) = early {
        // Report both failures.
        return other.await.map_err(|error| io::Error::new(failed.kind(), format!("{failed}; {error}")));
    }
    tokio::select! {
        first = &mut one => match first {
            Ok(stream) => Ok(stream),
            Err(_) => other.await,
        },
        second = &mut other => match second {
            Ok(stream) => Ok(stream),
            Err(_) => one.await,
        },
    }
}
