//! Classifies a member's health and suggests a remedy.

use std::time::Duration;

use registry_proto::internal::NodeState;
use registry_proto::v1::MemberHealth;
use tokio::time::Instant;

use crate::cluster::health::MemberReport;

/// A member that is more entries behind the leader counts as lagging.
const LAGGING_ENTRIES: u64 = 10_000;

/// The leader's information about another member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Evidence<'a> {
    /// Whether the member is in the Raft membership. If not, it is being admitted.
    pub(super) in_raft: bool,
    /// The time since its last heartbeat response.
    pub(super) since_contact: Option<Duration>,
    /// The number of log entries that it is behind.
    pub(super) lag: Option<u64>,
    /// The progress of the snapshot that it is receiving.
    pub(super) snapshot_percent: Option<u8>,
    /// The probe results.
    pub(super) report: Option<&'a MemberReport>,
    /// Whether its state differs from the leader's at the same log index.
    pub(super) state_differs: bool,
}

impl Evidence<'_> {
    /// Returns the health and its explanation. `lease` is `election_timeout_max`.
    pub(super) fn classify(&self, lease: Duration, now: Instant) -> (MemberHealth, String) {
        let (health, detail) = self.classify_contact(lease, now);
        if !self.state_differs {
            return (health, detail);
        }
        let alert = "state differs from the leader's at the same log index; report this bug and replace the member's disk";
        let detail = if detail.is_empty() { alert.to_owned() } else { format!("{alert}; {detail}") };
        (health, detail)
    }

    fn classify_contact(&self, lease: Duration, now: Instant) -> (MemberHealth, String) {
        if let Some(reason) = self.report.and_then(MemberReport::quarantine) {
            return (MemberHealth::Quarantined, reason.to_owned());
        }
        if let Some(report) = self.report.filter(|report| report.is_dead) {
            return (MemberHealth::Dead, dead_detail(report, now));
        }
        if !self.in_raft {
            return match self.report.map(|report| (report.last_answer, report.failures_in_row)) {
                Some((Some(_), 0)) => (MemberHealth::Lagging, "being admitted".to_owned()),
                _ => (
                    MemberHealth::Unreachable,
                    "being admitted but not responding; check that the node is running".to_owned(),
                ),
            };
        }
        match (self.since_contact, self.lag) {
            (None, _) => (
                MemberHealth::Unreachable,
                "no contact since the last election; check that the node is running and reachable".to_owned(),
            ),
            (Some(elapsed), _) if elapsed > lease => {
                let seconds = elapsed.as_secs_f64();
                let detail =
                    format!("no contact for {seconds:.1} s; check that the node is running and reachable");
                (MemberHealth::Unreachable, detail)
            }
            (Some(_), lag) => self.classify_progress(lag),
        }
    }

    fn classify_progress(&self, lag: Option<u64>) -> (MemberHealth, String) {
        let stopping =
            self.report.and_then(|report| report.answer.as_ref()).is_some_and(|answer| answer.stopping);
        match (self.snapshot_percent, lag) {
            (Some(percent), _) => {
                (MemberHealth::Lagging, format!("receiving a snapshot ({percent}% complete)"))
            }
            (None, Some(lag)) if lag > LAGGING_ENTRIES => {
                (MemberHealth::Lagging, format!("catching up ({lag} log entries behind)"))
            }
            _ => match self.report.and_then(MemberReport::not_ready) {
                _ if stopping => (MemberHealth::Lagging, "not ready: shutting down".to_owned()),
                Some(reason) => (MemberHealth::Lagging, format!("not ready: {reason}")),
                None => (MemberHealth::Healthy, String::new()),
            },
        }
    }
}

fn dead_detail(report: &MemberReport, now: Instant) -> String {
    let since = report.failing_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
    let seconds = since.as_secs();
    match report.occupant.as_ref() {
        Some(other) => {
            let state = match other.state {
                NodeState::Pristine => "an empty node",
                NodeState::Removed => "a removed node",
                _ => "another node",
            };
            format!("no response for {seconds} s; {state} is running at its address")
        }
        None => format!("no response for {seconds} s; restart the node with its disk, or replace it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::health::MemberAnswer;

    const LEASE: Duration = Duration::from_millis(300);

    fn classify(evidence: Evidence<'_>) -> (MemberHealth, String) {
        let now = Instant::now() + Duration::from_secs(100);
        evidence.classify(LEASE, now)
    }

    fn reachable() -> Evidence<'static> {
        Evidence { in_raft: true, since_contact: Some(Duration::ZERO), lag: Some(0), ..Evidence::default() }
    }

    fn probe_response(state: NodeState, quarantine: &str) -> MemberAnswer {
        MemberAnswer { state, quarantine: quarantine.into(), ..MemberAnswer::default() }
    }

    #[test]
    fn dead_member_is_distinguished_from_an_unreachable_one() {
        let report =
            MemberReport { is_dead: true, failing_since: Some(Instant::now()), ..MemberReport::default() };
        let unreachable = Evidence { since_contact: Some(Duration::from_secs(70)), ..reachable() };
        assert_eq!(classify(unreachable).0, MemberHealth::Unreachable);
        let (health, detail) = classify(Evidence { report: Some(&report), ..unreachable });
        assert_eq!(health, MemberHealth::Dead);
        assert!(detail.contains("for 100 s") || detail.contains("for 99 s"), "{detail}");
    }

    #[test]
    fn quarantine_reason_is_reported_even_for_a_dead_member() {
        let member = MemberReport {
            answer: Some(probe_response(NodeState::Quarantined, "the log is damaged")),
            ..MemberReport::default()
        };
        let status = classify(Evidence { report: Some(&member), ..reachable() });
        assert_eq!(status, (MemberHealth::Quarantined, "the log is damaged".to_owned()));
        let lost = MemberReport {
            is_dead: true,
            failures_in_row: 40,
            occupant: Some(probe_response(NodeState::DiskLost, "the log is gone")),
            ..MemberReport::default()
        };
        let status = classify(Evidence { report: Some(&lost), ..reachable() });
        assert_eq!(status, (MemberHealth::Quarantined, "the log is gone".to_owned()));
    }

    #[test]
    fn joining_member_is_not_healthy() {
        let responding = MemberReport { last_answer: Some(Instant::now()), ..MemberReport::default() };
        let joining = Evidence { report: Some(&responding), ..Evidence::default() };
        assert_eq!(classify(joining).0, MemberHealth::Lagging);
        assert_eq!(classify(Evidence::default()).0, MemberHealth::Unreachable);
    }

    #[test]
    fn unready_member_is_not_healthy() {
        let response = MemberAnswer { not_ready_because: "no leader".into(), ..MemberAnswer::default() };
        let report = MemberReport { answer: Some(response), ..MemberReport::default() };
        let status = classify(Evidence { report: Some(&report), ..reachable() });
        assert_eq!(status, (MemberHealth::Lagging, "not ready: no leader".to_owned()));
    }

    #[test]
    fn snapshot_progress_is_reported() {
        let (health, detail) = classify(Evidence { snapshot_percent: Some(40), lag: None, ..reachable() });
        assert_eq!(health, MemberHealth::Lagging);
        assert!(detail.contains("40%"), "{detail}");
    }

    #[test]
    fn state_mismatch_is_reported_even_for_a_healthy_member() {
        let (health, detail) = classify(Evidence { state_differs: true, ..reachable() });
        assert_eq!(health, MemberHealth::Healthy);
        assert!(detail.contains("differs"), "{detail}");
    }
}
