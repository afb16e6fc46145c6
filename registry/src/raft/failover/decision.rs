//! Chooses the successor of a crashed leader. No clock and no I/O.

use std::collections::BTreeSet;

use crate::raft::status::{Leadership, LogPosition};

/// A voter's response to a poll.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report {
    pub(super) voter: u64,
    pub(super) vote: Leadership,
    pub(super) last_log: Option<LogPosition>,
    /// True if the voter observed the crash itself.
    pub(super) is_witness: bool,
}

/// The result of a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// This voter should campaign.
    Successor(u64),
    /// Too few voters witnessed the crash.
    NoQuorum,
    /// Another election has already started.
    Superseded,
}

/// Requires a majority of witnesses in every voter set, and picks the witness with the most recent log, then
/// the highest ID. All witnesses can vote for that candidate, so the logs of other voters do not matter.
pub(super) fn decide(leader: Leadership, voter_sets: &[BTreeSet<u64>], reports: &[Report]) -> Decision {
    if reports.iter().any(|report| report.vote > leader) {
        return Decision::Superseded;
    }
    let witnesses = reports.iter().filter(|report| report.is_witness && report.vote == leader);
    let ids: BTreeSet<u64> = witnesses.clone().map(|report| report.voter).collect();
    let has_quorum = voter_sets.iter().all(|voters| 2 * voters.intersection(&ids).count() > voters.len());
    match witnesses.max_by_key(|report| (report.last_log, report.voter)) {
        Some(best) if has_quorum => Decision::Successor(best.voter),
        _ => Decision::NoQuorum,
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{NoQuorum, Successor, Superseded};
    use super::*;

    const LEADER: Leadership = Leadership { term: 4, node: 1 };
    const EARLIER: Leadership = Leadership { term: 3, node: 2 };

    fn witness(voter: u64, index: u64) -> Report {
        let last_log = Some(LogPosition { leadership: LEADER, index });
        Report { voter, vote: LEADER, last_log, is_witness: true }
    }

    fn among(voters: u64, reports: &[Report]) -> Decision {
        decide(LEADER, &[(1..=voters).collect()], reports)
    }

    #[test]
    fn most_recent_log_wins_then_highest_id() {
        assert_eq!(among(3, &[witness(2, 8), witness(3, 7)]), Successor(2));
        assert_eq!(among(3, &[witness(3, 8), witness(2, 8)]), Successor(3));
        let last_log = Some(LogPosition { leadership: EARLIER, index: 99 });
        assert_eq!(among(3, &[witness(2, 8), Report { last_log, ..witness(3, 0) }]), Successor(2));
    }

    #[test]
    fn quorum_counts_all_voters_including_the_leader() {
        for (voters, needed) in [(3, 2), (4, 3), (5, 3), (7, 4)] {
            let reports: Vec<_> = (2..2 + needed).map(|voter| witness(voter, 8)).collect();
            assert_eq!(among(voters, &reports), Successor(1 + needed));
            assert_eq!(among(voters, &reports[1..]), NoQuorum);
        }
    }

    #[test]
    fn only_witnesses_of_this_leadership_count() {
        for other in
            [Report { is_witness: false, ..witness(5, 9) }, Report { vote: EARLIER, ..witness(5, 9) }]
        {
            assert_eq!(among(5, &[witness(2, 8), witness(3, 8), other]), NoQuorum);
            assert_eq!(among(5, &[witness(2, 8), witness(3, 8), witness(4, 8), other]), Successor(4));
        }
    }

    #[test]
    fn joint_membership_needs_both_majorities() {
        let sets = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let reports = [witness(2, 8), witness(3, 8), witness(4, 8)];
        assert_eq!(decide(LEADER, &sets, &reports[..2]), NoQuorum);
        assert_eq!(decide(LEADER, &sets, &reports), Successor(4));
    }

    #[test]
    fn election_in_progress_is_not_disturbed() {
        let candidate = Report { vote: Leadership { term: 5, node: 5 }, ..witness(5, 8) };
        assert_eq!(among(5, &[witness(2, 8), witness(3, 8), witness(4, 8), candidate]), Superseded);
    }
}
