//! Admin API helpers: raw calls to one node, and [`Cluster`] operations that find the leader and retry.

use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions, Dial, TcpDial};
use registry_proto::internal::admin_service_client::AdminServiceClient;
use registry_proto::internal::{self as admin, ClusterSettings, MemberPlace, MemberStatus};
use tonic::{Request, Status};

use crate::api::{reason, retry_transient};
use crate::cluster::Cluster;
use crate::wait;

/// Timeout of one call. Generous, because admitting a node writes to its disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of a membership change, allowing for a fault during it on a busy machine.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(100);

/// An admin API client for one node.
#[derive(Debug, Clone)]
pub struct Admin {
    client: AdminServiceClient<Channel>,
    token: Option<String>,
}

impl Admin {
    /// Connects to the peer port `HOST:PORT` without a token, which suffices on the node's own machine.
    pub fn new(peer_endpoint: &str) -> Self {
        Self::over(Arc::new(TcpDial::default()), peer_endpoint)
    }

    /// Like [`new`](Self::new), but connects through `dial`.
    pub fn over(dial: Arc<dyn Dial>, peer_endpoint: &str) -> Self {
        let channel = Channel::new(dial, peer_endpoint, ConnectionOptions::default());
        Self { client: AdminServiceClient::new(channel), token: None }
    }

    /// Sends `token` with each call, for nodes that have an `admin_token_file`.
    #[must_use]
    pub fn with_token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(token.into());
        self
    }

    /// Bootstraps the cluster. The node gives up after `limit`.
    pub async fn initialize(
        &self,
        request: admin::InitializeRequest,
        limit: Duration,
    ) -> Result<admin::InitializeResponse, Status> {
        let mut request = self.request(request);
        request.set_timeout(limit);
        let mut client = self.client.clone();
        // Wait longer than the node does, to learn why it gave up.
        with_timeout(limit + CALL_TIMEOUT, async move { client.initialize(request).await }).await
    }

    /// Returns the node's status.
    pub async fn status(&self) -> Result<admin::StatusResponse, Status> {
        let request = self.request(admin::StatusRequest::default());
        let mut client = self.client.clone();
        with_default_timeout(async move { client.status(request).await }).await
    }

    /// Returns the node's status, including its state hash.
    pub async fn status_with_hash(&self) -> Result<admin::StatusResponse, Status> {
        let request = self.request(admin::StatusRequest { state_hash: true });
        let mut client = self.client.clone();
        with_default_timeout(async move { client.status(request).await }).await
    }

    /// Returns the settings that the node has applied.
    pub async fn settings(&self) -> Result<ClusterSettings, Status> {
        let request = self.request(admin::GetSettingsRequest {});
        let mut client = self.client.clone();
        let response = with_default_timeout(async move { client.get_settings(request).await }).await?;
        Ok(response.settings.expect("the response has settings"))
    }

    /// Replaces the settings if their version is `expected_version`.
    pub async fn update_settings(
        &self,
        expected_version: u64,
        settings: ClusterSettings,
    ) -> Result<ClusterSettings, Status> {
        let request =
            self.request(admin::UpdateSettingsRequest { expected_version, settings: Some(settings) });
        let mut client = self.client.clone();
        let response = with_default_timeout(async move { client.update_settings(request).await }).await?;
        Ok(response.settings.expect("the response has settings"))
    }

    /// Admits a node.
    pub async fn admit(
        &self,
        request: admin::AdmitMemberRequest,
    ) -> Result<admin::AdmitMemberResponse, Status> {
        let request = self.request(request);
        let mut client = self.client.clone();
        with_default_timeout(async move { client.admit_member(request).await }).await
    }

    /// Promotes learners to voters.
    pub async fn promote(
        &self,
        request: admin::PromoteMemberRequest,
    ) -> Result<admin::PromoteMemberResponse, Status> {
        let request = self.request(request);
        let mut client = self.client.clone();
        with_default_timeout(async move { client.promote_member(request).await }).await
    }

    /// Removes members.
    pub async fn remove(
        &self,
        request: admin::RemoveMemberRequest,
    ) -> Result<admin::RemoveMemberResponse, Status> {
        let request = self.request(request);
        let mut client = self.client.clone();
        with_default_timeout(async move { client.remove_member(request).await }).await
    }

    /// Transfers leadership to `raft_id`, or to the most up-to-date voter if it is 0.
    pub async fn transfer(&self, raft_id: u64) -> Result<admin::TransferLeadershipResponse, Status> {
        self.transfer_with(admin::TransferLeadershipRequest { raft_id, ..Default::default() }).await
    }

    /// Transfers leadership with a custom request.
    pub async fn transfer_with(
        &self,
        request: admin::TransferLeadershipRequest,
    ) -> Result<admin::TransferLeadershipResponse, Status> {
        let request = self.request(request);
        let mut client = self.client.clone();
        with_default_timeout(async move { client.transfer_leadership(request).await }).await
    }

    /// Writes a snapshot now.
    pub async fn snapshot(&self) -> Result<admin::TriggerSnapshotResponse, Status> {
        let request = self.request(admin::TriggerSnapshotRequest {});
        let mut client = self.client.clone();
        with_default_timeout(async move { client.trigger_snapshot(request).await }).await
    }

    /// Raises the feature level.
    pub async fn finalize(&self) -> Result<admin::FinalizeUpgradeResponse, Status> {
        let request = self.request(admin::FinalizeUpgradeRequest {});
        let mut client = self.client.clone();
        with_default_timeout(async move { client.finalize_upgrade(request).await }).await
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let value = format!("Bearer {token}").parse().expect("an ASCII token");
            request.metadata_mut().insert("authorization", value);
        }
        request
    }
}

