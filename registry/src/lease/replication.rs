//! The Raft operations that lease management depends on.

use std::sync::Arc;
use std::time::Duration;

use registry_state::{Command, Operation, Reply};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::process::environment::Clock;
use crate::raft::read_index::{Confirmed, ReadIndexer};
use crate::raft::{Consensus, Leadership, ProposeError, Published, Witness};

/// Leadership checks and proposals. Unit tests implement this without a network.
#[tonic::async_trait]
pub trait Replication: Send + Sync + 'static {
    /// This node's leadership, if it believes that it is the leader.
    fn leadership(&self) -> Option<Leadership>;

    /// The latest published state.
    fn published(&self) -> Arc<Published>;

    /// Confirms this node's leadership with a quorum round that starts after this call.
    ///
    /// # Errors
    /// `NotLeader` or `NoQuorum`.
    async fn confirm(&self, deadline: Instant) -> Result<Confirmed, Error>;

    /// Confirms the leadership for forwarded requests without a round, if the witness is sufficient (P/V1).
    async fn confirm_by_witness(&self, _witness: Witness, _deadline: Instant) -> Option<Confirmed> {
        None
    }

    /// Proposes an operation once, and only under `leadership` (P/L4).
    ///
    /// # Errors
    /// See [`ProposeError`].
    async fn propose(
        &self,
        leadership: Leadership,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Reply, ProposeError>;
}

/// Delay before retrying when the ReadIndex queue is full: about one round.
const OVERLOAD_RETRY_DELAY: Duration = Duration::from_millis(2);

/// [`Replication`] backed by Raft. It shares its quorum rounds with linearizable reads.
#[derive(Debug, Clone)]
pub struct RaftReplication {
    /// The Raft handle.
    pub consensus: Consensus,
    /// The shared ReadIndex rounds.
    pub rounds: ReadIndexer,
    /// The source of proposal timestamps.
    pub clock: Arc<dyn Clock>,
}

#[tonic::async_trait]
impl Replication for RaftReplication {
    fn leadership(&self) -> Option<Leadership> {
        self.consensus.leadership()
    }

    fn published(&self) -> Arc<Published> {
        self.consensus.published()
    }

    async fn confirm(&self, deadline: Instant) -> Result<Confirmed, Error> {
        loop {
            match self.rounds.confirm(deadline).await {
                // Reads have filled the queue. They may be shed, but a renewal waits its turn (P/O1).
                Err(Error::Overloaded { .. }) if Instant::now() + OVERLOAD_RETRY_DELAY < deadline => {
                    sleep(OVERLOAD_RETRY_DELAY).await;
                }
                Err(Error::Overloaded { .. } | Error::TooStale { .. }) => return Err(Error::NoQuorum),
                result => return result,
            }
        }
    }

    async fn confirm_by_witness(&self, witness: Witness, deadline: Instant) -> Option<Confirmed> {
        let read = self.consensus.witnessed_read_index(witness, deadline).await?;
        Some(Confirmed { leadership: read.leadership, published: self.consensus.published() })
    }

    async fn propose(
        &self,
        leadership: Leadership,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let command = Command { proposed_at_unix_ms: self.clock.unix_ms(), request: None, operation };
        let outcome = self.consensus.propose_as(leadership, &command, deadline).await?;
        Ok(outcome.applied.reply.clone())
    }
}
