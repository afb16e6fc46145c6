//! One call from its request to its answer, over as many attempts as it takes.

mod attempts;
mod watch_connections;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::Stream;
use registry_proto::v1::discovery_service_client::DiscoveryServiceClient;
use registry_proto::v1::registry_service_client::RegistryServiceClient;
use registry_proto::v1::{self, Consistency};
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::builder::ClientBuilder;
use crate::error::Error;
use crate::keep_alive::Keeper;
use crate::metrics::{Hooks, Metrics, NoHooks, count};
use crate::options::CallOptions;
use crate::pool::{Picked, Pool};
use crate::retry::frees_serial;
use crate::rpc::{Kind, MAX_ANSWER_BYTES, Unary};
use crate::serial::{End, Serials, Ticket};
use crate::session::Session;
use crate::transport::{Channel, ConnectionOptions, Dial, Endpoint, Token};
use attempts::{Attempts, Retry};
use watch_connections::WatchConnections;

/// Endpoints that calls were pinned to whose channels are kept.
const MAX_PINNED: usize = 32;
/// What `Duration::MAX` comes to: no clock can add that.
const FOR_EVER: Duration = Duration::from_secs(365 * 86_400);

/// What all handles of a client share.
pub(crate) struct Core {
    pub(crate) pool: Pool,
    pub(crate) serials: Serials,
    pub(crate) session: Session,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) hooks: Arc<dyn Hooks>,
    pub(crate) keeper: Keeper,
    pub(crate) zone: Option<String>,
    deadline: Duration,
    attempt_timeout: Duration,
    dial: Arc<dyn Dial>,
    connection: ConnectionOptions,
    pinned: Mutex<BTreeMap<String, Channel>>,
    watch_connections: WatchConnections,
}

impl Core {
    pub(crate) fn start(mut builder: ClientBuilder) -> Result<Arc<Self>, Error> {
        if builder.seeds.is_empty() {
            return Err(Error::usage("no seed configured; specify a registry node as HOST:PORT"));
        }
        builder.resolve_transport()?;
        if let Some(id) = &builder.client_id
            && !(1..=64).contains(&id.len())
        {
            return Err(Error::usage(format!("client_id must be 1 to 64 bytes, got {}", id.len())));
        }
        let metrics = Arc::new(Metrics::default());
        let hooks = builder.hooks.clone().unwrap_or_else(|| Arc::new(NoHooks));
        Ok(Arc::new_cyclic(|core| Self {
            pool: Pool::start(&builder, metrics.clone(), hooks.clone()),
            serials: Serials::new(builder.client_id),
            session: Session::default(),
            metrics,
            hooks,
            keeper: Keeper::new(core.clone()),
            zone: builder.zone,
            deadline: builder.deadline,
            attempt_timeout: builder.attempt_timeout,
            dial: builder.dial,
            connection: builder.connection,
            pinned: Mutex::default(),
            watch_connections: WatchConnections::default(),
        }))
    }

    pub(crate) async fn connected(&self, options: &CallOptions) -> Result<(), Error> {
        let deadline = self.deadline_of(options);
        if self.pool.connected(deadline).await {
            return Ok(());
        }
        Err(Error::unreachable(self.pool.why_unreachable()))
    }

    /// When a call that begins now has to end.
    fn deadline_of(&self, options: &CallOptions) -> Instant {
        Instant::now() + options.deadline.unwrap_or(self.deadline).min(FOR_EVER)
    }

    /// Makes a call with all its repetitions.
    pub(crate) async fn call<R: Unary>(&self, options: &CallOptions, request: R) -> Result<R::Answer, Error> {
        self.call_with(options, request, &mut None).await
    }

    /// As [`call`](Self::call), for a write that has to be answered in the end. While it may have taken
    /// effect, also because this future was dropped, its ticket stays in `ticket`: called again with that,
    /// the same request is a repetition.
    pub(crate) async fn call_until_answered<R: Unary>(
        &self,
        options: &CallOptions,
        request: R,
        ticket: &mut Option<Ticket>,
    ) -> Result<R::Answer, Error> {
        let kept = Kept { serials: &self.serials, ticket };
        self.call_with(options, request, kept.ticket).await
    }

