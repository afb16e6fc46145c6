//! Obtains a read index, with proof that a quorum followed this leader after the read began (P/V1).

use std::collections::BTreeSet;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use registry_bug::bug;
use registry_proto::internal as pb;
use tokio::time::{Instant, timeout_at};

use super::codec;
use super::consensus::{Consensus, ReadIndex};
use super::error::ReadIndexError;
use super::status::{Leadership, LogPosition};

/// A member's statement that it had not voted for a later leadership when it forwarded a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Witness {
    member: u64,
    leadership: Leadership,
}

impl Witness {
    /// Reads the result of [`Consensus::stored_vote`] from a request of `member`.
    pub fn new(member: u64, vote: pb::Vote) -> Self {
        Self { member, leadership: Leadership { term: vote.term, node: vote.raft_id } }
    }
}

impl Consensus {
    /// Confirms this node's leadership with a quorum round that starts after the call, then waits until the
    /// read index is published locally. Each call requests its own round, which Raft may merge with others.
    ///
    /// # Errors
    /// `NotLeader` immediately, or `NoQuorum` at the deadline.
    pub async fn read_index(&self, deadline: Instant) -> Result<ReadIndex, ReadIndexError> {
        let read = self.inner.acknowledgements.begin_read();
        let wait = deadline.saturating_duration_since(Instant::now());
        let policy = if bug("stale-leader-read") { ReadPolicy::LeaseRead } else { ReadPolicy::ReadIndex };
        let position =
            self.position(LinearizerOption::from(policy).with_wait_timeout(wait), deadline).await?;
        if !bug("stale-leader-read") {
            let quorum =
                self.inner.acknowledgements.quorum(position.leadership, read, |has| self.is_quorum(has));
            timeout_at(deadline, quorum).await.map_err(|_| ReadIndexError::NoQuorum)?;
        }
        self.wait_until_published(position, deadline).await
    }

    /// A read index for the requests that the witness had received when it made its statement. Sends no
    /// heartbeats. `None` unless the witness follows this leader and the two form a quorum.
    pub async fn witnessed_read_index(&self, witness: Witness, deadline: Instant) -> Option<ReadIndex> {
        let is_quorum = || self.is_quorum(&|id| id == self.raft_id() || id == witness.member);
        if !is_quorum() {
            return None;
        }
        self.inner.acknowledgements.begin_read();
        // The lease only makes openraft return the index without a round. The witness is the proof.
        let position = self.position(ReadPolicy::LeaseRead.into(), deadline).await.ok()?;
        // The membership may have changed during the wait.
        if position.leadership != witness.leadership || !is_quorum() {
            return None;
        }
        self.wait_until_published(position, deadline).await.ok()
    }

    /// This node's vote, which makes it a [`Witness`] for the requests that it has already received. The log has a
    /// vote before any other node learns of it, whereas Raft's metrics may lag.
    pub fn stored_vote(&self) -> Option<pb::Vote> {
        let vote = codec::vote_from_bytes(self.wal().state().vote?).ok()?;
        Some(codec::vote_to_proto(&vote))
    }

    fn is_quorum(&self, has: &dyn Fn(u64) -> bool) -> bool {
        is_quorum(&self.brief_status().membership.configs, has)
    }

    /// The position to read at. It is never below the first entry of the current leadership (F7), so it names that
    /// leadership.
    async fn position(
        &self,
        option: LinearizerOption,
        deadline: Instant,
    ) -> Result<LogPosition, ReadIndexError> {
        match timeout_at(deadline, self.raft().get_read_linearizer(option)).await {
            Ok(Ok(linearizer)) => Ok(codec::position_from_raft(linearizer.read_log_id().log_id())),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(ReadIndexError::NotLeader { leader: forward.leader_id })
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) | Err(_) => {
                Err(ReadIndexError::NoQuorum)
            }
            Ok(Err(RaftError::Fatal(_))) => Err(ReadIndexError::Stopped),
        }
    }

    async fn wait_until_published(
        &self,
        position: LogPosition,
        deadline: Instant,
    ) -> Result<ReadIndex, ReadIndexError> {
        let published =
            self.wait_applied(position.index, deadline).await.map_err(|_| ReadIndexError::NoQuorum)?;
        Ok(ReadIndex { position, leadership: position.leadership, revision: published.state.revision() })
    }
}

/// True if the members that `has` selects are a majority of every voter set.
fn is_quorum(configs: &[BTreeSet<u64>], has: &dyn Fn(u64) -> bool) -> bool {
    let has_majority =
        |voters: &BTreeSet<u64>| 2 * voters.iter().filter(|id| has(**id)).count() > voters.len();
    !configs.is_empty() && configs.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_needs_a_majority_of_every_voter_set() {
        let holds = |configs: &[&[u64]]| {
            let configs: Vec<_> = configs.iter().map(|voters| voters.iter().copied().collect()).collect();
            is_quorum(&configs, &|id| id <= 2)
        };
        assert!(holds(&[&[1, 2, 3]]) && holds(&[&[1]]) && holds(&[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!holds(&[&[1, 3, 4]]), "a learner does not count");
        assert!(!holds(&[&[1, 2, 3, 4]]) && !holds(&[&[1, 2, 3, 4, 5]]));
        assert!(!holds(&[&[1, 2, 3], &[1, 3, 4]]) && !holds(&[]));
    }
}
