//! Asks the members which feature levels they support. Works on any node, not only on the leader.

use std::time::Duration;

use registry_proto::internal::NodeState;
use tokio::time::Instant;

use super::probe::NonRaftClients;
use super::report::Outcome;
use super::{MemberAnswer, MemberHealth};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits the probes that rejected client requests can cause.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The result of probing another member.
#[derive(Debug, Clone)]
pub(crate) struct Surveyed {
    pub(crate) node_id: String,
    /// `None` if the member is unreachable, quarantined or shutting down: it may come back with any binary.
    pub(crate) response: Option<MemberAnswer>,
}

impl MemberHealth {
    /// Probes every other member now, including learners and members that are being admitted. Sorted by name.
    pub(crate) async fn survey(&self) -> Vec<Surveyed> {
        let targets = self.targets();
        let round = self.round(&targets, &mut NonRaftClients::default(), PROBE_TIMEOUT).await;
        let members = round.into_iter().filter_map(|(id, _, outcome)| {
            let response = match outcome {
                Outcome::Responded(response) => Some(response),
                Outcome::Occupied(_) | Outcome::Silent => None,
            };
            let response = response.filter(|found| !found.stopping && found.state != NodeState::Quarantined);
            Some(Surveyed { node_id: targets.get(&id)?.node_id.clone(), response })
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        members
    }

    /// Names of the other members that are not known to support `level`, for error messages. The result may
    /// be a second old.
    pub async fn members_below(&self, level: u32) -> Vec<String> {
        let mut cache = self.shared.last_survey.lock().await;
        if cache.as_ref().is_none_or(|(at, _)| at.elapsed() > CACHE_TTL) {
            let members = self.survey().await;
            *cache = Some((Instant::now(), members));
        }
        let members = cache.iter().flat_map(|(_, members)| members);
        members
            .filter(|member| {
                member.response.as_ref().is_none_or(|found| found.supported_feature_level < level)
            })
            .map(|member| member.node_id.clone())
            .collect()
    }
}