    async fn call_with<R: Unary>(
        &self,
        options: &CallOptions,
        request: R,
        ticket: &mut Option<Ticket>,
    ) -> Result<R::Answer, Error> {
        let started = Instant::now();
        let mut attempts = Attempts::new(self, options, R::KIND, request.waits());
        // Boxed: the futures of all calls together would make every caller's future large.
        let result = Box::pin(self.repeat(&mut attempts, request, ticket)).await;
        let made = attempts.made;
        count(&self.metrics.calls);
        self.metrics.retries.fetch_add(u64::from(made.saturating_sub(1)), Relaxed);
        if let Err(error) = &result {
            count(&self.metrics.calls_failed);
            if error.is_outcome_unknown() {
                count(&self.metrics.outcomes_unknown);
            }
            tracing::debug!(method = R::METHOD, %error, attempts = made, "call failed");
        }
        self.hooks.call_ended(R::METHOD, started.elapsed(), made, result.as_ref().err());
        result
    }

    async fn repeat<R: Unary>(
        &self,
        attempts: &mut Attempts<'_>,
        mut request: R,
        ticket: &mut Option<Ticket>,
    ) -> Result<R::Answer, Error> {
        attempts.uncertain = ticket.is_some();
        attempts.own_floor = self.set_freshness(attempts.options, &mut request);
        attempts.own_id = request.request_id().is_some_and(|id| id.is_none());
        loop {
            if attempts.own_id {
                if ticket.is_none() {
                    *ticket = Some(self.ticket(attempts.deadline, request.waits()).await?);
                }
                if let (Some(id), Some(ticket)) = (request.request_id(), &*ticket) {
                    *id = Some(ticket.request_id());
                }
            }
            let node = match attempts.node().await {
                Ok(node) => node,
                Err(error) => {
                    settle(ticket, attempts.uncertain, &error);
                    return Err(error);
                }
            };
            let timeout = attempts.attempt_timeout();
            let error = match attempts
                .send(&node, timeout, request.clone().send(node.connection.clone(), timeout))
                .await
            {
                Ok(answer) => {
                    let answer = answer.into_inner();
                    if attempts.learn(&node, R::header(&answer)) {
                        if let Some(ticket) = ticket.take() {
                            ticket.end(End::Consumed);
                        }
                        return Ok(answer);
                    }
                    Error::protocol("the node belongs to another cluster").at(&node.endpoint)
                }
                Err(error) => error,
            };
            match attempts.failed(&node, error).await {
                Ok(Retry::Same) => {}
                Ok(Retry::NewSession) => {
                    if let Some(ticket) = ticket.take()
                        && self.serials.restart(&ticket)
                    {
                        count(&self.metrics.sessions_restarted);
                    }
                }
                Ok(Retry::WithoutFloor) => {
                    self.session.forget();
                    if let Some(fresh) = request.freshness() {
                        (*fresh.min_revision, *fresh.min_revision_epoch) = (0, 0);
                    }
                }
                Err(error) => {
                    // Nobody knows this name: later writes need another, also if this one is not repeated.
                    if error.is(v1::ErrorReason::SessionUnknown)
                        && let Some(ticket) = &*ticket
                    {
                        self.serials.restart(ticket);
                    }
                    settle(ticket, attempts.uncertain, &error);
                    return Err(error);
                }
            }
        }
    }

    /// The serial of a new write, which `waits` at the node on purpose.
    async fn ticket(&self, deadline: Instant, waits: Duration) -> Result<Ticket, Error> {
        let ticket = match waits.is_zero() {
            true => self.serials.acquire(deadline).await,
            false => Serials::apart().await,
        };
        ticket.ok_or_else(queued_too_long)
    }

    /// Fills in how fresh a read has to be. True if the library added a revision of its own.
    fn set_freshness(&self, options: &CallOptions, request: &mut impl Unary) -> bool {
        let Some(fresh) = request.freshness() else { return false };
        if *fresh.consistency == 0
            && let Some(consistency) = options.consistency
        {
            *fresh.consistency = consistency.into();
        }
        let linearizable = [Consistency::Unspecified as i32, Consistency::Linearizable as i32];
        let stale = !linearizable.contains(fresh.consistency);
        if stale && fresh.max_staleness.is_none() {
            *fresh.max_staleness = options.max_staleness.and_then(|age| age.try_into().ok());
        }
        if *fresh.min_revision != 0 {
            return false;
        }
        let own = stale && !options.any_revision && options.endpoint.is_none();
        let floor = options.min_revision.or_else(|| self.session.position().filter(|_| own));
        if let Some(position) = floor {
            *fresh.min_revision = position.revision;
            *fresh.min_revision_epoch = position.epoch;
        }
        options.min_revision.is_none() && floor.is_some()
    }

