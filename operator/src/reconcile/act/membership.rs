//! Steps that call the nodes' admin API. Each carries the observed state as a precondition.

use registry_proto::internal as api;

use super::super::observe::View;
use super::super::subject::Subject;
use crate::error::Error;
use crate::members::{CallError, Change, Token};
use crate::observed::{LogId, StatusResult};
use crate::plan::Step;

/// Maximum lag of a learner at promotion. 0 selects the node's default.
const MAX_LAG_ENTRIES: u64 = 0;

/// How long the leader waits for its successor to take over.
const TRANSFER_TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 5, nanos: 0 };

/// Makes the admin call for `step`.
pub(super) async fn change(subject: &Subject<'_>, view: &View, step: &Step) -> Result<(), Error> {
    let Some(token) = &view.token else {
        return Err(Error::BrokenObject("the admin token does not exist yet".to_owned()));
    };
    let call = Call { subject, view, token };
    let result = match step {
        Step::Initialize { cluster_id, pods } => call.initialize(cluster_id, pods).await,
        Step::Admit { leader, pod, expected } => {
            let request = api::AdmitMemberRequest {
                peer_endpoint: call.peer_endpoint(pod),
                node_id: pod.clone(),
                expected_membership: Some(log_id(*expected)),
                owner: api::MembershipOwner::Operator as i32,
            };
            call.leader(leader, Change::Admit(request)).await
        }
        Step::Promote { leader, raft_ids, replaced, expected } => {
            let request = api::PromoteMemberRequest {
                raft_ids: raft_ids.clone(),
                expected_membership: Some(log_id(*expected)),
                max_lag_entries: MAX_LAG_ENTRIES,
                replaced_raft_ids: replaced.clone(),
                owner: api::MembershipOwner::Operator as i32,
            };
            call.leader(leader, Change::Promote(request)).await
        }
        Step::Remove { leader, raft_ids, expected } => {
            let request = api::RemoveMemberRequest {
                raft_ids: raft_ids.clone(),
                expected_membership: Some(log_id(*expected)),
                owner: api::MembershipOwner::Operator as i32,
            };
            call.leader(leader, Change::Remove(request)).await
        }
        Step::Transfer { leader, to, expected } => call.transfer(leader, *to, *expected).await,
        Step::UpdateSettings { leader, expected_version, settings } => {
            let request = api::UpdateSettingsRequest {
                expected_version: *expected_version,
                settings: Some(**settings),
            };
            call.leader(leader, Change::Settings(request)).await
        }
        _ => Ok(()),
    };
    result.map_err(Error::member(step.to_string()))
}

struct Call<'a> {
    subject: &'a Subject<'a>,
    view: &'a View,
    token: &'a Token,
}

impl Call<'_> {
    /// Calls the first pod. With at most seven members, its name is the bytewise smallest.
    async fn initialize(&self, cluster_id: &str, pods: &[String]) -> Result<(), CallError> {
        let first = pods.first().ok_or_else(|| CallError::unexpected("no pods to bootstrap"))?;
        let members = pods
            .iter()
            .map(|pod| api::InitialMember { node_id: pod.clone(), peer_endpoint: self.peer_endpoint(pod) });
        let request =
            api::InitializeRequest { cluster_id: cluster_id.to_owned(), members: members.collect() };
        let ip = self.address(first)?;
        self.subject.context.members.change(ip, self.token, Change::Found(request)).await
    }

    /// Does not follow a redirect: if the leader has changed, leadership has already moved.
    async fn transfer(&self, leader: &str, to: u64, expected: LogId) -> Result<(), CallError> {
        let request = api::TransferLeadershipRequest {
            raft_id: to,
            timeout: Some(TRANSFER_TIMEOUT),
            expected_membership: Some(log_id(expected)),
        };
        let ip = self.address(leader)?;
        self.subject.context.members.change(ip, self.token, Change::Transfer(request)).await
    }

    /// Calls the leader's pod. If that node names a different leader, retries there once.
    async fn leader(&self, pod: &str, change: Change) -> Result<(), CallError> {
        let members = &self.subject.context.members;
        let refused = match members.change(self.address(pod)?, self.token, change.clone()).await {
            Ok(()) => return Ok(()),
            Err(refused) => refused,
        };
        let leader =
            refused.leader().and_then(|raft_id| self.pod_of(raft_id)).filter(|leader| *leader != pod);
        match leader {
            Some(leader) => members.change(self.address(leader)?, self.token, change).await,
            None => Err(refused),
        }
    }

    fn address(&self, pod: &str) -> Result<&str, CallError> {
        let address = self.view.addresses.get(pod).map(String::as_str);
        address.ok_or_else(|| CallError::unexpected(&format!("pod {pod} has no address")))
    }

    /// The pod whose node reported this Raft ID.
    fn pod_of(&self, raft_id: u64) -> Option<&str> {
        let has_id =
            |answer: &StatusResult| matches!(answer, StatusResult::Told(report) if report.raft_id == raft_id);
        let pods = &self.view.observed.pods;
        pods.iter().find(|pod| has_id(&pod.answer)).map(|pod| pod.name.as_str())
    }

    /// Uses the pod's DNS name, which is stable, unlike its IP address.
    fn peer_endpoint(&self, pod: &str) -> String {
        let owner = &self.subject.owner;
        let domain = &self.subject.context.defaults.cluster_domain;
        owner.ordinal(pod).map(|ordinal| owner.peer_endpoint(ordinal, domain)).unwrap_or_default()
    }
}

fn log_id(id: LogId) -> api::LogId {
    api::LogId { term: id.term, raft_id: id.raft_id, index: id.index }
}
