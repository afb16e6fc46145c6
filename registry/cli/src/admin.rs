//! Administrative calls to the leader's peer port.
//!
//! [`Admin`] finds the leader and calls it. [`error`] converts its errors, and [`members`] and [`settings`]
//! parse arguments and describe responses without I/O.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use registry_client::transport::{Channel, TransportError};
use registry_proto::internal::access_admin_service_client::AccessAdminServiceClient;
use registry_proto::internal::admin_service_client::AdminServiceClient;
use registry_proto::internal::{self as api, PeerErrorReason};
use registry_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Request, Response, Status};

use crate::args::Global;
use crate::args::admin::Access;
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{NodeScope, Transport};

pub(crate) mod error;
mod fallback;
pub(crate) mod members;
pub(crate) mod settings;
mod token;

/// The generated AdminService client for one node.
pub(crate) type Client = AdminServiceClient<Channel>;

/// Delay before trying another node while there is no leader. An election takes a few of these.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether a call changes anything, which determines what a lost response means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The call changes nothing.
    Reads,
    /// Without a response, the outcome of the call is unknown.
    Changes,
}

/// A client that sends administrative calls to the leader.
#[derive(Debug)]
pub(crate) struct Admin {
    token: Option<MetadataValue<Ascii>>,
    global: Global,
    transport: Transport,
    /// The client port, connected on first use if `--peer-endpoints` is set.
    public: Option<registry_client::Client>,
    /// The peer endpoints. The first is tried next.
    nodes: VecDeque<String>,
    route: Route,
    /// Kept open, because `kubectl port-forward` can exit when one of its connections is reset.
    channels: HashMap<String, Channel>,
    /// The cluster of the last follower that responded on a peer port.
    cluster_id: Option<String>,
}

/// How the peer ports are reached.
#[derive(Debug)]
enum Route {
    /// At the advertised endpoints, following redirects and waiting for elections.
    Advertised,
    /// Only at `--peer-endpoints`, each of which is tried once.
    Fixed,
    /// No advertised endpoint accepts connections, as behind a port-forward of the client port.
    Unreachable(Box<Status>),
}

impl Admin {
    /// Loads the token and finds the peer ports, which any node reports on its client port.
    pub(crate) async fn open(access: &Access, global: &Global, screen: &Screen) -> Result<Self, Error> {
        let token = token::load(access, global).await?;
        let mut admin = Self {
            transport: Transport::for_admin(global, access, token.as_ref().and_then(token::secret)).await?,
            token,
            global: global.clone(),
            public: None,
            nodes: access.peer_endpoints.iter().map(|endpoint| endpoint.address.clone()).collect(),
            route: Route::Fixed,
            channels: HashMap::new(),
            cluster_id: None,
        };
        if !admin.nodes.is_empty() {
            return Ok(admin);
        }
        admin.public = Some(admin.transport.connected(global, NodeScope::Endpoints, screen).await?);
        let _progress = screen.progress("looking for the leader");
        admin.nodes = peer_endpoints(&admin.public_status().await?);
        if admin.nodes.is_empty() {
            return Err(Error::new(
                Exit::Unavailable,
                "find the leader",
                "the node reported no peer endpoints",
                "wait for the cluster to bootstrap, or select another node with --endpoints",
            ));
        }
        admin.route = if global.kubernetes.is_some() { Route::Advertised } else { admin.probe().await };
        Ok(admin)
    }

    /// Dials all peer ports concurrently. One node has just responded on its client port, so if they all fail,
    /// the cause is the network and retrying will not help.
    async fn probe(&mut self) -> Route {
        let mut dials = JoinSet::new();
        for endpoint in self.nodes.clone() {
            let channel = self.channel(&endpoint);
            dials.spawn(async move { channel.connection().await });
        }
        let mut route = Route::Advertised;
        while let Some(Ok(result)) = dials.join_next().await {
            match result {
                Ok(_) => return Route::Advertised,
                Err(status) => route = Route::Unreachable(Box::new(status)),
            }
        }
        route
    }

