//! The checker against a real state machine, in virtual time.

use std::time::Duration;

use registry_state::command::RaiseFeatureLevel;
use registry_state::{CheckKind, CheckStatus, FEATURE_LEVEL};
use tokio::time::sleep;

use super::*;
use crate::lease::expiry;
use crate::lease::replication::Replication;
use crate::raft::Leadership;
use crate::testbed::{ProposalOutcome, Testbed, register};

const SECOND: Duration = Duration::from_secs(1);

/// Drops all packets.
#[derive(Debug)]
struct BlackHole;

impl Network for BlackHole {
    fn connect(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(std::future::pending())
    }
}

struct Fixture {
    testbed: Arc<Testbed>,
    checks: Checks,
}

impl Fixture {
    /// The history holds one event, so that the checker must also recover from gaps.
    async fn start() -> Self {
        let testbed = Testbed::new(1);
        testbed.apply(Operation::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL }));
        let policy = Policy::new(vec!["127.0.0.0/8".parse().unwrap()]);
        let prober = Prober::new(policy, Arc::new(BlackHole), None).unwrap();
        let checks = Checks::new(prober, ChecksConfig::default(), Metrics::new());
        tokio::spawn(expiry::run(testbed.leases.clone(), testbed.clone()));
        tokio::spawn(checks.clone().run(
            testbed.clone(),
            testbed.leases.clone(),
            testbed.leadership.subscribe(),
        ));
        sleep(SECOND).await;
        Self { testbed, checks }
    }

    /// Registers a passing check with a TTL or interval of 10 s.
    fn register(&self, service: &str, kind: CheckKind) {
        let Operation::Register(mut register) = register(service, "1", 0, "") else { unreachable!() };
        let registration = register.registration.as_mut().unwrap();
        registration.host = "127.0.0.1".into();
        let check = CheckDefinition {
            check_id: "check".into(),
            kind: kind.into(),
            initial_status: CheckStatus::Passing.into(),
            ..Default::default()
        };
        registration.checks = vec![match kind {
            CheckKind::Ttl => CheckDefinition { ttl_ms: 10_000, ..check },
            _ => CheckDefinition {
                interval_ms: 10_000,
                timeout_ms: 10_000,
                success_threshold: 1,
                failure_threshold: 1,
                ..check
            },
        }];
        self.testbed.apply(Operation::Register(register));
        self.checks.reset(&self.testbed.published());
    }

    fn instance(&self) -> Arc<InstanceRecord> {
        self.testbed.state().instance("default", "a", "1").unwrap().clone()
    }

    async fn status_after(&self, seconds: u32) -> CheckStatus {
        sleep(seconds * SECOND).await;
        self.instance().check_status()
    }

    async fn renew(&self) -> Result<(), Error> {
        let instance = self.instance();
        self.checks.renew(&instance, &instance.checks()[0], Instant::now() + SECOND).await
    }
}

#[tokio::test(start_paused = true)]
async fn ttl_restarts_after_report_failover_and_quorum_loss() {
    let fixture = Fixture::start().await;
    fixture.register("a", CheckKind::Ttl);
    sleep(8 * SECOND).await;
    fixture.renew().await.unwrap();
    sleep(8 * SECOND).await;
    fixture.testbed.leadership.send_replace(Some(Leadership { term: 2, node: 1 }));
    sleep(8 * SECOND).await;
    fixture.testbed.quorum.send_replace(false);
    sleep(60 * SECOND).await;
    fixture.testbed.quorum.send_replace(true);
    assert_eq!(fixture.status_after(9).await, CheckStatus::Passing);
    assert_eq!(fixture.status_after(3).await, CheckStatus::Critical);
}

#[tokio::test(start_paused = true)]
async fn report_waits_for_the_outcome_of_an_in_flight_expiry() {
    let fixture = Fixture::start().await;
    fixture.register("a", CheckKind::Ttl);
    for outcome in [ProposalOutcome::Pending, ProposalOutcome::Unknown] {
        fixture.testbed.proposal_outcome.send_replace(outcome);
        assert_eq!(fixture.status_after(12).await, CheckStatus::Passing);
        assert!(matches!(fixture.renew().await, Err(Error::NoQuorum)));
    }
    fixture.testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    fixture.renew().await.unwrap();
    assert_eq!(fixture.instance().check_status(), CheckStatus::Critical);
}

#[tokio::test(start_paused = true)]
async fn total_silence_is_withheld_but_a_sole_instance_turns_critical() {
    let fixture = Fixture::start().await;
    for service in ["a", "b", "c"] {
        fixture.register(service, CheckKind::Tcp);
    }
    assert_eq!(fixture.status_after(400).await, CheckStatus::Passing);
    fixture.testbed.deregister("b", "1");
    fixture.testbed.deregister("c", "1");
    assert_eq!(fixture.status_after(30).await, CheckStatus::Critical);
}
