//! Polls the cluster from the client host, as an administrator would, and performs admin operations. Its view
//! decides which faults are allowed, and whether the cluster has healed at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_client::transport::Dial;
use registry_proto::internal::{ClusterSettings, RemoveMemberRequest};
use registry_proto::v1::{self, MemberHealth, MemberKind, NodeRole};
use registry_tests::admin::Admin;
use registry_tests::api::Api;
use registry_tests::wait;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::fault::Fault;
use crate::hosts::{CLIENT_PORT, PEER_PORT, TOKEN, name};
use crate::run::TimeJump;

/// Timeout of a status call.
const STATUS_TIMEOUT: Duration = Duration::from_millis(400);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The cluster must be healthy within this time after the last fault.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that the cluster last reported.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// The index of the node that reports being the leader with a quorum.
    pub leader: Option<usize>,
    /// The Raft IDs of the voters.
    pub voters: Vec<u64>,
    /// The number of polls so far.
    pub polls: u64,
    /// Why the cluster is unhealthy, or empty if it is healthy.
    pub problem: String,
    /// The rare events seen in any poll.
    pub seen: BTreeSet<Seen>,
    /// The number of successful admin operations of each kind.
    pub performed: BTreeMap<Fault, u64>,
}

/// A rare event that a status response revealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Seen {
    /// The cluster was in a joint configuration.
    JointConfiguration,
    /// A node rejoined under a new Raft ID and became a voter.
    Readmission,
}

impl View {
    /// Whether all nodes are running voters that follow one leader.
    pub fn is_healthy(&self) -> bool {
        self.leader.is_some() && self.problem.is_empty()
    }
}

/// A fault that the nemesis cannot inject by itself.
#[derive(Debug, Clone)]
pub enum Action {
    /// Asks this node to transfer leadership.
    Transfer(usize),
    /// Asks this node to write a snapshot.
    Snapshot(usize),
    /// Removes these members.
    Remove(Vec<u64>),
    /// Skips time. The driver handles this one, not the observer.
    SkipTime(TimeJump),
}

/// Polls all nodes.
#[derive(Debug, Clone)]
pub struct Observer {
    apis: Vec<Api>,
    admins: Vec<Admin>,
    view: Arc<Mutex<View>>,
}

impl Observer {
    /// Creates an observer of `nodes` nodes that writes to `view`.
    pub fn new(dial: &Arc<dyn Dial>, nodes: usize, view: Arc<Mutex<View>>) -> Self {
        let endpoint = |index, port| format!("{}:{port}", name(index));
        let api = |index| Api::over(dial.clone(), &endpoint(index, CLIENT_PORT));
        let admin = |index| Admin::over(dial.clone(), &endpoint(index, PEER_PORT)).with_token(TOKEN);
        Self { apis: (0..nodes).map(api).collect(), admins: (0..nodes).map(admin).collect(), view }
    }

    /// Polls continuously, and performs the requested actions in between.
    pub async fn run(self, mut actions: mpsc::UnboundedReceiver<Action>) {
        loop {
            self.poll().await;
            match timeout(POLL_INTERVAL, actions.recv()).await {
                Ok(Some(action)) => self.perform(action).await,
                Ok(None) => return,
                Err(_) => {}
            }
        }
    }

    /// Performs an action. It counts as an injected fault only if it succeeds.
    async fn perform(&self, action: Action) {
        let (fault, performed) = match action {
            Action::Transfer(node) => {
                let call = timeout(STATUS_TIMEOUT * 4, self.admins[node].transfer(0));
                (Fault::Transfer, matches!(call.await, Ok(Ok(_))))
            }
            Action::Snapshot(node) => {
                let call = timeout(STATUS_TIMEOUT * 4, self.admins[node].snapshot());
                (Fault::Snapshot, matches!(call.await, Ok(Ok(_))))
            }
            Action::Remove(raft_ids) => {
                let Some(leader) = self.view().leader else { return };
                let request = RemoveMemberRequest { raft_ids, ..RemoveMemberRequest::default() };
                let call = timeout(STATUS_TIMEOUT * 10, self.admins[leader].remove(request)).await;
                drop(timeout(STATUS_TIMEOUT * 10, self.restore_voters_target(leader)).await);
                (Fault::Removal, matches!(call, Ok(Ok(_))))
            }
            Action::SkipTime(_) => return,
        };
        if performed {
            *self.view.lock().performed.entry(fault).or_default() += 1;
        }
    }

