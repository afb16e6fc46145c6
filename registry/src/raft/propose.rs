//! Proposing commands: to a leader that may have to be waited for, or to one leadership alone.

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
use super::proposals::{Entered, Given};
use super::status::Leadership;
use super::types::{CommandBytes, TypeConfig as C};

/// A fresh leader refuses writes until its first quorum acknowledgement, which is a round trip away.
const FRESH_LEADER_RETRY: Duration = Duration::from_millis(2);

/// A command that was applied.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// What it did.
    pub applied: Arc<Applied>,
    /// Index of its entry.
    pub log_index: u64,
}

/// What to do about a proposal that was refused.
enum Refused {
    /// Raft did not take it; try again when it may.
    Retry {
        leader: Option<u64>,
        soon: bool,
    },
    Final(ProposeError),
}

impl Consensus {
    /// Proposes a command and waits until it is applied here.
    ///
    /// Waits for a leader up to min(deadline, 2 × `election_timeout_max`) if none is known (P/R5).
    ///
    /// # Errors
    /// `NotLeader`, `NoQuorum` and `Overloaded` mean that it is not applied and never will be; all
    /// others mean that it may be (P/R4).
    pub async fn propose(&self, command: &Command, deadline: Instant) -> Result<Outcome, ProposeError> {
        let operation = &command.operation;
        if bug("answer-before-commit") && matches!(operation, Operation::Register(_)) {
            // What it comes to if a majority ever has it.
            let applied = Arc::new(self.published().state.clone().apply(command));
            let _ = self.inner.raft.write(CommandBytes(Bytes::from(command.encode()))).await;
            return Ok(Outcome { applied, log_index: 0 });
        }
        let command = CommandBytes(Bytes::from(command.encode()));
        let entered = self.inner.proposals.enter(operation, command.0.len());
        // What a leader was given before it lost its quorum is in flight still: not too much to do, but no majority.
        let entered =
            entered.map_err(|full| if self.is_cut_off() { ProposeError::NoQuorum } else { full })?;
        let entered = Arc::new(entered);
        let begun = Instant::now();
        let patience = deadline.min(begun + self.patience());
        loop {
            let write = self.write(command.clone(), &entered);
            let result = match timeout_at(deadline, write).await {
                Ok(result) => result,
                Err(_) => return Err(ProposeError::OutcomeUnknown),
            };
            let (leader, soon) = match result {
                Ok(response) => {
                    self.inner.metrics.replication(begun.elapsed());
                    return outcome(response);
                }
                Err(Refused::Final(error)) => return Err(error),
                Err(Refused::Retry { leader, soon }) => (leader, soon),
            };
            // Named by Raft and heard of late: else it may be the dead one.
            let other = leader.filter(|leader| *leader != self.inner.raft_id);
            if other.is_some() && self.status().leader == other {
                return Err(ProposeError::NotLeader { leader: other });
            }
            if !self.wait_to_propose(soon, patience).await {
                return Err(ProposeError::NoQuorum);
            }
        }
    }

    /// Gives Raft a command and waits for its answer.
    async fn write(
        &self,
        command: CommandBytes,
        entered: &Arc<Entered>,
    ) -> Result<ClientWriteResponse<C>, Refused> {
        let answer = self.inner.submitter.write(command, None).await.map_err(Refused::Final)?;
        let answer = Given::new(answer, entered.clone()).answer().await;
        answer.ok_or(Refused::Final(ProposeError::Stopped))?.map_err(refused)
    }

    /// Index of the last entry of the log once everything that was proposed before this call is in it, or refused.
    ///
    /// # Errors
    /// `Stopped`.
    pub async fn end_of_proposals(&self) -> Result<u64, ProposeError> {
        self.inner.submitter.flush().await?;
        // Goes the way of the proposals, one after the other; the status may be behind them.
        let last = self.inner.raft.with_raft_state(|state| state.log_ids.last().map_or(0, |id| id.index));
        last.await.map_err(|_| ProposeError::Stopped)
    }

