//! A scripted AdminService that stores settings and records changes.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use registry_proto::INTERNAL_ERROR_DOMAIN;
use registry_proto::internal::admin_service_server::{AdminService, AdminServiceServer};
use registry_proto::internal::{self as api, MemberPlace};
use tokio::net::TcpListener;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::mock::serve;

/// The peer port of one mock node.
#[derive(Clone, Default)]
pub(crate) struct MockAdmin {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    script: Mutex<Script>,
    calls: Mutex<Vec<String>>,
}

/// The behavior of a mock node.
#[derive(Default)]
pub(crate) struct Script {
    /// The required admin token.
    pub(crate) token: Option<String>,
    /// Makes the node a follower of this peer endpoint. An empty string means that the leader is unknown.
    pub(crate) follows: Option<String>,
    /// The statuses to return in order. The last one repeats.
    pub(crate) statuses: VecDeque<api::StatusResponse>,
    pub(crate) settings: api::ClusterSettings,
    /// The member that wins any leadership transfer, regardless of its target.
    pub(crate) elects: Option<u64>,
    /// Behaves like a release without FinalizeUpgrade.
    pub(crate) predates_feature_levels: bool,
    /// Rejects changes with this reason.
    pub(crate) reject: Option<&'static str>,
}

impl MockAdmin {
    /// Starts serving on a free port, and returns the mock and its `HOST:PORT`.
    pub(crate) async fn start(script: Script) -> (Self, String) {
        let mock = Self { shared: Arc::new(Shared { script: Mutex::new(script), calls: Mutex::default() }) };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        tokio::spawn(serve(listener, Routes::new(AdminServiceServer::new(mock.clone()))));
        (mock, endpoint)
    }

    /// The accepted changes, in order.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.shared.calls.lock().unwrap().clone()
    }

    /// The current settings.
    pub(crate) fn settings(&self) -> api::ClusterSettings {
        self.shared.script.lock().unwrap().settings
    }

    fn authorize<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let script = self.shared.script.lock().unwrap();
        let given = request.metadata().get("authorization").map(|value| value.to_str().unwrap().to_owned());
        match &script.token {
            Some(token) if given != Some(format!("Bearer {token}")) => {
                Err(rejection("UNAUTHORIZED", Code::Unauthenticated, []))
            }
            _ => Ok(()),
        }
    }

    /// Records a change, unless the script rejects it.
    fn change<T>(&self, request: &Request<T>, call: String) -> Result<(), Status> {
        self.authorize(request)?;
        let script = self.shared.script.lock().unwrap();
        if let Some(leader) = &script.follows {
            let hint = [("leader_peer_endpoint".to_owned(), leader.clone())];
            return Err(rejection("NOT_LEADER", Code::Unavailable, hint));
        }
        if let Some(reason) = script.reject {
            return Err(rejection(reason, Code::FailedPrecondition, []));
        }
        self.shared.calls.lock().unwrap().push(call);
        Ok(())
    }
}

fn rejection<const N: usize>(reason: &str, code: Code, metadata: [(String, String); N]) -> Status {
    let details = ErrorDetails::with_error_info(reason, INTERNAL_ERROR_DOMAIN, metadata);
    Status::with_error_details(code, "rejected by the mock", details)
}

/// A member as the leader reports it.
pub(crate) fn member(raft_id: u64, node_id: &str, place: MemberPlace) -> api::MemberStatus {
    api::MemberStatus {
        identity: Some(api::NodeIdentity { raft_id, node_id: node_id.into(), ..Default::default() }),
        place: place.into(),
        state: api::NodeState::Voter.into(),
        ..Default::default()
    }
}

/// The status of a leader with these members.
pub(crate) fn status(members: Vec<api::MemberStatus>) -> api::StatusResponse {
    let log_id = Some(api::LogId { index: 41, ..Default::default() });
    api::StatusResponse {
        membership: Some(api::MembershipView { log_id, committed: true, membership: None }),
        raft: Some(api::RaftStatus { leader_raft_id: 1, ..Default::default() }),
        members,
        membership_owner: api::MembershipOwner::Autopilot.into(),
        voters_target: 5,
        ..Default::default()
    }
}

fn describe_log_id(log_id: Option<api::LogId>) -> String {
    log_id.map_or("any".to_owned(), |log_id| log_id.index.to_string())
}

