//! Fast failover in clusters with members that do not support it.

use registry_tests::failover::{Election, kill_leader};

use crate::support::Version::{self, New};
use crate::support::{make_leader, start};

/// Kills the first node while it leads.
async fn election(versions: &[Version]) -> Election {
    let mut cluster = start(versions).await;
    make_leader(&cluster, 0).await;
    kill_leader(&mut cluster).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: use tests/upgrade/run"]
async fn old_voter_in_the_quorum_falls_back_to_the_election_timeout() {
    assert_eq!(election(&[New, Version::first(), New]).await, Election::Timeout);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs released binaries: use tests/upgrade/run"]
async fn upgraded_majority_replaces_an_old_leader_by_fast_failover() {
    assert_eq!(election(&[Version::first(), New, New, New, Version::first()]).await, Election::Fast);
}
