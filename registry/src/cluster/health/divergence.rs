//! Detects state divergence by comparing hashes at equal log indexes (P/O4, I12).

use std::collections::{BTreeMap, BTreeSet};

use super::MemberReport;
use crate::raft::HashMark;

/// A member whose state has just diverged from this node's, or matches it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Change {
    /// The member's Raft ID.
    pub raft_id: u64,
    /// Whether the states match now.
    pub agrees: bool,
    /// The log index at which the states were compared.
    pub index: u64,
}

/// Compares each member's newest hash with this node's at the same index, and updates `diverged`. A hash at
/// an index for which this node has none changes nothing.
pub(super) fn compare(
    reports: &BTreeMap<u64, MemberReport>,
    own: &[HashMark],
    diverged: &mut BTreeSet<u64>,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (raft_id, report) in reports {
        let Some(mark) = report.answer.as_ref().and_then(|response| response.hash_mark) else { continue };
        let Some(agrees) = agrees(own, mark) else { continue };
        let is_new = if agrees { diverged.remove(raft_id) } else { diverged.insert(*raft_id) };
        if is_new {
            changes.push(Change { raft_id: *raft_id, agrees, index: mark.index });
        }
    }
    changes
}

/// Whether a member's hash matches this node's at the same index. `None` if this node has no hash there.
fn agrees(own: &[HashMark], theirs: HashMark) -> Option<bool> {
    own.iter().find(|mark| mark.index == theirs.index).map(|mark| mark.hash == theirs.hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::health::MemberAnswer;

    fn mark(index: u64, hash: u64) -> HashMark {
        HashMark { index, hash }
    }

    fn report(mark: Option<HashMark>) -> MemberReport {
        let response = MemberAnswer { hash_mark: mark, ..MemberAnswer::default() };
        MemberReport { answer: Some(response), ..MemberReport::default() }
    }

    #[test]
    fn only_marks_of_the_same_index_are_compared() {
        let own = [mark(1024, 7), mark(2048, 8)];
        assert_eq!(agrees(&own, mark(1024, 7)), Some(true));
        assert_eq!(agrees(&own, mark(2048, 7)), Some(false));
        assert_eq!(agrees(&own, mark(3072, 7)), None);
        assert_eq!(agrees(&[], mark(1024, 7)), None);
    }

    #[test]
    fn divergence_is_reported_once_and_lasts_until_hashes_match() {
        let own = [mark(1024, 7), mark(2048, 8)];
        let mut diverged = BTreeSet::new();
        let mut check = |second_member: HashMark| {
            let reports = BTreeMap::from([
                (1, report(None)),
                (2, report(Some(second_member))),
                (3, report(Some(mark(2048, 8)))),
                (4, MemberReport::default()),
            ]);
            let changes = compare(&reports, &own, &mut diverged);
            (changes, diverged.iter().copied().collect::<Vec<_>>())
        };
        let change = |agrees, index| vec![Change { raft_id: 2, agrees, index }];
        assert_eq!(check(mark(1024, 7)), (vec![], vec![]));
        assert_eq!(check(mark(1024, 9)), (change(false, 1024), vec![2]));
        assert_eq!(check(mark(2048, 9)), (vec![], vec![2]), "already reported");
        assert_eq!(check(mark(4096, 8)), (vec![], vec![2]), "no hash to compare with");
        assert_eq!(check(mark(2048, 8)), (change(true, 2048), vec![]));
    }
}
