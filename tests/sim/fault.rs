//! What can happen to a cluster of a simulation.

/// What can go wrong, or is asked of an administrator at a bad time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The process of the leader is killed.
    KillLeader,
    /// The machine of the leader loses power.
    LeaderLosesPower,
    /// The machine of any node loses power.
    PowerLoss,
    /// All machines lose power at once.
    TotalPowerLoss,
    /// A node loses its disk, or the log on it alone.
    DiskLoss,
    /// Some nodes are cut off; then one that has what they miss loses its log, and is alone with them.
    Amnesia,
    /// No other node reaches the leader; clients do.
    IsolateLeader,
    /// No other node reaches some other node.
    Isolate,
    /// Nothing that the leader sends to other nodes arrives.
    MuteLeader,
    /// The leader hears no other node.
    DeafLeader,
    /// Two nodes do not reach each other.
    CutPair,
    /// Two nodes refuse each other, as a firewall makes it: they hear so at once.
    RefusePair,
    /// A firewall makes the leader look crashed to all other nodes, while clients still reach it.
    RefuseLeader,
    /// The nodes fall into two parts.
    Split,
    /// The nodes fall into two parts, and names of the larger one lead to a node of the smaller one, as when an address
    /// is given away and a cache still has it.
    Impostor,
    /// Messages of a node are held up and arrive all at once.
    Hold,
    /// Messages take long.
    Slow,
    /// Messages get lost, and connections with them.
    Loss,
    /// No client reaches any node: owners cannot renew.
    CutClients,
    /// The whole world stands still for a minute.
    Freeze,
    /// The machine of the leader sleeps, and the clock that it measures time with does, too. When it wakes up, no other
    /// node reaches it.
    Sleep,
    /// Leadership is handed over.
    Transfer,
    /// A node writes a snapshot.
    Snapshot,
    /// Two of five or more members are removed, and come back under new ids.
    Removal,
}

impl Fault {
    /// True if the copies of all other nodes have to do for a while: it strikes only while all of them are there.
    pub fn takes_a_copy(self) -> bool {
        matches!(self, Fault::DiskLoss | Fault::Amnesia | Fault::Removal)
    }

    /// True if so many nodes are enough for it.
    pub fn is_possible(self, nodes: usize) -> bool {
        // Of three nodes the smaller part has nobody to take for another, and none can do without two.
        nodes >= 5 || !matches!(self, Fault::Impostor | Fault::Removal)
    }
}

/// Every fault, as often as it is to be drawn.
pub const BAG: &[Fault] = &[
    Fault::KillLeader,
    Fault::KillLeader,
    Fault::LeaderLosesPower,
    Fault::LeaderLosesPower,
    Fault::PowerLoss,
    Fault::PowerLoss,
    Fault::TotalPowerLoss,
    Fault::DiskLoss,
    Fault::Amnesia,
    Fault::IsolateLeader,
    Fault::IsolateLeader,
    Fault::Isolate,
    Fault::MuteLeader,
    Fault::DeafLeader,
    Fault::CutPair,
    Fault::RefusePair,
    Fault::RefuseLeader,
    Fault::Split,
    Fault::Impostor,
    Fault::Impostor,
    Fault::Hold,
    Fault::Slow,
    Fault::Loss,
    Fault::CutClients,
    Fault::Freeze,
    Fault::Sleep,
    Fault::Transfer,
    Fault::Transfer,
    Fault::Snapshot,
    Fault::Snapshot,
    Fault::Removal,
];