#[tonic::async_trait]
impl AdminService for MockAdmin {
    async fn initialize(
        &self,
        _: Request<api::InitializeRequest>,
    ) -> Result<Response<api::InitializeResponse>, Status> {
        Err(Status::unimplemented("initialize"))
    }

    async fn admit_member(
        &self,
        request: Request<api::AdmitMemberRequest>,
    ) -> Result<Response<api::AdmitMemberResponse>, Status> {
        let message = request.get_ref().clone();
        let (name, at) = (message.node_id, message.peer_endpoint);
        self.change(
            &request,
            format!("admit {name} {at}, seen {}", describe_log_id(message.expected_membership)),
        )?;
        let identity = api::NodeIdentity { raft_id: 4, node_id: name, ..Default::default() };
        Ok(Response::new(api::AdmitMemberResponse {
            identity: Some(identity),
            membership: None,
            voters_target: 5,
        }))
    }

    async fn promote_member(
        &self,
        request: Request<api::PromoteMemberRequest>,
    ) -> Result<Response<api::PromoteMemberResponse>, Status> {
        let message = request.get_ref().clone();
        self.change(&request, format!("promote {:?} for {:?}", message.raft_ids, message.replaced_raft_ids))?;
        Ok(Response::new(api::PromoteMemberResponse::default()))
    }

    async fn remove_member(
        &self,
        request: Request<api::RemoveMemberRequest>,
    ) -> Result<Response<api::RemoveMemberResponse>, Status> {
        let message = request.get_ref().clone();
        let call =
            format!("remove {:?}, seen {}", message.raft_ids, describe_log_id(message.expected_membership));
        self.change(&request, call)?;
        Ok(Response::new(api::RemoveMemberResponse { removed: true, ..Default::default() }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<api::TransferLeadershipRequest>,
    ) -> Result<Response<api::TransferLeadershipResponse>, Status> {
        let raft_id = request.get_ref().raft_id;
        self.change(&request, format!("transfer {raft_id}"))?;
        let leader_raft_id = match self.shared.script.lock().unwrap().elects {
            Some(other) => other,
            None if raft_id == 0 => 2,
            None => raft_id,
        };
        Ok(Response::new(api::TransferLeadershipResponse { leader_raft_id, term: 9 }))
    }

    async fn status(
        &self,
        request: Request<api::StatusRequest>,
    ) -> Result<Response<api::StatusResponse>, Status> {
        self.authorize(&request)?;
        let statuses = &mut self.shared.script.lock().unwrap().statuses;
        let now = if statuses.len() > 1 { statuses.pop_front() } else { statuses.front().cloned() };
        Ok(Response::new(now.unwrap_or_default()))
    }

    async fn trigger_snapshot(
        &self,
        _: Request<api::TriggerSnapshotRequest>,
    ) -> Result<Response<api::TriggerSnapshotResponse>, Status> {
        Err(Status::unimplemented("trigger_snapshot"))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<api::FinalizeUpgradeRequest>,
    ) -> Result<Response<api::FinalizeUpgradeResponse>, Status> {
        if self.shared.script.lock().unwrap().predates_feature_levels {
            return Err(Status::unimplemented(""));
        }
        self.change(&request, "finalize".into())?;
        Ok(Response::new(api::FinalizeUpgradeResponse { previous_feature_level: 1, feature_level: 2 }))
    }

    async fn get_settings(
        &self,
        request: Request<api::GetSettingsRequest>,
    ) -> Result<Response<api::GetSettingsResponse>, Status> {
        self.authorize(&request)?;
        Ok(Response::new(api::GetSettingsResponse { settings: Some(self.settings()) }))
    }

    async fn update_settings(
        &self,
        request: Request<api::UpdateSettingsRequest>,
    ) -> Result<Response<api::UpdateSettingsResponse>, Status> {
        let message = *request.get_ref();
        self.change(&request, format!("update version {}", message.expected_version))?;
        let settings = &mut self.shared.script.lock().unwrap().settings;
        let version = settings.version + 1;
        *settings = api::ClusterSettings { version, ..message.settings.unwrap() };
        Ok(Response::new(api::UpdateSettingsResponse { settings: Some(*settings) }))
    }
}
