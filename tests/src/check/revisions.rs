//! Revisions (I13): within an epoch, no node's revision decreases, and incarnations increase with it.
//!
//! The I2 checker covers the order of writes and linearizable reads. This one checks the reads of each node.

use std::collections::{BTreeMap, BTreeSet};

use registry_proto::v1::{self, EventKind};

use super::history::{History, Response, Time};
use super::key::Key;
use super::timeline::Timeline;
use super::violation::Violation;

/// Checks epochs, per-node revisions and incarnations.
pub fn check(history: &History, timeline: &Timeline) -> Vec<Violation> {
    let mut violations: Vec<Violation> = epochs(history).into_iter().collect();
    violations.extend(nodes(history));
    violations.extend(incarnations(timeline));
    violations
}

/// All headers must name the same epoch and cluster, because no run starts a new epoch.
fn epochs(history: &History) -> Option<Violation> {
    let responses = history.operations.iter().filter_map(|call| call.response()?.header());
    let messages = history.watches.iter().flat_map(|watch| &watch.messages);
    let headers = responses.chain(messages.filter_map(|(_, message)| message.header.as_ref()));
    let epochs: BTreeSet<(u64, &str)> =
        headers.map(|header| (header.epoch, header.cluster_id.as_str())).collect();
    (epochs.len() > 1)
        .then(|| Violation::new("I13", format!("the history has several epochs or cluster IDs: {epochs:?}")))
}

/// A read served by one node.
struct Read {
    invoked: Time,
    ended: Time,
    revision: u64,
}

/// The revision that a process serves must never decrease.
fn nodes(history: &History) -> Vec<Violation> {
    let mut processes: BTreeMap<(&str, usize), Vec<Read>> = BTreeMap::new();
    for call in &history.operations {
        // Only reads reflect the node's own state. The response to a forwarded write may be ahead of it.
        let (Some(Response::Discovered(response)), Some(ended)) = (call.response(), call.ended) else {
            continue;
        };
        let Some(header) = &response.header else { continue };
        let starts = history.starts.get(&header.node_id).map_or(&[][..], Vec::as_slice);
        let process = starts.partition_point(|start| *start <= call.invoked);
        if starts.get(process).is_some_and(|next| *next <= ended) {
            // The node restarted during the call, so either process may have responded.
            continue;
        }
        let read = Read { invoked: call.invoked, ended, revision: header.revision };
        processes.entry((&header.node_id, process)).or_default().push(read);
    }
    let mut violations = Vec::new();
    for ((node, _), reads) in processes {
        let seen = reads.iter().map(|read| (read.ended, read.revision)).collect();
        let seen = super::observed::Observed::from(seen);
        for read in &reads {
            let known = seen.before(read.invoked);
            if read.revision < known {
                let detail = format!("{node} shows {} at {:?}, after {known}", read.revision, read.invoked);
                violations.push(Violation::new("I13", detail));
            }
        }
    }
    violations
}

/// The incarnation of an instance must increase with each new owner, even across a removal.
fn incarnations(timeline: &Timeline) -> Vec<Violation> {
    let mut highest: BTreeMap<&Key, u64> = BTreeMap::new();
    let mut violations = Vec::new();
    for (revision, events) in timeline.groups(0, timeline.last()) {
        for event in events.iter().filter(|event| event.kind != EventKind::Removed) {
            let incarnation = event.instance.incarnation;
            let known = highest.insert(&event.key, incarnation).unwrap_or(0);
            let new_owner = event.kind == EventKind::Added || event.cause == v1::EventCause::Replaced;
            let is_correct = if new_owner { incarnation == revision } else { incarnation == known };
            if !is_correct {
                let detail =
                    format!("{} has incarnation {incarnation} at {revision}, {known} before", event.key);
                violations.push(Violation::new("I13", detail));
            }
        }
    }
    violations
}
