//! The credentials and time limits of a request.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

use crate::error::CredentialError;
use crate::model::limits;

/// The facts that a listener has established about a connection.
#[derive(Debug, Clone, Default)]
pub struct Connection {
    /// The client's address.
    pub remote: Option<SocketAddr>,
    /// Whether the connection uses TLS.
    pub encrypted: bool,
    /// The verified client certificate.
    pub certificate: Option<registry_tls::Identity>,
    /// Whether the certificate belongs to a node of this cluster.
    pub is_peer: bool,
}

/// The evidence from which the service authenticates a request. The default is anonymous.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The connection that carried the request.
    pub connection: Option<Arc<Connection>>,
    /// `Bearer TOKEN`, as in an HTTP `Authorization` header.
    pub authorization: Option<HeaderValue>,
}

impl Credentials {
    pub(crate) fn bearer_token(&self) -> Result<Option<&str>, CredentialError> {
        let Some(header) = &self.authorization else { return Ok(None) };
        match str::from_utf8(header.as_bytes()).ok().and_then(|header| header.split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(Some(token.trim())),
            _ => Err(CredentialError::Invalid("the authorization header must be `Bearer TOKEN`")),
        }
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.encrypted)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("connection", &self.connection).finish_non_exhaustive()
    }
}

/// The information that an adapter passes along with each request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Context {
    /// The client's credentials.
    pub credentials: Credentials,
    /// Arrival time and the deadline for reads and writes.
    pub caller: Caller,
    /// The client's own timeout. Only drains and waits for changes may outlast the deadline of `caller`.
    pub timeout: Option<Duration>,
    /// The time that the request waited for a worker, which drives load shedding (P/O1).
    pub queue_delay: Option<Duration>,
}

impl Context {
    /// The context of a request that arrives now.
    pub fn new(credentials: Credentials, timeout: Option<Duration>) -> Self {
        let caller = Caller::within(timeout.unwrap_or(Duration::MAX).min(limits::UNARY_DEADLINE));
        Self { credentials, caller, timeout, queue_delay: None }
    }

    /// Records when the transport received the request, so that its wait counts as load.
    #[must_use]
    pub fn queued_since(self, received: Instant) -> Self {
        Self { queue_delay: Some(self.caller.arrived.saturating_duration_since(received)), ..self }
    }
}

/// The arrival time and deadline of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// When the request was decoded. A TTL counts from here (P/L2).
    pub arrived: Instant,
    /// The client's deadline, capped at [`limits::UNARY_DEADLINE`] (P/O5).
    pub deadline: Instant,
}

impl Caller {
    /// A request that arrives now with this timeout.
    pub fn within(timeout: Duration) -> Self {
        let arrived = Instant::now();
        Self { arrived, deadline: arrived + timeout }
    }

    /// The time remaining until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}