    /// Restores the target number of voters, which a manual removal lowers.
    async fn restore_voters_target(&self, leader: usize) -> Result<(), tonic::Status> {
        let wanted = u32::try_from(self.apis.len()).expect("few nodes");
        let settings = self.admins[leader].settings().await?;
        if settings.voters_target == wanted {
            return Ok(());
        }
        let settings = ClusterSettings { voters_target: wanted, ..settings };
        self.admins[leader].update_settings(settings.version, settings).await.map(drop)
    }

    fn view(&self) -> View {
        self.view.lock().clone()
    }

    async fn poll(&self) {
        let before = self.view();
        let mut view = View {
            polls: before.polls + 1,
            seen: before.seen,
            performed: before.performed,
            ..View::default()
        };
        let mut problems = Vec::new();
        for (index, api) in self.apis.iter().enumerate() {
            match timeout(STATUS_TIMEOUT, api.status(true)).await {
                Ok(Ok(status)) => self.merge_status(index, &status, &mut view, &mut problems),
                Ok(Err(status)) => problems.push(format!("{}: {}", name(index), status.message())),
                Err(_) => problems.push(format!("{}: no response", name(index))),
            }
        }
        view.problem = problems.join("; ");
        *self.view.lock() = view;
    }

    fn merge_status(
        &self,
        index: usize,
        status: &v1::ClusterStatusResponse,
        view: &mut View,
        problems: &mut Vec<String>,
    ) {
        let role = status.header.as_ref().map(v1::ResponseHeader::role);
        if role == Some(NodeRole::Follower) && !status.leader_id.is_empty() {
            return;
        }
        if role != Some(NodeRole::Leader) || !status.quorum.as_ref().is_some_and(|quorum| quorum.available) {
            return problems.push(format!("{} is {role:?} of {:?}", name(index), status.leader_id));
        }
        let voters = status.members.iter().filter(|member| member.kind() == MemberKind::Voter);
        view.leader = Some(index);
        view.voters = voters.map(|member| member.raft_id).collect();
        if status.voter_sets.len() > 1 {
            view.seen.insert(Seen::JointConfiguration);
            problems.push("the membership is changing".into());
        }
        if view.voters.iter().any(|id| *id > self.apis.len() as u64) {
            view.seen.insert(Seen::Readmission);
        }
        if status.members.len() != self.apis.len() || view.voters.len() != self.apis.len() {
            problems.push(format!("{} members, {} voters", status.members.len(), view.voters.len()));
        }
        let unhealthy = status.members.iter().filter(|member| member.health() != MemberHealth::Healthy);
        problems.extend(unhealthy.map(|member| format!("{} is {:?}", member.node_id, member.health())));
    }

    /// Waits until all nodes are running voters that follow one leader.
    pub async fn wait_until_healthy(&self) {
        wait::until("the cluster to heal", HEAL_TIMEOUT, || async {
            self.poll().await;
            let view = self.view();
            if let Some(leader) = view.leader {
                self.restore_voters_target(leader).await.map_err(|status| status.to_string())?;
            }
            if view.is_healthy() { Ok(()) } else { Err(view.problem) }
        })
        .await;
    }

    /// Waits until all nodes have applied the same entries. Returns each node's name, applied index and state
    /// hash.
    pub async fn states(&self) -> Vec<(String, u64, Vec<u8>)> {
        wait::until("all nodes to have applied the same entries", HEAL_TIMEOUT, || async {
            let mut hashes = Vec::new();
            for (index, admin) in self.admins.iter().enumerate() {
                let status = admin.status_with_hash().await.map_err(|status| status.to_string())?;
                let applied = status.raft.and_then(|raft| raft.applied).map_or(0, |applied| applied.index);
                hashes.push((name(index), applied, status.state_hash.to_vec()));
            }
            let same = hashes.iter().all(|(_, applied, _)| *applied == hashes[0].1);
            if same { Ok(hashes) } else { Err(format!("{hashes:?}")) }
        })
        .await
    }
}
