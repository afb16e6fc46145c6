//! State hashes (I12): nodes that have applied the same log entries hold the same state.

use std::collections::BTreeMap;

use super::history::{History, StateHash};
use super::violation::Violation;

/// Compares the hashes that were reported for each log index.
pub fn check(history: &History) -> Vec<Violation> {
    let mut first: BTreeMap<u64, &StateHash> = BTreeMap::new();
    let mut violations = Vec::new();
    for reported in &history.hashes {
        let known = first.entry(reported.index).or_insert(reported);
        if known.hash != reported.hash {
            let detail = format!(
                "after entry {} {} has {:02x?} (at {:?}), {} has {:02x?} (at {:?})",
                reported.index, reported.node, reported.hash, reported.at, known.node, known.hash, known.at
            );
            violations.push(Violation::new("I12", detail));
        }
    }
    violations
}
