//! Single-node behavior: startup, and the order of publication, notification and reply.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier, Mutex, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use registry::process::environment::Environment;
use registry::raft::{
    Built, LogDisk, Observer, Outcome, ProposeError, Published, RaftOptions, StartError, build,
};
use registry::service::pending::Pending;
use registry_state::command::{Deregister, Registration, Target};
use registry_state::{Command, LeaseChange, Operation, RevisionEvents};
use tempfile::TempDir;
use tokio::task::{block_in_place, unconstrained};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{
    Recorder, TIMEOUT, command, init_cluster, members_at, options, propose, register, surroundings, wait_for,
};

async fn build_node(
    directory: &Path,
    joined: bool,
    observer: Arc<dyn Observer>,
) -> Result<Built, StartError> {
    let options = RaftOptions { joined, ..options(1, directory.to_owned()) };
    build(options, surroundings(1, &Environment::system(), LogDisk::Files, observer)).await
}

/// Raft cannot detect a voter that has lost its votes, so such a node must not return under its old ID
/// (P/N1).
#[tokio::test]
async fn member_with_a_lost_log_does_not_create_a_new_one() {
    let directory = TempDir::new().unwrap();
    let error = build_node(directory.path(), true, Arc::<Recorder>::default()).await.unwrap_err();
    assert!(matches!(error, StartError::DiskLost(_)), "{error}");
}

/// A removed member stops Raft, and stops it again when its process exits.
#[tokio::test]
async fn second_shutdown_returns_immediately() {
    let directory = TempDir::new().unwrap();
    let consensus =
        build_node(directory.path(), false, Arc::<Recorder>::default()).await.unwrap().run().await;
    consensus.shutdown().await;
    timeout(Duration::from_secs(5), consensus.shutdown()).await.expect("nothing is left to wait for");
}

/// Checks whether a proposal has already completed when observers are notified of its entry.
#[derive(Default)]
struct ReplyProbe {
    proposal: Mutex<Option<BoxFuture<'static, Result<Outcome, ProposeError>>>>,
    had_reply: OnceLock<bool>,
}

impl Observer for ReplyProbe {
    fn applied(&self, _: &Arc<Published>, events: &[Arc<RevisionEvents>], _: &[LeaseChange]) {
        // The first revision belongs to the proposal.
        if !events.is_empty()
            && let Some(proposal) = self.proposal.lock().unwrap().as_mut()
        {
            self.had_reply.get_or_init(|| proposal.now_or_never().is_some());
        }
    }

