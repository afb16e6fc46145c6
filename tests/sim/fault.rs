//! The faults of a simulation.

/// A failure, or an admin operation at a bad time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The leader's process is killed.
    KillLeader,
    /// The leader's machine loses power.
    LeaderLosesPower,
    /// Another node's machine loses power.
    PowerLoss,
    /// All machines lose power at once.
    TotalPowerLoss,
    /// A node loses its disk, or only its log.
    DiskLoss,
    /// A minority is cut off. Then a node that has the entries they miss loses its log, and is partitioned
    /// together with them.
    Amnesia,
    /// The leader is cut off from the other nodes, but not from clients.
    IsolateLeader,
    /// Another node is cut off from the other nodes.
    Isolate,
    /// The leader's messages to other nodes are dropped.
    MuteLeader,
    /// Other nodes' messages to the leader are dropped.
    DeafLeader,
    /// Two nodes are cut off from each other.
    CutPair,
    /// A firewall rejects traffic between two nodes, so they notice at once.
    RefusePair,
    /// A firewall makes the leader look crashed to all other nodes, while clients still reach it.
    RefuseLeader,
    /// The nodes are split into two partitions.
    Split,
    /// The nodes are split, and for the leader the names of the larger partition resolve to a node in its
    /// own, as when a cached address has been reassigned.
    Impostor,
    /// A node's messages are held back and then delivered all at once.
    Hold,
    /// Messages are delayed.
    Slow,
    /// Messages are lost, which stalls their connections.
    Loss,
    /// Clients are cut off from all nodes, so owners cannot renew.
    CutClients,
    /// All nodes and clients freeze for a minute.
    Freeze,
    /// The leader's machine is suspended, which stops its monotonic clock. It wakes up cut off from the other
    /// nodes.
    Sleep,
    /// Leadership is transferred.
    Transfer,
    /// A node writes a snapshot.
    Snapshot,
    /// Two of five or more members are removed, and rejoin under new IDs.
    Removal,
}

impl Fault {
    /// Whether the fault destroys a replica, and may therefore be injected only while all replicas are
    /// healthy.
    pub fn destroys_replica(self) -> bool {
        matches!(self, Fault::DiskLoss | Fault::Amnesia | Fault::Removal)
    }

    /// Whether the fault applies to a cluster of this size.
    pub fn is_possible(self, nodes: usize) -> bool {
        // With three nodes, the smaller partition has no second node to act as the impostor, and two members
        // cannot be removed.
        nodes >= 5 || !matches!(self, Fault::Impostor | Fault::Removal)
    }
}

/// All faults, repeated according to their weight.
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
