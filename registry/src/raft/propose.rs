//! Proposes commands, either under any leadership (waiting for a leader if necessary) or under a specific
//! one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::raft::ClientWriteResponse;
use registry_bug::bug;
use registry_state::{Applied, Command, Operation};
use tokio::time::{Instant, sleep, timeout_at};

use super::consensus::Consensus;
use super::error::ProposeError;
use super::proposals::{Permit, Submitted};
use super::status::Leadership;
use super::types::{CommandBytes, TypeConfig as C};

/// A new leader rejects writes until its first quorum acknowledgement, which takes one round trip.
const NEW_LEADER_RETRY_DELAY: Duration = Duration::from_millis(2);

/// A command that was applied.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The state machine's result.
    pub applied: Arc<Applied>,
    /// Log index of the command.
    pub log_index: u64,
}

/// How to handle a failed proposal.
enum Rejection {
    /// Raft did not accept the proposal, so a retry is safe.
    Retry {
        leader: Option<u64>,
        soon: bool,
    },
    Final(ProposeError),
}

impl Consensus {
    /// Proposes a command and waits until it is applied locally.
    ///
    /// If no leader is known, waits for one up to min(deadline, 2 × `election_timeout_max`) (P/R5).
    ///
    /// # Errors
    /// `NotLeader`, `NoQuorum` and `Overloaded` mean that the command was not and never will be applied.
    /// After any other error it may be (P/R4).
    pub async fn propose(&self, command: &Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let operation = &command.operation;
        if bug("answer-before-commit") && matches!(operation, Operation::Register(_)) {
            // The result that the command would have if it were committed.
            let applied = Arc::new(self.published().state.clone().apply(command));
            let _ = self.inner.raft.write(CommandBytes(Bytes::from(command.encode()))).await;
            return Ok(Outcome { applied, log_index: 0 });
        }
        let command = CommandBytes(Bytes::from(command.encode()));
        let permit = self.inner.proposals.try_acquire(operation, command.0.len());
        // Proposals accepted before the quorum was lost still hold their permits. Report the cause, not
        // overload.
        let permit = permit.map_err(|full| if self.is_cut_off() { ProposeError::NoQuorum } else { full })?;
        let permit = Arc::new(permit);
        let started = Instant::now();
        let leader_deadline = deadline.min(started + self.max_leader_wait());
        loop {
            let write = self.write(command.clone(), &permit);
            let result = match timeout_at(deadline, write).await {
                Ok(result) => result,
                Err(_) => return Err(ProposeError::OutcomeUnknown),
            };
            let (leader, soon) = match result {
                Ok(response) => {
                    self.inner.metrics.replication(started.elapsed());
                    return outcome(response);
                }
                Err(Rejection::Final(error)) => return Err(error),
                Err(Rejection::Retry { leader, soon }) => (leader, soon),
            };
            // Redirect only to a leader that was heard from recently. openraft may still report a dead one.
            let other = leader.filter(|leader| *leader != self.inner.raft_id);
            if other.is_some() && self.status().leader == other {
                return Err(ProposeError::NotLeader { leader: other });
            }
            if !self.wait_to_propose(soon, leader_deadline).await {
                return Err(ProposeError::NoQuorum);
            }
        }
    }

    /// Submits a command to Raft and waits for the response.
    async fn write(
        &self,
        command: CommandBytes,
        permit: &Arc<Permit>,
    ) -> Result<ClientWriteResponse<C>, Rejection> {
        let receiver = self.inner.submitter.write(command, None).await.map_err(Rejection::Final)?;
        let response = Submitted::new(receiver, permit.clone()).response().await;
        response.ok_or(Rejection::Final(ProposeError::Stopped))?.map_err(classify)
    }

    /// Waits until every earlier proposal is either in the log or rejected, and returns the last log index.
    ///
    /// # Errors
    /// `Stopped` if Raft has stopped.
    pub async fn end_of_proposals(&self) -> Result<u64, ProposeError> {
        self.inner.submitter.flush().await?;
        // This request queues behind the proposals, whereas the status may lag them.
        let last = self.inner.raft.with_raft_state(|state| state.log_ids.last().map_or(0, |id| id.index));
        last.await.map_err(|_| ProposeError::Stopped)
    }

