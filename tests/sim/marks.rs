//! Rare things that runs have to come by. Faults that never reach them would prove nothing about them.

use std::collections::BTreeSet;

use registry_proto::v1::WatchKind;

use crate::fault::Fault;
use crate::run::Outcome;
use crate::scout::Seen;

/// Something rare that happened in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A node was so far behind that it got a snapshot.
    SnapshotInstalled,
    /// Two sets of voters decided together.
    JointConfiguration,
    /// A node without its disk, or one that was removed, votes again under a new id.
    Readmission,
    /// A watch resumed from a revision that was gone, and got a new view.
    CompactedWatch,
    /// A watch was read so slowly that it ended.
    SlowWatch,
    /// The guard against mass expiry has kept instances.
    ProtectedService,
    /// A log ended in writes that were half done.
    TornLog,
    /// A leader was elected after the first one.
    Failover,
    /// A leader was replaced without waiting for its lease.
    FastFailover,
    /// An administrator moved the leadership.
    Transfer,
    /// An administrator asked for a snapshot, and got it.
    Snapshot,
    /// Two members were removed by hand.
    Removal,
}

impl Mark {
    /// Those that a few runs come by.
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
    /// Those that take a hundred.
    pub const RARE: [Self; 2] = [Self::TornLog, Self::Removal];

    /// Those of a run.
    pub fn of(outcome: &Outcome) -> BTreeSet<Self> {
        let log = outcome.log.text();
        let messages = || outcome.history.watches.iter().flat_map(|watch| &watch.messages);
        let mut marks = BTreeSet::new();
        let mut mark = |mark, holds: bool| {
            if holds {
                marks.insert(mark);
            }
        };
        mark(Self::SnapshotInstalled, log.contains("installed snapshot from the leader"));
        mark(Self::TornLog, log.contains("truncated the unacknowledged tail of the log"));
        // Each node tells it of each term.
        let elected = log.lines().filter(|line| line.contains("a leader was elected"));
        let terms: BTreeSet<&str> = elected.filter_map(|line| line.split("term=").nth(1)).collect();
        mark(Self::Failover, terms.len() > 1);
        mark(Self::FastFailover, log.contains("fast failover completed"));
        mark(Self::Transfer, outcome.faults.contains_key(&Fault::Transfer));
        mark(Self::Snapshot, outcome.faults.contains_key(&Fault::Snapshot));
        mark(Self::Removal, outcome.faults.contains_key(&Fault::Removal));
        // A voter in the place of another takes one; it lasts for a few milliseconds.
        let mut changes = log.lines().filter(|line| line.contains("membership changed"));
        let replaced = changes.any(|line| line.contains("} and remove {"));
        mark(Self::JointConfiguration, replaced || outcome.seen.contains(&Seen::JointConfiguration));
        mark(Self::Readmission, outcome.seen.contains(&Seen::Readmission));
        mark(Self::CompactedWatch, messages().any(|(_, message)| message.kind() == WatchKind::Compacted));
        mark(Self::SlowWatch, messages().any(|(_, message)| message.kind() == WatchKind::Resync));
        let events = messages().flat_map(|(_, message)| &message.changes).flat_map(|change| &change.events);
        let protected =
            events.filter_map(|event| event.instance.as_ref()).any(|told| told.protection.is_some());
        mark(Self::ProtectedService, protected);
        marks
    }
}