    fn channel(&mut self, endpoint: &str) -> Channel {
        let entry = self.channels.entry(endpoint.to_owned());
        entry.or_insert_with(|| self.transport.channel(&self.global, endpoint)).clone()
    }

    async fn public_status(&mut self) -> Result<v1::ClusterStatusResponse, Error> {
        let client = match &mut self.public {
            Some(client) => client,
            none => none.insert(self.transport.client(&self.global, NodeScope::Endpoints)?),
        };
        let failed = |error| Error::from_call("get the cluster members", &error);
        client.connected().await.map_err(failed)?;
        client.cluster_status(v1::ClusterStatusRequest { local: false }).await.map_err(failed)
    }

    /// A partial [`status`](Self::status) that needs no peer port.
    pub(crate) async fn status_from_client_port(&mut self) -> Option<api::StatusResponse> {
        let status = self.public_status().await.ok()?;
        // --endpoints has a default, which need not be the cluster behind --peer-endpoints.
        if matches!(self.route, Route::Fixed) && self.cluster_id.as_ref() != Some(&status.cluster_id) {
            return None;
        }
        fallback::admin_status(&status)
    }

    /// The percentage of a snapshot that a member has stored. `None` if it is not receiving one or the
    /// progress is unknown.
    pub(crate) async fn snapshot_percent(&self, raft_id: u64) -> Option<u32> {
        let request = v1::ClusterStatusRequest { local: false };
        let status = self.public.as_ref()?.cluster_status(request).await.ok()?;
        status.members.iter().find(|member| member.raft_id == raft_id)?.snapshot_percent
    }

    /// The leader's view of the cluster.
    pub(crate) async fn status(&mut self, action: &str) -> Result<api::StatusResponse, Error> {
        let request = api::StatusRequest { state_hash: false };
        let deadline = Instant::now() + self.global.timeout;
        let mut untried = self.nodes.len();
        loop {
            let status =
                self.call(action, Effect::Reads, request, async |client, call| client.status(call).await);
            let status = status.await?;
            // Every node serves this call, but only the leader lists the members.
            if !status.members.is_empty() {
                return Ok(status);
            }
            self.cluster_id = status.identity.as_ref().map(|identity| identity.cluster_id.clone());
            untried = untried.saturating_sub(1);
            if matches!(self.route, Route::Fixed) && untried == 0 {
                return Err(error::only_followers(action, &status));
            }
            if Instant::now() > deadline {
                return Err(error::no_leader(action));
            }
            self.nodes.rotate_left(1);
            sleep(RETRY_DELAY).await;
        }
    }

