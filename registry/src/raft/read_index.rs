//! Linearizable reads, batched so that all waiting reads share one quorum confirmation (P/V1).
//!
//! A *round* requests the read index from the leader, which confirms its leadership with a majority. The
//! reads that are waiting when a round is sent share it, and later reads wait for the next. Each read then
//! waits until this node's published state includes the index. Rounds also measure the age of the local data
//! (P/V2), because nothing else proves that the leader's view was current.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use registry_bug::bug;
use registry_proto::internal::ReadIndexRequest;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, interval, sleep_until, timeout_at};

use crate::error::Error;
use crate::metrics::{ForwardOutcome, Metrics};
use crate::model::limits;
use crate::process::environment::Clock;
use crate::raft::linger::linger;
use crate::raft::peers::{Peers, Purpose};
use crate::raft::{Consensus, Leadership, LogPosition, Published, ReadIndexError};
use crate::thread_safe::ThreadSafe;

#[cfg(test)]
#[path = "read_index/age_test.rs"]
mod tests;

/// Timeout of one request to the leader. The next attempt may go to a new leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// Delay before retrying, unless the leader changes first.
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// Confirms reads on any node. Clones share the rounds.
#[derive(Debug, Clone)]
pub struct ReadIndexer {
    shared: Arc<ThreadSafe<Shared>>,
    queue: mpsc::Sender<Waiter>,
}

#[derive(Debug)]
struct Shared {
    consensus: Consensus,
    peers: Peers,
    age: AgeTracker,
    metrics: Metrics,
}

/// The result of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Round {
    /// A state that includes this entry reflects every write acknowledged before the round.
    pub position: LogPosition,
    /// The leadership that was confirmed.
    pub leadership: Leadership,
    /// Revision of the leader's state.
    pub revision: u64,
    /// When the round was sent, on this node's boot clock.
    sent: Duration,
}

/// Proof that a quorum followed this node at some moment after the call.
#[derive(Debug, Clone)]
pub struct Confirmed {
    /// The leadership that was confirmed.
    pub leadership: Leadership,
    /// A state that includes the read index, and with it the leadership's own first entry (F7).
    pub published: Arc<Published>,
}

struct Waiter {
    deadline: Instant,
    responder: oneshot::Sender<Result<Round, Error>>,
}

impl ReadIndexer {
    /// Spawns the tasks that run rounds and measure the data's age, on the runtime of `peers`. Both stop when
    /// the last clone is dropped.
    pub fn start(consensus: Consensus, peers: Peers, clock: Arc<dyn Clock>, metrics: Metrics) -> Self {
        let (queue, waiting) = mpsc::channel(limits::ROUND_QUEUE);
        let shared =
            Arc::new(ThreadSafe::new(Shared { consensus, peers, age: AgeTracker::new(clock), metrics }));
        shared.peers.spawn(run_rounds(shared.clone(), waiting));
        let reads = Self { shared, queue };
        reads.shared.peers.spawn(refresh(Arc::downgrade(&reads.shared), reads.queue.downgrade()));
        reads
    }

    /// Returns a state that reflects every write acknowledged before the call.
    ///
    /// # Errors
    /// `NO_QUORUM` if no quorum confirms the read within min(deadline, 2 s), or immediately after a long time
    /// without a leader (P/R5). `TOO_STALE` if this node has not applied the read index in that time.
    pub async fn linearize(&self, deadline: Instant) -> Result<(Round, Arc<Published>), Error> {
        let deadline = deadline.min(Instant::now() + limits::READ_WAIT);
        let round = self.round(deadline).await?;
        let index = if bug("follower-reads-its-own-state") { 0 } else { round.position.index };
        let published = self.shared.consensus.wait_applied(index, deadline).await;
        let published = published.map_err(|_| self.too_stale())?;
        self.shared.age.confirm(round.sent);
        Ok((round, published))
    }

    /// Confirms that this node is the leader, with a round sent after this call.
    ///
    /// # Errors
    /// `NOT_LEADER` if it is not, or `NO_QUORUM` if no majority confirms it in time.
    pub async fn confirm(&self, deadline: Instant) -> Result<Confirmed, Error> {
        let (round, published) = self.linearize(deadline).await?;
        if round.leadership.node != self.shared.peers.raft_id() {
            return Err(Error::NotLeader);
        }
        Ok(Confirmed { leadership: round.leadership, published })
    }

