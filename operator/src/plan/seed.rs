//! Seeding: while no pod runs, a Job writes a single-voter cluster to one volume. The other pods then join
//! as in a scale-up. Restore seeds from a backup, and [recovery](super::recovery) from the volume itself.

use crate::crd::status::Progressing;
use crate::observed::{JobState, Observed};

use super::flow::{Activity, Flow};
use super::objects::{refusal, scale};
use super::view::View;
use super::{Step, recovery};

/// Key under which a rejected seed Job is recorded.
pub(crate) const SEED_LABEL: &str = "the restore or recovery Job";

/// Whether a missing StatefulSet must be created without pods.
pub(super) fn needs_stopped_pods(seen: &Observed) -> bool {
    recovery::is_offline(&seen.jobs.recovery) || (is_restoring(seen) && seen.pods.is_empty())
}

fn is_restoring(seen: &Observed) -> bool {
    seen.jobs.wants_restore && !seen.before.bootstrapped
}

/// Deletes obsolete Jobs. Even a finished pod keeps its claim from being deleted.
pub(super) fn clean_up(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let Some(job) = seen.jobs.obsolete.first().filter(|_| !seen.is_refused(SEED_LABEL)) else {
        return Flow::Nothing;
    };
    let step = Step::DeleteJob { name: job.name.clone(), uid: job.uid.clone() };
    Flow::step(step, Progressing::ApplyingObjects, None)
}

/// Bootstraps from a backup. Nothing else may proceed meanwhile, or it would bootstrap an empty cluster.
pub(super) fn restore(view: &View<'_>) -> Flow {
    let seen = view.seen;
    if !is_restoring(seen) || view.leader.is_some() {
        return Flow::Nothing;
    }
    let (reason, pod) = (Progressing::Restoring, seen.pod_name(0));
    if seen.own_set().is_none_or(|set| set.replicas > 0) {
        return Flow::Hold(Activity::on(
            reason,
            &pod,
            format!("waiting for {pod} to load the restored data"),
        ));
    }
    if seen.before.cluster_id.is_none() {
        if let Some(claim) = seen.claims.first() {
            let message = format!(
                "cannot restore while claim {} exists: delete the cluster's claims, or remove spec.bootstrap to \
                 use their data",
                claim.name
            );
            return Flow::Hold(Activity::new(Progressing::Blocked, message));
        }
        let step = Step::RecordBootstrap { cluster_id: seen.new_cluster_id.clone(), pods: vec![pod] };
        return Flow::step(step, reason, None);
    }
    // One pod first: under required anti-affinity, another could take the node of its local volume.
    if has_succeeded(seen) { scale_or_hold(view, 1, reason) } else { run_job(seen, &pod, reason) }
}

pub(super) fn has_succeeded(seen: &Observed) -> bool {
    seen.jobs.seed.as_ref().is_some_and(|job| job.state == JobState::Succeeded)
}

/// Creates the seed Job for the volume of `pod`, or waits for it.
pub(super) fn run_job(seen: &Observed, pod: &str, reason: Progressing) -> Flow {
    match &seen.jobs.seed {
        None if seen.is_refused(SEED_LABEL) => rejected(seen, reason),
        None => Flow::step(Step::CreateJob { pod: pod.to_owned() }, reason, Some(pod)),
        Some(job) => Flow::Hold(match job.problem() {
            Some(problem) => Activity::on(Progressing::JobFailed, pod, problem),
            None => Activity::on(reason, pod, format!("waiting for Job {}", job.name)),
        }),
    }
}

/// Scales the StatefulSet, and holds up all other work if that is rejected.
pub(super) fn scale_or_hold(view: &View<'_>, replicas: u32, reason: Progressing) -> Flow {
    match scale(view, replicas, reason) {
        Flow::Nothing => rejected(view.seen, reason),
        flow => flow,
    }
}

fn rejected(seen: &Observed, reason: Progressing) -> Flow {
    Flow::Hold(refusal(seen).unwrap_or_else(|| Activity::new(reason, "waiting for the StatefulSet")))
}
