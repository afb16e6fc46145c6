//! Responses to `member` commands: the leader's view of the members, and membership changes.

use registry_proto::internal as api;

use super::View;
use crate::admin::members::{Phase, condition, id, name, place};
use crate::output::Rendering;
use crate::output::human::{self, Round};
use crate::output::style::Tone;
use crate::output::table::{Cell, Table};
use crate::output::text::{clean, count, lines};

mod settings;

pub(crate) use settings::{SettingsChange, SettingsView};

/// `member list`
impl View for api::StatusResponse {
    type Message = Self;
    const NAME: &'static str = "registry.internal.v1.StatusResponse";

    fn message(&self) -> &Self {
        self
    }

    fn table(&self, rendering: Rendering, wide: bool) -> String {
        let head = ["NODE", "ID", "PLACE", "CONDITION", "LAG", "ANSWERED", "DETAIL"];
        let more = ["PEERS", "DISK", "APPLIED", "VERSION"];
        let mut table = Table::new(head.into_iter().chain(more.into_iter().filter(|_| wide)));
        for member in &self.members {
            table.row(self.row(member, wide));
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        self.members.iter().map(|member| clean(name(member))).collect()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let mut remarks = Vec::from_iter(self.describe_owner());
        if !self.membership_step.is_empty() {
            remarks.push(format!("in progress: {}", clean(&self.membership_step)));
        }
        if !self.membership_trouble.is_empty() {
            remarks.push(format!("last error: {}", clean(&self.membership_trouble)));
        }
        remarks
    }
}

/// Parts of `member list`.
trait MemberList {
    fn row(&self, member: &api::MemberStatus, wide: bool) -> Vec<Cell>;
    fn describe_owner(&self) -> Option<String>;
}

impl MemberList for api::StatusResponse {
    fn row(&self, member: &api::MemberStatus, wide: bool) -> Vec<Cell> {
        let identity = member.identity.clone().unwrap_or_default();
        let is_leader = self.raft.as_ref().is_some_and(|raft| raft.leader_raft_id == id(member));
        let is_self = self.identity.as_ref().is_some_and(|identity| identity.raft_id == id(member));
        let word = condition(member);
        let tone = match word {
            "alive" => Tone::Good,
            "stopping" | "unknown" => Tone::Attention,
            _ => Tone::Bad,
        };
        let last_response = match &member.last_answer {
            _ if is_self => "itself".to_owned(),
            None => "never".to_owned(),
            Some(time) => format!("{} ago", human::proto_duration(time, Round::Fine)),
        };
        let number = |value: Option<u64>| Cell::from(value.map_or(String::new(), |value| value.to_string()));
        let mut row = vec![
            Cell::from(name(member)),
            Cell::from(id(member).to_string()),
            Cell::from(if is_leader { "leader" } else { place(member) }),
            Cell::toned(word, tone),
            number(member.lag_entries),
            Cell::from(last_response),
            Cell::from(detail(member)),
        ];
        if wide {
            row.extend([
                Cell::from(&identity.peer_endpoint),
                Cell::from(&identity.disk_id),
                number((member.applied_index > 0).then_some(member.applied_index)),
                Cell::from(&member.version),
            ]);
        }
        row
    }

    fn describe_owner(&self) -> Option<String> {
        let owner = match self.membership_owner() {
            api::MembershipOwner::Autopilot => "membership is managed by the leader (autopilot)",
            api::MembershipOwner::Operator => "membership is managed by the operator",
            api::MembershipOwner::Manual => "membership is managed manually",
            api::MembershipOwner::Unspecified => return None,
        };
        Some(format!("{owner}; the target is {}", count(self.voters_target, "voter", "voters")))
    }
}

/// A member's problems in addition to its condition.
fn detail(member: &api::MemberStatus) -> String {
    let full = "disk full: free up space or expand the volume";
    [member.quarantine.as_str(), if member.disk_full { full } else { "" }]
        .into_iter()
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("; ")
}

/// Describes the membership after a change.
fn describe_membership(view: Option<&api::MembershipView>) -> String {
    let membership = view.and_then(|view| view.membership.clone()).unwrap_or_default();
    let configs: Vec<String> = membership
        .configs
        .iter()
        .map(|config| {
            let ids: Vec<String> = config.raft_ids.iter().map(u64::to_string).collect();
            format!("{} ({})", count(config.raft_ids.len() as u64, "voter", "voters"), ids.join(", "))
        })
        .collect();
    match configs.as_slice() {
        [one] => format!("{one} of {}", count(membership.members.len() as u64, "member", "members")),
        _ => format!("changing: {}", configs.join(" and ")),
    }
}

impl View for api::AdmitMemberResponse {
    type Message = Self;
    const NAME: &'static str = "registry.internal.v1.AdmitMemberResponse";

    fn message(&self) -> &Self {
        self
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        let identity = self.identity.clone().unwrap_or_default();
        let target = count(self.voters_target, "voter", "voters");
        lines([format!(
            "{} is admitted with id {}; the target is {target}",
            clean(&identity.node_id),
            identity.raft_id
        )])
    }

    fn names(&self) -> Vec<String> {
        self.identity.iter().map(|identity| clean(&identity.node_id)).collect()
    }
}

/// The result of `member add`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AddedMember {
    /// The leader's status.
    pub(crate) status: api::StatusResponse,
    /// The Raft ID of the added node.
    pub(crate) raft_id: u64,
}

impl AddedMember {
    fn names_of(&self) -> impl Iterator<Item = String> {
        self.status
            .members
            .iter()
            .filter(|member| id(member) == self.raft_id)
            .map(|member| clean(name(member)))
    }
}

impl View for AddedMember {
    type Message = api::StatusResponse;
    const NAME: &'static str = api::StatusResponse::NAME;

    fn message(&self) -> &Self::Message {
        &self.status
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        let description = Phase::of(&self.status, self.raft_id).describe();
        lines(self.names_of().map(|name| format!("{name} (id {}) {description}", self.raft_id)))
    }

    fn names(&self) -> Vec<String> {
        self.names_of().collect()
    }
}

impl View for api::PromoteMemberResponse {
    type Message = Self;
    const NAME: &'static str = "registry.internal.v1.PromoteMemberResponse";

    fn message(&self) -> &Self {
        self
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        lines([format!("the cluster has {}", describe_membership(self.membership.as_ref()))])
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

impl View for api::RemoveMemberResponse {
    type Message = Self;
    const NAME: &'static str = "registry.internal.v1.RemoveMemberResponse";

    fn message(&self) -> &Self {
        self
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        let done = if self.removed { "removed" } else { "no matching members, nothing changed" };
        lines([format!("{done}; the cluster has {}", describe_membership(self.membership.as_ref()))])
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The result of `member transfer-leader`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct NewLeader {
    /// The previous leader's response.
    pub(crate) response: api::TransferLeadershipResponse,
    /// The members before the transfer, used to look up the new leader's name.
    pub(crate) members: Vec<api::MemberStatus>,
}

impl View for NewLeader {
    type Message = api::TransferLeadershipResponse;
    const NAME: &'static str = "registry.internal.v1.TransferLeadershipResponse";

    fn message(&self) -> &Self::Message {
        &self.response
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        lines(self.names().iter().map(|name| format!("{name} is the leader (term {})", self.response.term)))
    }

    fn names(&self) -> Vec<String> {
        let leader = self.response.leader_raft_id;
        let known = self.members.iter().find(|member| id(member) == leader);
        vec![known.map_or_else(|| format!("id {leader}"), |member| clean(name(member)))]
    }
}