    /// Waits for the next round.
    ///
    /// # Errors
    /// `NO_QUORUM` at the deadline, or immediately after a long time without a leader. `OVERLOADED` if too
    /// many reads are waiting.
    pub async fn round(&self, deadline: Instant) -> Result<Round, Error> {
        let (responder, receiver) = oneshot::channel();
        self.queue.try_send(Waiter { deadline, responder }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                Error::Overloaded { what: "linearizable reads", retry_after: limits::SHED_RETRY }
            }
            mpsc::error::TrySendError::Closed(_) => Error::ShuttingDown,
        })?;
        match timeout_at(deadline, receiver).await {
            Ok(Ok(result)) => result,
            // The round task drops expired waiters, possibly just before this timer fires.
            Ok(Err(_)) if Instant::now() < deadline => Err(Error::ShuttingDown),
            Ok(Err(_)) | Err(_) => Err(Error::NoQuorum),
        }
    }

    /// The age of this node's data.
    pub fn age(&self) -> Age {
        self.shared.age.now()
    }

    /// Waits until stale data may be served: a read index has been applied here, or no leader has been
    /// known for 2 s (P/V2).
    ///
    /// # Errors
    /// NOT_READY if neither happened within min(deadline, 2 s).
    pub async fn stale_allowed(&self, deadline: Instant) -> Result<(), Error> {
        let wait_until = deadline.min(Instant::now() + limits::UNKNOWN_AGE_AFTER + RETRY_DELAY);
        loop {
            if self.shared.age.is_known() || self.shared.age.is_leaderless_for(limits::UNKNOWN_AGE_AFTER) {
                return Ok(());
            }
            let now = Instant::now();
            if now >= wait_until {
                return Err(Error::NotReady("the node has not caught up since it started".to_owned()));
            }
            sleep_until(wait_until.min(now + RETRY_DELAY)).await;
        }
    }

    /// A `TOO_STALE` error with this node's revision and staleness.
    pub fn too_stale(&self) -> Error {
        let age = self.age();
        Error::TooStale {
            revision: self.shared.consensus.published().state.revision(),
            staleness: (!age.unknown).then_some(age.bound),
        }
    }
}

async fn run_rounds(shared: Arc<ThreadSafe<Shared>>, mut queue: mpsc::Receiver<Waiter>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, limits::ROUND_QUEUE).await > 0 {
        let started = Instant::now();
        let result = round(&shared, &mut queue, &mut batch).await;
        if bug("round-shared-with-later-reads") {
            batch.extend(std::iter::from_fn(|| queue.try_recv().ok()));
        }
        let reads = batch.len();
        for waiter in batch.drain(..) {
            // The caller may have stopped waiting.
            let _ = waiter.responder.send(result.clone());
        }
        linger(reads, started.elapsed()).await;
    }
}

/// Retries until the leader responds or no waiter is left. Reads that arrive in the meantime join the next
/// attempt, which is sent after their arrival.
async fn round(
    shared: &Shared,
    queue: &mut mpsc::Receiver<Waiter>,
    batch: &mut Vec<Waiter>,
) -> Result<Round, Error> {
    let mut status = shared.consensus.watch_leader();
    loop {
        while batch.len() < limits::ROUND_QUEUE
            && let Ok(waiter) = queue.try_recv()
        {
            batch.push(waiter);
        }
        let now = Instant::now();
        batch.retain(|waiter| waiter.deadline > now && !waiter.responder.is_closed());
        let Some(last) = batch.iter().map(|waiter| waiter.deadline).max() else {
            return Err(Error::NoQuorum);
        };
        let leader = status.borrow_and_update().leader;
        if leader.is_none() && shared.consensus.is_cut_off() {
            // Fail immediately, as writes do: an election would have finished by now.
            return Err(Error::NoQuorum);
        }
        let deadline = last.min(now + ATTEMPT_TIMEOUT);
        let sent = shared.age.clock.boot();
        let attempt = async {
            match leader {
                Some(leader) if leader == shared.peers.raft_id() => shared.local_round(sent, deadline).await,
                Some(leader) => shared.remote_round(leader, sent, deadline).await,
                None => Ok(None),
            }
        };
        let leader_changed = status.wait_for(|status| status.leader != leader);
        tokio::select! {
            biased;
            round = attempt => if let Some(round) = round? { return Ok(round) },
            leader_changed = leader_changed => match leader_changed {
                Ok(_) => continue,
                Err(_) => return Err(Error::ShuttingDown),
            },
        }
        let pause = sleep_until(Instant::now() + RETRY_DELAY);
        tokio::select! {
            () = pause => {}
            changed = status.wait_for(|status| status.leader != leader) => {
                if changed.is_err() {
                    return Err(Error::ShuttingDown);
                }
            }
        }
    }
}

impl Shared {
    /// Runs a round as the leader. Returns `None` if this node is not the leader or has no quorum.
    async fn local_round(&self, sent: Duration, deadline: Instant) -> Result<Option<Round>, Error> {
        match self.consensus.read_index(deadline).await {
            Ok(read) => Ok(Some(Round {
                position: read.position,
                leadership: read.leadership,
                revision: read.revision,
                sent,
            })),
            Err(ReadIndexError::NotLeader { .. } | ReadIndexError::NoQuorum) => Ok(None),
            Err(ReadIndexError::Stopped) => Err(Error::ShuttingDown),
        }
    }