    /// Opens a watch stream at a node that is not in `avoid`, if there is another.
    pub(crate) async fn open_watch(
        &self,
        options: &CallOptions,
        mut request: v1::WatchRequest,
        avoid: &[String],
    ) -> Result<(Streaming<v1::WatchResponse>, String), Error> {
        if request.consistency == 0
            && let Some(consistency) = options.consistency
        {
            request.consistency = consistency.into();
        }
        let mut attempts = Attempts::new(self, options, Kind::Read, Duration::ZERO);
        let open = |node: &Picked| {
            let dial = || Channel::new(self.dial.clone(), &node.endpoint, self.connection);
            let connection = self.watch_connections.to(&node.connection, dial);
            let mut client =
                DiscoveryServiceClient::new(connection).max_decoding_message_size(MAX_ANSWER_BYTES);
            let request = request.clone();
            async move { client.watch(request).await }
        };
        let opened = Box::pin(attempts.open(avoid, open)).await?;
        count(&self.metrics.watches_opened);
        self.hooks.watch_opened(&opened.1, request.resume.is_some());
        Ok(opened)
    }

    /// Opens a KeepAlive stream at a node that is not in `avoid`, if there is another. One attempt.
    pub(crate) async fn open_keep_alive(
        &self,
        options: &CallOptions,
        requests: impl Stream<Item = v1::KeepAliveRequest> + Send + 'static,
        avoid: &[String],
    ) -> Result<(Streaming<v1::KeepAliveResponse>, String), Error> {
        let mut attempts = Attempts::new(self, options, Kind::Renewal, Duration::ZERO);
        attempts.no_retry = true;
        let mut requests = Some(requests);
        let open = |node: &Picked| {
            let mut client = RegistryServiceClient::new(node.connection.clone())
                .max_decoding_message_size(MAX_ANSWER_BYTES);
            let requests = requests.take();
            async move {
                let requests = requests.ok_or_else(|| Status::internal("request stream already consumed"))?;
                client.keep_alive(requests).await
            }
        };
        let opened = Box::pin(attempts.open(avoid, open)).await?;
        count(&self.metrics.keep_alive_streams);
        Ok(opened)
    }

    pub(crate) fn token(&self) -> Option<&Token> {
        self.dial.as_tls()?.token.as_ref()
    }

    fn pinned(&self, endpoint: &str) -> Channel {
        // A plaintext client keeps the `https://` prefix, and therefore fails to connect.
        let parsed = self.dial.as_tls().and_then(|_| endpoint.parse::<Endpoint>().ok());
        let endpoint = parsed.as_ref().map_or(endpoint, |parsed| &parsed.address);
        let mut pinned = self.pinned.lock().unwrap_or_else(PoisonError::into_inner);
        if pinned.len() >= MAX_PINNED && !pinned.contains_key(endpoint) {
            pinned.clear();
        }
        pinned
            .entry(endpoint.to_owned())
            .or_insert_with(|| Channel::new(self.dial.clone(), endpoint, self.connection))
            .clone()
    }
}

/// The place of a ticket that outlives its call. A write that may have taken effect leaves it open for its
/// repetition: later writes may be at most 15 ahead of it, so they use another name.
struct Kept<'a> {
    serials: &'a Serials,
    ticket: &'a mut Option<Ticket>,
}

impl Drop for Kept<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = &*self.ticket {
            self.serials.restart(ticket);
        }
    }
}

fn queued_too_long() -> Error {
    Error::unreachable("timed out waiting for this client's earlier writes; the request was not sent".into())
}

/// Ends the serial of a write that failed. One that may have taken effect stays open as long as its ticket.
fn settle(ticket: &mut Option<Ticket>, uncertain: bool, error: &Error) {
    if !uncertain && let Some(ticket) = ticket.take() {
        ticket.end(if frees_serial(error) { End::NotConsumed } else { End::Consumed });
    }
}