/// Admin operations that many tests share.
impl Cluster {
    /// Returns an admin client for a node.
    pub fn admin(&self, index: usize) -> Admin {
        Admin::over(self.nodes[index].dial.clone(), &self.nodes[index].peer_endpoint())
    }

    /// Calls the current leader, and retries during elections and transfers. The call must be safe to retry,
    /// as all admin calls are.
    pub async fn at_leader<T, F: Future<Output = Result<T, Status>>>(
        &self,
        what: &str,
        call: impl Fn(Admin) -> F,
    ) -> Result<T, Status> {
        retry_transient(what, || async {
            let leader = self.leader().await;
            call(self.admin(leader)).await
        })
        .await
    }

    /// Changes the settings and waits until every running node has applied them.
    pub async fn change_settings(&self, change: impl Fn(&mut ClusterSettings)) -> ClusterSettings {
        let settings = wait::until("the settings to be changed", wait::WAIT_TIMEOUT, || async {
            self.at_leader("the leader to update the settings", |admin| {
                let change = &change;
                async move {
                    let mut settings = admin.settings().await?;
                    change(&mut settings);
                    admin.update_settings(settings.version, settings).await
                }
            })
            .await
            .map_err(|status| match reason(&status).as_str() {
                // A concurrent update, for example by the autopilot, came between the two calls.
                "SETTINGS_CHANGED" => status,
                _ => panic!("the settings were rejected: {status:?}"),
            })
        })
        .await;
        for (index, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.is_started()) {
            wait::until(&format!("{} to apply the settings", node.name), wait::WAIT_TIMEOUT, || async {
                let applied = self.admin(index).settings().await.map_err(|status| status.to_string())?;
                if applied.version >= settings.version { Ok(()) } else { Err(format!("{}", applied.version)) }
            })
            .await;
        }
        settings
    }

    /// The request that bootstraps a cluster of all nodes.
    pub fn bootstrap_request(&self, cluster_id: &str) -> admin::InitializeRequest {
        let members = self.nodes.iter().map(|node| admin::InitialMember {
            node_id: node.name.clone(),
            peer_endpoint: node.peer_endpoint(),
        });
        admin::InitializeRequest { cluster_id: cluster_id.to_owned(), members: members.collect() }
    }

