//! Kills a leader and reports how it was replaced.

use std::time::Duration;

use crate::api::leased;
use crate::cluster::Cluster;

/// The trigger of an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// A quorum witnessed the crash.
    Fast,
    /// The election timeout elapsed.
    Timeout,
}

/// Kills the leader, and checks that every survivor accepts writes and has lost none. Call once per cluster.
pub async fn kill_leader(cluster: &mut Cluster) -> Election {
    let leader = cluster.leader().await;
    let survivors: Vec<_> = (0..cluster.nodes.len()).filter(|index| *index != leader).collect();
    let mut written = 0;
    let mut write_and_read = async |cluster: &Cluster| {
        for api in survivors.iter().map(|index| cluster.api(*index)) {
            written += 1;
            api.register_with_retries(&leased("failover", "127.0.0.1", written, Duration::ZERO)).await;
            assert_eq!(api.instances("failover").await.len(), written as usize);
        }
    };
    // A linearizable read uses the connection that the follower monitors, so it is open afterwards.
    write_and_read(cluster).await;
    cluster.nodes[leader].kill();
    write_and_read(cluster).await;
    for index in survivors {
        if cluster.nodes[index].metric("registry_raft_fast_failovers_total").await > Some(0.0) {
            return Election::Fast;
        }
    }
    Election::Timeout
}