    /// Requests a round from another node. Returns `None` if that node is not the leader or is unreachable.
    async fn remote_round(
        &self,
        leader: u64,
        sent: Duration,
        deadline: Instant,
    ) -> Result<Option<Round>, Error> {
        let Some(mut client) = self.peers.client(leader, Purpose::Control) else { return Ok(None) };
        let request =
            ReadIndexRequest { header: Some(self.peers.header(leader)), vote: self.consensus.stored_vote() };
        let response = match timeout_at(deadline, client.read_index(request)).await {
            Ok(Ok(response)) => {
                self.metrics.forwarded("read_index", ForwardOutcome::Answered);
                response.into_inner()
            }
            Ok(Err(status)) => {
                tracing::debug!(leader, %status, "failed to get a read index from the leader");
                self.metrics.forwarded("read_index", ForwardOutcome::Unknown);
                return Ok(None);
            }
            Err(_) => {
                self.metrics.forwarded("read_index", ForwardOutcome::Unknown);
                return Ok(None);
            }
        };
        let (Some(position), Some(vote)) = (response.read_log_id, response.vote) else {
            return Err(Error::Internal("the read index response has no log position".to_owned()));
        };
        let leadership = |term, node| Leadership { term, node };
        Ok(Some(Round {
            position: LogPosition {
                leadership: leadership(position.term, position.raft_id),
                index: position.index,
            },
            leadership: leadership(vote.term, vote.raft_id),
            revision: response.revision,
            sent,
        }))
    }
}

/// Measures the data's age once a second, and tracks how long there has been no leader.
async fn refresh(shared: Weak<ThreadSafe<Shared>>, queue: mpsc::WeakSender<Waiter>) {
    let Some(mut status) = shared.upgrade().map(|shared| shared.consensus.watch_leader()) else { return };
    let mut ticks = interval(limits::FRESHNESS_INTERVAL);
    loop {
        let tick = tokio::select! {
            _ = ticks.tick() => true,
            changed = status.changed() => {
                if changed.is_err() {
                    return;
                }
                false
            }
        };
        let (Some(shared), Some(queue)) = (shared.upgrade(), queue.upgrade()) else { return };
        let leader = status.borrow_and_update().leader;
        shared.age.set_leader_known(leader.is_some());
        if leader.is_some() && bug("age-from-heartbeats") {
            shared.age.confirm(shared.age.clock.boot());
        }
        if tick && leader.is_some() {
            let reads = ReadIndexer { shared, queue };
            // Spawned, so that a round without a quorum does not delay the tracking of the leader.
            tokio::spawn(async move { reads.linearize(Instant::now() + limits::FRESHNESS_INTERVAL).await });
        }
    }
}

/// The age of a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Age {
    /// An upper bound. If `unknown` is set, it is instead the process uptime, which is a lower bound.
    pub bound: Duration,
    /// True if no read index has been applied since the process started.
    pub unknown: bool,
}

/// Tracks the age of this node's data (P/V2) on the boot clock, which keeps running during suspend.
#[derive(Debug)]
struct AgeTracker {
    clock: Arc<dyn Clock>,
    started: Duration,
    /// Send time of the last round that was confirmed and applied locally, in microseconds since `started`
    /// plus one. 0 means never.
    confirmed: AtomicU64,
    /// When the leader was lost, in the same encoding. 0 means that a leader is known.
    leaderless_since: AtomicU64,
}

impl AgeTracker {
    fn new(clock: Arc<dyn Clock>) -> Self {
        let started = clock.boot();
        Self { clock, started, confirmed: AtomicU64::new(0), leaderless_since: AtomicU64::new(1) }
    }

    fn confirm(&self, sent: Duration) {
        self.confirmed.fetch_max(self.stamp(sent), Ordering::Relaxed);
    }

    fn set_leader_known(&self, known: bool) {
        if known {
            self.leaderless_since.store(0, Ordering::Relaxed);
        } else {
            let now = self.stamp(self.clock.boot());
            // Keep the start of the leaderless period.
            let _ = self.leaderless_since.compare_exchange(0, now, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    fn is_known(&self) -> bool {
        self.confirmed.load(Ordering::Relaxed) > 0
    }

    fn is_leaderless_for(&self, duration: Duration) -> bool {
        let since = self.leaderless_since.load(Ordering::Relaxed);
        since > 0 && self.since(since) >= duration
    }

    fn now(&self) -> Age {
        match self.confirmed.load(Ordering::Relaxed) {
            0 => Age { bound: self.clock.boot().saturating_sub(self.started), unknown: true },
            stamp => Age { bound: self.since(stamp), unknown: false },
        }
    }

    fn stamp(&self, at: Duration) -> u64 {
        u64::try_from(at.saturating_sub(self.started).as_micros()).unwrap_or(u64::MAX - 1).saturating_add(1)
    }

    fn since(&self, stamp: u64) -> Duration {
        let at = self.started + Duration::from_micros(stamp - 1);
        self.clock.boot().saturating_sub(at)
    }
}