    /// The request that admits a node.
    pub fn admission(&self, index: usize) -> admin::AdmitMemberRequest {
        let node = &self.nodes[index];
        admin::AdmitMemberRequest {
            peer_endpoint: node.peer_endpoint(),
            node_id: node.name.clone(),
            ..Default::default()
        }
    }

    /// Admits a node manually, with retries. Panics if it is rejected.
    pub async fn admit(&self, index: usize) -> admin::AdmitMemberResponse {
        let admitted = self.try_admit(self.admission(index)).await;
        admitted.unwrap_or_else(|status| panic!("{} was rejected: {status:?}", self.nodes[index].name))
    }

    /// Like [`admit`](Self::admit), but takes a custom request and returns a rejection.
    pub async fn try_admit(
        &self,
        request: admin::AdmitMemberRequest,
    ) -> Result<admin::AdmitMemberResponse, Status> {
        wait::until(&format!("{} to be admitted", request.node_id), CHANGE_TIMEOUT, || async {
            let admitted = self.at_leader("the leader to admit a node", |admin| {
                let request = request.clone();
                async move { admin.admit(request).await }
            });
            match admitted.await {
                Err(status) if reason(&status) == "PEER_UNREACHABLE" => Err(status),
                outcome => Ok(outcome),
            }
        })
        .await
    }

    /// Promotes learners once they have caught up, replacing the voters in `replaced`.
    pub async fn promote(&self, raft_ids: &[u64], replaced: &[u64]) {
        let request = admin::PromoteMemberRequest {
            raft_ids: raft_ids.to_vec(),
            replaced_raft_ids: replaced.to_vec(),
            ..Default::default()
        };
        wait::until(&format!("{raft_ids:?} to be promoted"), CHANGE_TIMEOUT, || async {
            let promoted = self.at_leader("the leader to promote learners", |admin| {
                let request = request.clone();
                async move { admin.promote(request).await }
            });
            match promoted.await {
                Ok(_) => Ok(()),
                // On a busy machine, a member can briefly appear unresponsive.
                Err(status) if ["NOT_CAUGHT_UP", "WOULD_LOSE_QUORUM"].contains(&reason(&status).as_str()) => {
                    Err(status)
                }
                Err(status) => panic!("{status:?}"),
            }
        })
        .await;
    }

    /// Returns the leader's view of the members, ordered by ID.
    pub async fn members(&self) -> Vec<MemberStatus> {
        let status = self.at_leader("the leader to list the members", |admin| async move {
            let status = admin.status().await?;
            // A newly elected node may not know yet that it is the leader.
            if status.members.is_empty() {
                return Err(Status::unavailable("the leader lists no members yet"));
            }
            Ok(status)
        });
        status.await.expect("the status of a leader").members
    }

    /// Waits until exactly these nodes are members, and all of them are voters.
    pub async fn wait_for_voters(&self, names: &[&str]) {
        let mut expected: Vec<&str> = names.to_vec();
        expected.sort_unstable();
        wait::until(&format!("{expected:?} to be the voters"), wait::WAIT_TIMEOUT, || async {
            let members = self.members().await;
            let mut present: Vec<&str> = members.iter().map(name_of).collect();
            present.sort_unstable();
            let all_vote = members.iter().all(|member| member.place() == MemberPlace::Voter);
            if all_vote && present == expected { Ok(()) } else { Err(format!("{members:?}")) }
        })
        .await;
    }
}

/// The configured name of a member.
pub fn name_of(member: &MemberStatus) -> &str {
    member.identity.as_ref().map_or("", |identity| &identity.node_id)
}

/// The Raft ID of a member.
pub fn id_of(member: &MemberStatus) -> u64 {
    member.identity.as_ref().map_or(0, |identity| identity.raft_id)
}

async fn with_default_timeout<T>(
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    with_timeout(CALL_TIMEOUT, call).await
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!("the call took longer than {limit:?}"))),
    }
}
