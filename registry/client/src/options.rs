//! Per-call options: consistency, timeouts and routing.

use std::time::Duration;

use registry_proto::v1::{Consistency, Position};

use crate::transport::parse_endpoint;

/// Options for the calls of one [`Client`](crate::Client) handle; see [`Client::with`](crate::Client::with).
///
/// Consistency, staleness and revision options apply only to reads. Fields set in a request take precedence.
#[derive(Debug, Clone, Default)]
pub struct CallOptions {
    pub(crate) deadline: Option<Duration>,
    pub(crate) attempt_timeout: Option<Duration>,
    pub(crate) endpoint: Option<String>,
    pub(crate) consistency: Option<Consistency>,
    pub(crate) max_staleness: Option<Duration>,
    pub(crate) min_revision: Option<Position>,
    pub(crate) any_revision: bool,
    pub(crate) no_retry: bool,
}

impl CallOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the timeout of a call, including retries. Defaults to the client's (10 s). A drain's own timeout
    /// is added to it.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = Some(deadline);
        self
    }

    /// Sets the timeout of one attempt. Defaults to the client's (3 s), which exceeds the 2 s that a node may
    /// wait for a revision or a quorum.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = Some(timeout);
        self
    }

    /// Sends calls only to this node (`HOST:PORT`), regardless of its health. The client's TLS settings apply.
    pub fn at(mut self, endpoint: impl Into<String>) -> Self {
        let endpoint = endpoint.into();
        // An invalid endpoint is reported when a call tries to connect to it.
        self.endpoint = Some(parse_endpoint(&endpoint).unwrap_or(endpoint));
        self
    }

    /// Sets the consistency mode of reads. Default: linearizable.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = Some(consistency);
        self
    }

    /// Reads a node's local state, which needs no leader. The response header reports the staleness.
    pub fn stale(self) -> Self {
        self.consistency(Consistency::Stale)
    }

    /// Sets the maximum age of the data for stale reads.
    pub fn max_staleness(mut self, age: Duration) -> Self {
        self.max_staleness = Some(age);
        self
    }

    /// Requires reads to reflect at least this position, taken from an earlier response.
    pub fn min_revision(mut self, position: Position) -> Self {
        self.min_revision = Some(position);
        self
    }

    /// Disables monotonic reads.
    ///
    /// By default, a stale read requires at least the highest revision that this client has seen, so a
    /// lagging node waits or is skipped. Calls pinned with [`at`](Self::at) never have this requirement.
    pub fn any_revision(mut self) -> Self {
        self.any_revision = true;
        self
    }

    /// Disables retries.
    pub fn no_retry(mut self) -> Self {
        self.no_retry = true;
        self
    }
}
