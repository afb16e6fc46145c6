//! Rare events that a campaign must reach. Otherwise its runs would prove nothing about them.

use std::collections::BTreeSet;

use registry_proto::v1::WatchKind;

use crate::fault::Fault;
use crate::observer::Seen;
use crate::run::Outcome;

/// A rare event in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RareEvent {
    /// A node fell so far behind that it received a snapshot.
    SnapshotInstalled,
    /// The cluster was in a joint configuration.
    JointConfiguration,
    /// A wiped or removed node became a voter again under a new ID.
    Readmission,
    /// A watch resumed from a compacted revision and received a new snapshot.
    CompactedWatch,
    /// A watch was ended because its reader was too slow.
    SlowWatch,
    /// The mass-expiry guard protected instances.
    ProtectedService,
    /// A log ended in a torn write.
    TornLog,
    /// A second leader was elected.
    Failover,
    /// A leader was replaced without waiting for its lease.
    FastFailover,
    /// An admin call transferred leadership.
    Transfer,
    /// An admin call triggered a snapshot.
    Snapshot,
    /// Two members were removed manually.
    Removal,
}

impl RareEvent {
    /// Events that a few runs reach.
    pub const COMMON: [Self; 10] = [
        Self::SnapshotInstalled,
        Self::JointConfiguration,
        Self::Readmission,
        Self::CompactedWatch,
        Self::SlowWatch,
        Self::ProtectedService,
        Self::Failover,
        Self::FastFailover,
        Self::Transfer,
        Self::Snapshot,
    ];
    /// Events that take about a hundred runs.
    pub const RARE: [Self; 2] = [Self::TornLog, Self::Removal];

    /// The events that a run reached.
    pub fn of(outcome: &Outcome) -> BTreeSet<Self> {
        let log = outcome.log.text();
        let messages = || outcome.history.watches.iter().flat_map(|watch| &watch.messages);
        let mut coverage = BTreeSet::new();
        let mut note = |event, holds: bool| {
            if holds {
                coverage.insert(event);
            }
        };
        note(Self::SnapshotInstalled, log.contains("installed snapshot from the leader"));
        note(Self::TornLog, log.contains("truncated the unacknowledged tail of the log"));
        // Every node logs each election, so count distinct terms.
        let elected = log.lines().filter(|line| line.contains("a leader was elected"));
        let terms: BTreeSet<&str> = elected.filter_map(|line| line.split("term=").nth(1)).collect();
        note(Self::Failover, terms.len() > 1);
        note(Self::FastFailover, log.contains("fast failover completed"));
        note(Self::Transfer, outcome.faults.contains_key(&Fault::Transfer));
        note(Self::Snapshot, outcome.faults.contains_key(&Fault::Snapshot));
        note(Self::Removal, outcome.faults.contains_key(&Fault::Removal));
        // Replacing a voter uses a joint configuration, but only for a few milliseconds, so also look in the
        // log.
        let mut changes = log.lines().filter(|line| line.contains("membership changed"));
        let replaced = changes.any(|line| line.contains("} and remove {"));
        note(Self::JointConfiguration, replaced || outcome.seen.contains(&Seen::JointConfiguration));
        note(Self::Readmission, outcome.seen.contains(&Seen::Readmission));
        note(Self::CompactedWatch, messages().any(|(_, message)| message.kind() == WatchKind::Compacted));
        note(Self::SlowWatch, messages().any(|(_, message)| message.kind() == WatchKind::Resync));
        let events = messages().flat_map(|(_, message)| &message.changes).flat_map(|change| &change.events);
        let protected =
            events.filter_map(|event| event.instance.as_ref()).any(|instance| instance.protection.is_some());
        note(Self::ProtectedService, protected);
        coverage
    }
}
