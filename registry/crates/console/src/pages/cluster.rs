//! The members of the cluster, and the values that the script charts.

use askama::Template;
use registry_proto::v1::{self, MemberHealth, MemberKind, NodeRole};

use super::Page;
use crate::widgets::{Badge, Icon};
use crate::{Problem, format};

#[derive(Template)]
#[template(path = "cluster.html")]
struct Cluster<'a> {
    status: &'a v1::ClusterStatusResponse,
    quorum: v1::QuorumStatus,
    badge: Badge,
    /// The title and current value of each chart, except the rate of changes.
    gauges: Vec<(&'static str, Option<u64>)>,
}

pub(crate) fn render(status: &v1::ClusterStatusResponse) -> Result<Page, Problem> {
    let quorum = status.quorum.unwrap_or_default();
    let badge = if status.cluster_id.is_empty() {
        Badge::info("Waiting for bootstrap")
    } else if !quorum.available {
        Badge::bad("No quorum")
    } else if status.members.iter().all(|member| health(member).tone == "good") {
        Badge::good("Healthy")
    } else {
        Badge::warn("Degraded")
    };
    let lag = status.members.iter().filter_map(|member| member.lag_entries).max();
    let mut gauges = vec![("Largest lag in entries", lag)];
    // Only callers that may read every namespace receive the counts.
    if let Some(instances) = status.instances {
        gauges.push(("Instances up", Some(instances.up.into())));
        gauges.push(("Watches on this node", Some(status.watch_count.into())));
    }
    Page::new("Cluster", &Cluster { status, quorum, badge, gauges })
}

fn health(member: &v1::Member) -> Badge {
    match member.health() {
        _ if member.state_differs => Badge::bad("State differs"),
        MemberHealth::Healthy | MemberHealth::Lagging if member.stopping => Badge::warn("Stopping"),
        MemberHealth::Healthy => Badge::good("Healthy"),
        MemberHealth::Lagging => Badge::warn("Lagging"),
        MemberHealth::Unreachable => Badge::bad("Unreachable"),
        MemberHealth::Dead => Badge::bad("Dead"),
        MemberHealth::Quarantined => Badge::bad("Quarantined"),
        MemberHealth::Unknown | MemberHealth::Unspecified => Badge::neutral("Unknown"),
    }
}

fn role(member: &v1::Member) -> &'static str {
    match member.role() {
        _ if member.kind() == MemberKind::Joining => "Joining",
        NodeRole::Leader => "Leader",
        NodeRole::Follower => "Follower",
        NodeRole::Candidate => "Candidate",
        NodeRole::Learner => "Learner",
        NodeRole::Unspecified => "–",
    }
}

fn last_contact(member: &v1::Member) -> Option<String> {
    member.last_contact?.try_into().ok().map(format::duration)
}