    /// Waits until a proposal has a chance here, or another node leads. False when patience is over.
    async fn wait_to_propose(&self, soon: bool, patience: Instant) -> bool {
        if Instant::now() >= patience || self.is_cut_off() {
            return false;
        }
        if soon {
            sleep(FRESH_LEADER_RETRY).await;
            return true;
        }
        self.known_leader(patience).await.is_some()
    }

    /// True while nobody has led here for longer than a proposal would wait: it need not wait again.
    pub(crate) fn is_cut_off(&self) -> bool {
        let status = self.status();
        let last = match (status.leadership(), status.last_quorum_acked) {
            // A leadership that has just begun: its first acknowledgement is on its way.
            (Some(_), None) => return false,
            (Some(_), Some(acked)) => acked,
            (None, _) if status.leader.is_some() => return false,
            (None, _) => self.inner.contact.last_known(),
        };
        last.elapsed() > self.patience()
    }

    /// Proposes a command only while `leadership` holds.
    ///
    /// # Errors
    /// As [`propose`](Self::propose), without waiting for a leader.
    pub async fn propose_as(
        &self,
        leadership: Leadership,
        command: &Command,
        deadline: Instant,
    ) -> Result<Outcome, ProposeError> {
        let command = CommandBytes(Bytes::from(command.encode()));
        let answer = self.inner.submitter.write(command, Some(leadership)).await?;
        match timeout_at(deadline, answer).await {
            Err(_) => Err(ProposeError::OutcomeUnknown),
            Ok(Err(_)) => Err(ProposeError::Stopped),
            Ok(Ok(Ok(response))) => outcome(response),
            Ok(Ok(Err(error))) => Err(match refused(error) {
                Refused::Final(error) => error,
                Refused::Retry { soon: true, .. } => ProposeError::NoQuorum,
                Refused::Retry { leader, soon: false } => ProposeError::NotLeader { leader },
            }),
        }
    }
}

fn outcome(response: ClientWriteResponse<C>) -> Result<Outcome, ProposeError> {
    let log_index = response.log_id.index;
    // Only entries without a command have no reply, and those are not proposed here.
    let applied = response.data.0.ok_or(ProposeError::OutcomeUnknown)?;
    Ok(Outcome { applied, log_index })
}

fn refused(error: ClientWriteError<C>) -> Refused {
    match error {
        ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id, reason, .. }) => {
            Refused::Retry { leader: leader_id, soon: reason != ForwardReason::NotLeader }
        }
        _ => Refused::Final(ProposeError::OutcomeUnknown),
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
    use crate::raft::{Built, LogDisk, RaftIdentity, RaftOptions, Surroundings, build};

    async fn alone(folder: &TempDir) -> Built {
        let Environment { dial, random, crash, .. } = Environment::system();
        let identity = RaftIdentity { cluster_id: random.uuid(), raft_id: 1, disk_id: random.uuid() };
        let peers = Peers::new(dial, identity.cluster_id.clone(), 1, 1, Hints::default());
        let options =
            RaftOptions { segment_bytes: 1 << 20, ..RaftOptions::new(folder.path().into(), identity) };
        let (observers, metrics, disk) = (Vec::new(), Metrics::new(), LogDisk::Files);
        build(options, Surroundings { peers, observers, metrics, random, disk, crash }).await.unwrap()
    }

    /// A client that resets its streams must not fill Raft's queue.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn proposals_that_nobody_waits_for_take_room_until_raft_has_answered() {
        let folder = TempDir::new().unwrap();
        // It does not run yet, so it answers nothing.
        let built = alone(&folder).await;
        let consensus = built.consensus().clone();
        let operation = Operation::Deregister(Deregister::default());
        let command = Command { proposed_at_unix_ms: 0, request: None, operation };
        let deadline = Instant::now() + Duration::from_secs(60);
        // Given to Raft and left at once. Else tokio would hold back what one task sends in one go.
        let is_refused = || {
            let answer = unconstrained(consensus.propose(&command, deadline)).now_or_never();
            answer.is_some_and(|answer| answer.is_err())
        };
        assert!((0..5_000).any(|_| is_refused()), "there is no end to what it takes");
        let _running = built.run().await;
        let free = async {
            while is_refused() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), free).await.expect("what it has answered takes no room");
    }
}
