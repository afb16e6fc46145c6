//! `Ready`, `Reconciling` and `Stalled`: the summary conditions that Helm 4 and Flux read through kstatus.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;

use super::conditions::{Conditions, render};
use super::reason::{ConditionStatus, Progressing, Reason as _};

const READY: &str = "Ready";
const RECONCILING: &str = "Reconciling";
const STALLED: &str = "Stalled";

impl Conditions {
    /// The three summary conditions, of which exactly one is true.
    pub(crate) fn kstatus(
        &self,
        all_replicas_ready: bool,
        before: &[Condition],
        generation: i64,
        now: Timestamp,
    ) -> [Condition; 3] {
        let (active, reason, message) = self.summary(all_replicas_ready);
        [READY, RECONCILING, STALLED].map(|type_| {
            let truth = if type_ == active { ConditionStatus::True } else { ConditionStatus::False };
            render(type_, truth, reason, message, (before, generation, now))
        })
    }

    /// The type, reason and message of the summary condition that is true.
    fn summary(&self, all_replicas_ready: bool) -> (&'static str, &'static str, &str) {
        use Progressing as P;
        let Self { available, progressing, .. } = self;
        let type_ = match progressing.reason {
            // Stalled fails a deployment at once. Unschedulable and Blocked are excluded because they
            // usually resolve without intervention, for example when an autoscaler adds a node.
            P::ImagePull
            | P::CrashLoop
            | P::JobFailed
            | P::FailedCreate
            | P::NameConflict
            | P::InvalidSpec
            | P::DeadlineExceeded => STALLED,
            P::Idle | P::Paused if available.reason.truth() != ConditionStatus::True => {
                return (RECONCILING, available.reason.as_str(), &available.message);
            }
            P::Idle if !all_replicas_ready => {
                return (RECONCILING, P::WaitingForMembers.as_str(), "waiting for all pods to become ready");
            }
            P::Idle | P::Paused => READY,
            _ => RECONCILING,
        };
        (type_, progressing.reason.as_str(), &progressing.message)
    }
}
