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
    /// The leadership of this node, while it believes to lead.
    fn leadership(&self) -> Option<Leadership>;

    /// The newest state.
    fn published(&self) -> Arc<Published>;

    /// Confirms by a quorum round begun after this call that this node leads.
    ///
    /// # Errors
    /// `NotLeader` or `NoQuorum`.
    async fn confirm(&self, deadline: Instant) -> Result<Confirmed, Error>;

    /// Confirms the leadership for forwarded requests without a round, if the witness is sufficient (P/V1).
    async fn confirm_by_witness(&self, _witness: Witness, _deadline: Instant) -> Option<Confirmed> {
        None
    }

    /// Proposes once, as `leadership` only (P/L4).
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

/// Pause before a full queue of rounds is tried again: about a round.
const FULL_PAUSE: Duration = Duration::from_millis(2);

/// Replication by Raft, with the quorum rounds that linearizable reads share.
#[derive(Debug, Clone)]
pub struct RaftReplication {
    /// Raft.
    pub consensus: Consensus,
    /// The shared rounds.
    pub rounds: ReadIndexer,
    /// For the label of proposals.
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
                // Reads fill the queue: they may be shed, a renewal stands in line (P/O1).
                Err(Error::Overloaded { .. }) if Instant::now() + FULL_PAUSE < deadline => {
                    sleep(FULL_PAUSE).await;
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
