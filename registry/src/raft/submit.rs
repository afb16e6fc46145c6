//! Passes proposals to Raft in batches, in the order of their arrival.
//!
//! Proposals accumulate while a round is in flight, and for a short time after a busy round. A proposal on an idle
//! node never waits.

use std::sync::Arc;
use std::time::Duration;

use openraft::impls::OneshotResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::codec;
use super::consensus::RaftHandle;
use super::error::ProposeError;
use super::linger::linger;
use super::published::Publisher;
use super::status::Leadership;
use super::types::{CommandBytes, TypeConfig as C};

/// More than the proposals that can be in flight.
const CAPACITY: usize = 8192;

/// The longest wait for the previous batch. Slower rounds are pipelined.
const ROUND_WAIT: Duration = Duration::from_millis(4);

enum Item {
    Write(CommandBytes, Option<Leadership>, OneshotResponder<C, ClientWriteResult<C>>),
    Flush(oneshot::Sender<()>),
}

/// The queue in front of Raft.
pub(super) struct Submitter(mpsc::Sender<Item>);

impl Submitter {
    /// Spawns the task that drains the queue. On Raft's runtime, a whole batch costs one thread switch.
    pub(super) fn start(raft: RaftHandle, publisher: Arc<Publisher>) -> Self {
        let (sender, queue) = mpsc::channel(CAPACITY);
        tokio::spawn(async move { run(&raft, &publisher, queue).await });
        Self(sender)
    }

    /// Queues a command. With `leadership`, Raft refuses it under any other.
    pub(super) async fn write(
        &self,
        command: CommandBytes,
        leadership: Option<Leadership>,
    ) -> Result<oneshot::Receiver<ClientWriteResult<C>>, ProposeError> {
        let (responder, response) = OneshotResponder::new_pair();
        self.0.send(Item::Write(command, leadership, responder)).await.map_err(|_| ProposeError::Stopped)?;
        Ok(response)
    }

    /// Waits until all earlier commands are in Raft's own queue.
    pub(super) async fn flush(&self) -> Result<(), ProposeError> {
        let (done, flushed) = oneshot::channel();
        self.0.send(Item::Flush(done)).await.map_err(|_| ProposeError::Stopped)?;
        flushed.await.map_err(|_| ProposeError::Stopped)
    }
}

async fn run(raft: &RaftHandle, publisher: &Publisher, mut queue: mpsc::Receiver<Item>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, CAPACITY).await > 0 {
        let (started, applied) = (Instant::now(), publisher.load().applied_index());
        let mut writes = 0;
        for item in batch.drain(..) {
            match item {
                Item::Write(command, leadership, responder) => {
                    let mut write = raft.write(command).responder(responder);
                    if let Some(leadership) = leadership {
                        write = write.with_leader(codec::leadership_to_raft(leadership));
                    }
                    if write.await.is_err() {
                        return;
                    }
                    writes += 1;
                }
                Item::Flush(done) => _ = done.send(()),
            }
        }
        // The index is an estimate, which affects only the size of the next batch.
        if publisher.wait_applied(applied + writes as u64, started + ROUND_WAIT).await.is_ok() {
            linger(writes, started.elapsed()).await;
        }
    }
}