    fn reset(&self, _: &Arc<Published>) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reply_follows_publication_and_notification() {
    let directory = TempDir::new().unwrap();
    let probe = Arc::<ReplyProbe>::default();
    let consensus = build_node(directory.path(), false, probe.clone()).await.unwrap().run().await;
    consensus.initialize(members_at(&[(1, "127.0.0.1:1".to_owned())].into())).await.unwrap();
    propose(&consensus, &init_cluster()).await;

    let owned = consensus.clone();
    let mut proposal = async move { owned.propose(&register(1, 10), Instant::now() + TIMEOUT).await }.boxed();
    {
        // Holding the lock makes the observer wait until the proposal is stored.
        let mut slot = probe.proposal.lock().unwrap();
        assert!((&mut proposal).now_or_never().is_none(), "the proposal is in flight");
        *slot = Some(proposal);
    }
    let had_reply = wait_for("the entry", || probe.had_reply.get().copied()).await;
    assert!(!had_reply, "replied before observers were notified");
    let proposal = probe.proposal.lock().unwrap().take().unwrap();
    proposal.await.unwrap();
}

/// Blocks the apply task after it has published a batch.
#[derive(Default)]
struct Gate {
    is_closed: AtomicBool,
}

impl Observer for Gate {
    fn applied(&self, _: &Arc<Published>, _: &[Arc<RevisionEvents>], _: &[LeaseChange]) {
        // Let the tasks that wait for the published state run in the meantime.
        block_in_place(|| {
            while self.is_closed.load(Ordering::Relaxed) {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
    }

    fn reset(&self, _: &Arc<Published>) {}
}

/// An abandoned proposal stays in the queue, behind all earlier ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_proposal_stays_pending_until_applied() {
    let (directory, gate) = (TempDir::new().unwrap(), Arc::<Gate>::default());
    let consensus = build_node(directory.path(), false, gate.clone()).await.unwrap().run().await;
    consensus.initialize(members_at(&[(1, "127.0.0.1:1".to_owned())].into())).await.unwrap();
    propose(&consensus, &init_cluster()).await;
    propose(&consensus, &register(1, 10)).await;
    let (registration, removal) = registration_and_removal();
    let before = consensus.published().state.revision();

    // More entries than are published in one batch.
    let others: Vec<_> = (2..3_000).map(|number| register(number, 10)).collect();
    let deadline = Instant::now() + TIMEOUT;
    // `unconstrained` keeps tokio's cooperative budget from deferring the sends.
    let propose_now = |command| Box::pin(unconstrained(consensus.propose(command, deadline)));
    gate.is_closed.store(true, Ordering::Relaxed);
    // Block both worker threads, so that Raft receives all proposals at once.
    let busy = Arc::new(Barrier::new(3));
    for _ in 0..2 {
        let busy = busy.clone();
        tokio::spawn(async move { [busy.wait(), busy.wait()] });
    }
    busy.wait();
    let mut queue: Vec<_> = others.iter().map(propose_now).collect();
    queue.iter_mut().for_each(|proposal| drop(proposal.now_or_never()));
    let pending = Pending::default();
    let proposal = pending.begin(&consensus, &removal.operation);
    assert!(propose_now(&removal).now_or_never().is_none(), "the proposal is in flight");
    drop(proposal);
    busy.wait();

    let is_later = || (consensus.published().state.revision() > before).then_some(());
    wait_for("the first of the others to be published", is_later).await;
    // Give a faulty implementation time to forget the proposal.
    sleep(Duration::from_millis(50)).await;
    let was_pending = pending.touches_instance(&registration);
    gate.is_closed.store(false, Ordering::Relaxed);
    assert!(was_pending, "the removal is not applied yet");
    wait_for("the removal to be applied", || (!pending.touches_instance(&registration)).then_some(())).await;
    let published = consensus.published();
    let (service, instance) = (&registration.service_name, &registration.instance_id);
    assert!(published.state.instance(&registration.namespace, service, instance).is_none());
}

/// The log still contains the entries that the snapshot covers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_does_not_apply_entries_twice() {
    let directory = TempDir::new().unwrap();
    let consensus =
        build_node(directory.path(), false, Arc::<Recorder>::default()).await.unwrap().run().await;
    consensus.initialize(members_at(&[(1, "127.0.0.1:1".to_owned())].into())).await.unwrap();
    propose(&consensus, &init_cluster()).await;
    // Each registration differs from the previous one, so applying it again would raise the revision.
    for bytes in [10, 20, 30] {
        propose(&consensus, &register(1, bytes)).await;
    }
    consensus.make_snapshot(Instant::now() + TIMEOUT).await.unwrap();
    let revision = consensus.published().state.revision();
    consensus.shutdown().await;

    let restarted = build_node(directory.path(), true, Arc::<Recorder>::default()).await.unwrap();
    assert_eq!(restarted.consensus().published().state.revision(), revision);
}

/// The instance of `register(1, …)`, and its removal.
fn registration_and_removal() -> (Registration, Command) {
    let Operation::Register(register) = register(1, 10).operation else { panic!("a registration") };
    let registration = register.registration.unwrap();
    let target = Target {
        namespace: registration.namespace.clone(),
        service_name: registration.service_name.clone(),
        instance_id: registration.instance_id.clone(),
        ..Target::default()
    };
    let removal = command(Operation::Deregister(Deregister { target: Some(target), by_operator: false }));
    (registration, removal)
}

/// An instance with a pending removal must not be reported as unchanged. Otherwise the late `Deregister` of a
/// stopping owner would remove its successor (P/R2).
#[tokio::test]
async fn proposal_stays_pending_until_its_outcome_is_known() {
    let directory = TempDir::new().unwrap();
    let built = build_node(directory.path(), false, Arc::<Recorder>::default()).await.unwrap();
    let (registration, removal) = registration_and_removal();

    let pending = Pending::default();
    for (outcome, may_be_applied) in [(ProposeError::NoQuorum, false), (ProposeError::OutcomeUnknown, true)] {
        let proposal = pending.begin(built.consensus(), &removal.operation);
        assert!(pending.touches_instance(&registration));
        proposal.ended(&Err(outcome));
        assert_eq!(pending.touches_instance(&registration), may_be_applied);
    }
}
