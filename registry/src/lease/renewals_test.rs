use tokio::time::{sleep, timeout};

use super::*;
use crate::error::LeaderHint;
use crate::lease::expiry;
use crate::testbed::{LEADERSHIP, ProposalOutcome, Testbed, target};

const TTL_MS: u64 = 5_000;
const NONE: [u64; 0] = [];

async fn leader() -> (Arc<Testbed>, Renewals) {
    let testbed = Testbed::new(1_000);
    tokio::spawn(expiry::run(testbed.leases.clone(), testbed.clone()));
    while testbed.leases.leadership() != Some(LEADERSHIP) {
        sleep(Duration::from_millis(10)).await;
    }
    let renewals = Renewals::new(testbed.leases.clone(), testbed.clone(), Forwarder::disconnected());
    (testbed, renewals)
}

fn in_seconds(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

async fn renew(renewals: &Renewals, ids: &[u64], deadline: Instant) -> Result<Vec<u64>, Error> {
    renewals.renew(ids, renewals.receive(ids), deadline).await
}

#[tokio::test(start_paused = true)]
async fn renewal_keeps_leases_alive_and_lists_ended_ones() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    let silent = testbed.register("a", "2", TTL_MS);
    for _ in 0..20 {
        sleep(Duration::from_secs(4)).await;
        assert_eq!(renew(&renewals, &[lease], in_seconds(5)).await.unwrap(), NONE);
    }
    assert_eq!(renew(&renewals, &[silent, lease, 99], in_seconds(5)).await.unwrap(), [silent, 99]);
}

#[tokio::test(start_paused = true)]
async fn no_renewal_is_acknowledged_without_a_quorum() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.quorum.send_replace(false);
    let early = timeout(Duration::from_secs(1), renew(&renewals, &[lease], in_seconds(5))).await;
    assert!(early.is_err(), "acknowledged before a quorum round");
    assert!(matches!(renew(&renewals, &[lease], in_seconds(5)).await, Err(Error::NoQuorum)));
    testbed.quorum.send_replace(true);
    assert_eq!(renew(&renewals, &[lease], in_seconds(5)).await.unwrap(), NONE);
}

#[tokio::test(start_paused = true)]
async fn deadline_moves_on_arrival_not_on_response() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    sleep(Duration::from_millis(4_900)).await;
    let received = renewals.receive(&[lease]);
    // The quorum round and the response come long after the old deadline.
    sleep(Duration::from_secs(4)).await;
    assert_eq!(renewals.renew(&[lease], received, in_seconds(5)).await.unwrap(), NONE);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(
        renew(&renewals, &[lease], in_seconds(5)).await.unwrap(),
        [lease],
        "4.9 s + 5 s + 2 s have passed"
    );
}

#[tokio::test(start_paused = true)]
async fn renewal_waits_for_an_in_flight_expire() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Pending);
    sleep(Duration::from_secs(7)).await;
    let waits = timeout(Duration::from_secs(1), renew(&renewals, &[lease], in_seconds(60))).await;
    assert!(waits.is_err(), "acknowledged while it may be expired");
    let renewal = tokio::spawn({
        let renewals = renewals.clone();
        async move { renew(&renewals, &[lease], in_seconds(60)).await }
    });
    sleep(Duration::from_secs(1)).await;
    testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    assert_eq!(renewal.await.unwrap().unwrap(), [lease]);
}

#[tokio::test(start_paused = true)]
async fn leadership_loss_during_expiry_leaves_the_renewal_undecided() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Pending);
    sleep(Duration::from_secs(7)).await;
    let renewal = tokio::spawn({
        let renewals = renewals.clone();
        // `renew_here` never forwards, so the loss of leadership surfaces as an error.
        let received = renewals.receive(&[lease]);
        async move { renewals.renew_here(&[lease], &received, in_seconds(60)).await }
    });
    sleep(Duration::from_secs(2)).await;
    testbed.leadership.send_replace(None);
    assert!(matches!(renewal.await.unwrap(), Err(Error::NotLeader)));
}

#[tokio::test(start_paused = true)]
async fn renewal_fails_while_the_expire_outcome_is_unknown() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Unknown);
    sleep(Duration::from_secs(7)).await;
    assert!(matches!(renew(&renewals, &[lease], in_seconds(2)).await, Err(Error::NoQuorum)));
    testbed.proposal_outcome.send_replace(ProposalOutcome::UnknownApplied);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(renew(&renewals, &[lease], in_seconds(2)).await.unwrap(), [lease]);
}

#[tokio::test(start_paused = true)]
async fn follower_never_acknowledges_a_renewal_locally() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.leadership.send_replace(None);
    let received = renewals.receive(&[lease]);
    assert!(matches!(renewals.renew_here(&[lease], &received, in_seconds(5)).await, Err(Error::NotLeader)));
}

#[tokio::test(start_paused = true)]
async fn heartbeat_by_instance_renews_and_describes_its_lease() {
    let (testbed, renewals) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    let beat = renewals.heartbeat_here(&target("a", "1"), Instant::now(), in_seconds(5)).await.unwrap();
    let instance = testbed.state().instance("default", "a", "1").cloned().unwrap();
    assert_eq!(beat.response.lease_id, lease);
    assert_eq!(beat.response.incarnation, instance.incarnation);
    assert_eq!(beat.response.state, v1::InstanceState::Up as i32);
    assert_eq!(beat.response.remaining_ttl, Some(convert::duration(Duration::from_millis(TTL_MS))));
    for _ in 0..10 {
        sleep(Duration::from_secs(4)).await;
        renewals.heartbeat_here(&target("a", "1"), Instant::now(), in_seconds(5)).await.unwrap();
    }
    let by_lease = Target { lease_id: lease, ..Target::default() };
    let beat = renewals.heartbeat_here(&by_lease, Instant::now(), in_seconds(5)).await.unwrap();
    assert_eq!((beat.response.lease_id, beat.response.incarnation, beat.response.state), (lease, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn heartbeat_with_stale_incarnation_renews_nothing() {
    let (testbed, renewals) = leader().await;
    testbed.register("a", "1", TTL_MS);
    let stale = Target { incarnation: 77, ..target("a", "1") };
    let start = Instant::now();
    while testbed.state().counts().total > 0 {
        let rejected = renewals.heartbeat_here(&stale, Instant::now(), in_seconds(5)).await;
        assert!(
            matches!(rejected, Err(Error::StaleIncarnation { .. } | Error::LeaseExpired)),
            "{rejected:?}"
        );
        sleep(Duration::from_millis(100)).await;
        assert!(start.elapsed() < Duration::from_secs(8));
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeat_of_permanent_instance_returns_no_ttl() {
    let (testbed, renewals) = leader().await;
    testbed.register("a", "1", 0);
    let beat = renewals.heartbeat_here(&target("a", "1"), Instant::now(), in_seconds(5)).await.unwrap();
    assert_eq!(beat.response.remaining_ttl, None);
    let absent = renewals.heartbeat_here(&target("a", "2"), Instant::now(), in_seconds(5)).await;
    assert!(matches!(absent, Err(Error::LeaseExpired)));
}

#[test]
fn forwarded_and_local_rejections_share_a_metric_label() {
    let rejection = Error::LeaseExpired.into_status(&LeaderHint::default());
    for (error, label) in [
        (Error::LeaseExpired, "ended"),
        (Error::Answered(Box::new(rejection)), "ended"),
        (Error::NoQuorum, "failed"),
    ] {
        assert_eq!(outcome(&Err(error)), label);
    }
}