    /// Waits until a retry could succeed or another node is the leader. Returns false if `deadline` passes or
    /// this node is cut off.
    async fn wait_to_propose(&self, soon: bool, deadline: Instant) -> bool {
        if Instant::now() >= deadline || self.is_cut_off() {
            return false;
        }
        if soon {
            sleep(NEW_LEADER_RETRY_DELAY).await;
            return true;
        }
        self.known_leader(deadline).await.is_some()
    }

    /// True if this node has had no leader with a quorum for longer than a proposal would wait, so that
    /// callers can fail immediately.
    pub(crate) fn is_cut_off(&self) -> bool {
        let status = self.status();
        let last = match (status.leadership(), status.last_quorum_acked) {
            // A new leader whose first acknowledgement is still in flight.
            (Some(_), None) => return false,
            (Some(_), Some(acked)) => acked,
            (None, _) if status.leader.is_some() => return false,
            (None, _) => self.inner.contact.last_known(),
        };
        last.elapsed() > self.max_leader_wait()
    }

    /// Proposes a command only if `leadership` is still current.
    ///
    /// # Errors
    /// As for [`propose`](Self::propose), but without waiting for a leader.
    pub async fn propose_as(
        &self,
        leadership: Leadership,
        command: &Command,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let command = CommandBytes(Bytes::from(command.encode()));
        let receiver = self.inner.submitter.write(command, Some(leadership)).await?;
        match timeout_at(deadline, receiver).await {
            Err(_) => Err(ProposeError::OutcomeUnknown),
            Ok(Err(_)) => Err(ProposeError::Stopped),
            Ok(Ok(Ok(response))) => outcome(response),
            Ok(Ok(Err(error))) => Err(match classify(error) {
                Rejection::Final(error) => error,
                Rejection::Retry { soon: true, .. } => ProposeError::NoQuorum,
                Rejection::Retry { leader, soon: false } => ProposeError::NotLeader { leader },
            }),
        }
    }
}

fn outcome(response: ClientWriteResponse<C>) -> Result<Outcome, ProposeError> {
    let log_index = response.log_id.index;
    // Only entries without a command lack a reply, and this module proposes none.
    let applied = response.data.0.ok_or(ProposeError::OutcomeUnknown)?;
    Ok(Outcome { applied, log_index })
}

fn classify(error: ClientWriteError<C>) -> Rejection {
    match error {
        ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, reason, .. }) => {
            Rejection::Retry { leader: leader_id, soon: reason != ForwardReason::NotLeader }
        }
        _ => Rejection::Final(ProposeError::OutcomeUnknown),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use registry_state::Deregister;
    use tempfile::TempDir;
    use tokio::task::unconstrained;
    use tokio::time::timeout;

    use super::*;
    use crate::metrics::Metrics;
    use crate::process::environment::Environment;
    use crate::raft::peers::{Hints, Peers};
    use crate::raft::{Built, LogDisk, RaftDependencies, RaftIdentity, RaftOptions, build};

    async fn single_node(directory: &TempDir) -> Built {
        let Environment { dial, random, crash, .. } = Environment::system();
        let identity = RaftIdentity { cluster_id: random.uuid(), raft_id: 1, disk_id: random.uuid() };
        let peers = Peers::new(dial, identity.cluster_id.clone(), 1, 1, Hints::default());
        let options =
            RaftOptions { segment_bytes: 1 << 20, ..RaftOptions::new(directory.path().into(), identity) };
        let (observers, metrics, disk) = (Vec::new(), Metrics::new(), LogDisk::Files);
        build(options, RaftDependencies { peers, observers, metrics, random, disk, crash }).await.unwrap()
    }

    /// A client that resets its streams must not fill Raft's queue.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn abandoned_proposals_hold_permits_until_raft_responds() {
        let directory = TempDir::new().unwrap();
        // Raft is not running yet, so it sends no responses.
        let built = single_node(&directory).await;
        let consensus = built.consensus().clone();
        let operation = Operation::Deregister(Deregister::default());
        let command = Command { proposed_at_unix_ms: 0, request: None, operation };
        let deadline = Instant::now() + Duration::from_secs(60);
        // Submit and abandon the proposal. `unconstrained` keeps tokio's cooperative budget from deferring
        // the send.
        let is_rejected = || {
            let response = unconstrained(consensus.propose(&command, deadline)).now_or_never();
            response.is_some_and(|response| response.is_err())
        };
        assert!((0..5_000).any(|_| is_rejected()), "proposals in flight must be bounded");
        let _running = built.run().await;
        let free = async {
            while is_rejected() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), free).await.expect("completed proposals release their permits");
    }
}
