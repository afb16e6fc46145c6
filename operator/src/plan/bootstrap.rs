//! Bootstraps the cluster once, with all voters, and never if any disk has belonged to a member.

use crate::crd::status::Progressing;
use crate::observed::{NodeState, ObservedPod};

use super::Step;
use super::flow::{Activity, Flow};
use super::objects::scale;
use super::view::{Identity, View, node_report};

/// Bootstraps the cluster if necessary, and blocks later rules until that is done.
pub(super) fn bootstrap(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let prepared_id = match &view.identity {
        Identity::Bootstrapped(_) => return Flow::Nothing,
        Identity::Ambiguous(ids) => {
            let message = format!(
                "the volumes belong to different registry clusters ({}), none with a leader: delete the claims \
                 of the unwanted clusters",
                ids.join(", ")
            );
            return Flow::Hold(Activity::new(Progressing::Blocked, message));
        }
        Identity::NotBootstrapped(prepared_id) => prepared_id,
    };
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    let wait =
        |pod: &str, message: String| Flow::Hold(Activity::on(Progressing::Bootstrapping, pod, message));
    if set.replicas < seen.spec.replicas {
        return scale(view, seen.spec.replicas, Progressing::Bootstrapping);
    }
    let surplus = || seen.pods.iter().filter(|pod| pod.ordinal >= seen.spec.replicas);
    if let Some(pod) = surplus().find(|pod| !is_empty_disk(pod) && !pod.deleting) {
        return wait(&pod.name, format!("unexpected pod {} may hold data: inspect its volume", pod.name));
    }
    if set.replicas > seen.spec.replicas {
        return scale(view, seen.spec.replicas, Progressing::Bootstrapping);
    }
    if let Some(pod) = surplus().next() {
        return wait(&pod.name, format!("waiting for unexpected pod {} to terminate", pod.name));
    }
    for ordinal in 0..seen.spec.replicas {
        let name = seen.pod_name(ordinal);
        match seen.pod(ordinal).filter(|pod| !pod.deleting) {
            None => return wait(&name, format!("waiting for pod {name}")),
            Some(pod) if view.is_foreign(pod) => {
                let message = format!("the volume of {name} belongs to another registry cluster");
                return Flow::Hold(Activity::on(Progressing::Blocked, &name, message));
            }
            Some(pod) => match node_report(pod).map(|node| node.state) {
                Some(NodeState::Pristine | NodeState::Prepared | NodeState::Adopted) => {}
                _ => return wait(&name, format!("waiting for {name} to respond")),
            },
        }
    }
    let pods = (0..seen.spec.replicas).map(|ordinal| seen.pod_name(ordinal)).collect();
    let step = match &seen.before.cluster_id {
        None => {
            let cluster_id = prepared_id.clone().unwrap_or_else(|| seen.new_cluster_id.clone());
            Step::RecordBootstrap { cluster_id, pods }
        }
        Some(cluster_id) => Step::Initialize { cluster_id: cluster_id.clone(), pods },
    };
    Flow::step(step, Progressing::Bootstrapping, None)
}

fn is_empty_disk(pod: &ObservedPod) -> bool {
    node_report(pod).is_some_and(|node| node.state == NodeState::Pristine)
}