    /// Calls AdminService at the leader.
    pub(crate) async fn call<M: Clone, T>(
        &mut self,
        action: &str,
        effect: Effect,
        message: M,
        call: impl AsyncFn(&mut Client, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        self.at_leader(Client::new, action, effect, message, call).await
    }

    /// Calls AccessAdminService at the leader.
    pub(crate) async fn access<M: Clone, T>(
        &mut self,
        action: &str,
        effect: Effect,
        message: M,
        call: impl AsyncFn(&mut AccessAdminServiceClient<Channel>, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let result = self.at_leader(AccessAdminServiceClient::new, action, effect, message, call).await;
        result.map_err(|error| match error.exit {
            Exit::Unknown => error.with_hint("the change may have been applied, and is safe to retry"),
            _ => error,
        })
    }

    /// Opens a stream at the first member that serves it. `--timeout` limits each attempt, but not the stream.
    pub(crate) async fn open_stream<M: Clone, T>(
        &mut self,
        action: &str,
        message: M,
        open: impl AsyncFn(Channel, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let mut failure = error::no_leader(action);
        for endpoint in self.nodes.clone() {
            let opening = open(self.channel(&endpoint), self.request(message.clone()));
            let error = match timeout(self.global.timeout, opening).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => error::from_status(action, Effect::Reads, &endpoint, &status),
                Err(_) => error::timed_out(action, Effect::Reads, &endpoint),
            };
            // A node's reason explains more than another node's connection failure.
            if failure.reason.is_empty() {
                failure = error;
            }
        }
        Err(failure)
    }

    /// Calls the leader, for at most `--timeout`. Follows a follower's redirect, and skips nodes that are
    /// unreachable or do not participate in the cluster.
    async fn at_leader<C, M: Clone, T>(
        &mut self,
        new_client: fn(Channel) -> C,
        action: &str,
        effect: Effect,
        message: M,
        call: impl AsyncFn(&mut C, Request<M>) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + self.global.timeout;
        if let Route::Unreachable(status) = &self.route {
            return Err(error::from_status(action, effect, "", status));
        }
        let is_fixed = matches!(self.route, Route::Fixed);
        // Skip nodes that do not participate. If none does, the last one's error is returned.
        let mut others = self.nodes.len().saturating_sub(1);
        loop {
            let endpoint = self.nodes.front().cloned().unwrap_or_default();
            let mut client = new_client(self.channel(&endpoint));
            let mut request = self.request(message.clone());
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let status = match timeout_at(deadline, call(&mut client, request)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => return Err(error::timed_out(action, effect, &endpoint)),
            };
            if (is_not_participating(&status) || is_fixed && is_misdirected(&status)) && others > 0 {
                others -= 1;
                self.nodes.rotate_left(1);
                continue;
            }
            if is_fixed {
                return Err(error::from_fixed_status(action, effect, &endpoint, &status));
            }
            match self.next_step(&status, &endpoint) {
                Next::Retry => {}
                Next::RetryLater if Instant::now() + RETRY_DELAY < deadline => sleep(RETRY_DELAY).await,
                Next::RetryLater | Next::GiveUp => {
                    return Err(error::from_status(action, effect, &endpoint, &status));
                }
            }
        }
    }

    /// Decides whether to retry after a failure, and moves the next node to the front.
    fn next_step(&mut self, status: &Status, tried: &str) -> Next {
        if !is_misdirected(status) {
            return Next::GiveUp;
        }
        match error::leader_endpoint(status) {
            Some(leader) if leader != tried => {
                self.nodes.retain(|node| *node != leader);
                self.nodes.push_front(leader);
                Next::Retry
            }
            _ => {
                self.nodes.rotate_left(1);
                Next::RetryLater
            }
        }
    }

    fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("authorization", token.clone());
        }
        request
    }
}

/// Whether the node is outside Raft (removed, quarantined or not yet admitted), and so has changed nothing.
fn is_not_participating(status: &Status) -> bool {
    use PeerErrorReason::{NotInitialized, NotReady};
    matches!(error::reason(status), Some(NotReady | NotInitialized))
}

/// Whether the request reached a follower or was never sent, so that another node can safely be tried.
fn is_misdirected(status: &Status) -> bool {
    error::reason(status) == Some(PeerErrorReason::NotLeader)
        || TransportError::of(status) == Some(TransportError::NotSent)
}

/// The action to take after a failed attempt.
enum Next {
    /// Retry immediately.
    Retry,
    /// Retry after a delay.
    RetryLater,
    /// Return the error.
    GiveUp,
}

/// The peer endpoints of the members, with the leader's first.
fn peer_endpoints(status: &v1::ClusterStatusResponse) -> VecDeque<String> {
    let is_leader = |member: &&v1::Member| member.node_id == status.leader_id;
    let leader = status.members.iter().filter(is_leader);
    let others = status.members.iter().filter(|member| !is_leader(member));
    leader.chain(others).map(|member| member.peer_endpoint.clone()).filter(|host| !host.is_empty()).collect()
}
