//! Creates the services that other workloads use.

use std::sync::atomic::Ordering;

use anyhow::Result;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::measure::Usage;
use crate::system::{IDENTICAL_VALUES, Target};

const SESSIONS: usize = 64;

/// Consecutive instances that one session registers.
const CHUNK: usize = 10;

/// Register the instances numbered START..END, one per request
#[derive(Clone, Copy, clap::Args)]
pub struct Args {
    start: usize,
    end: usize,
    /// Instances per service
    #[arg(long, default_value_t = 10)]
    size: usize,
    /// Give all instances the same payload
    #[arg(long)]
    identical: bool,
}

pub fn service(size: usize, number: usize) -> String {
    format!("f{size}-{number}")
}

pub async fn run(target: &Target, Args { start, end, size, identical }: Args) -> Result<Value> {
    IDENTICAL_VALUES.store(identical, Ordering::Relaxed);
    let usage = Usage::now(&target.pids)?;
    let mut tasks = JoinSet::new();
    for index in 0..SESSIONS {
        let mut session = target.connect(index).await?;
        tasks.spawn(async move {
            session.open_lease().await?;
            let mut latencies = Vec::new();
            for first in (start + index * CHUNK..end).step_by(SESSIONS * CHUNK) {
                for number in first..end.min(first + CHUNK) {
                    let sent = Instant::now();
                    session.register(&service(size, number / size), &format!("i{}", number % size)).await?;
                    latencies.push(sent.elapsed());
                }
            }
            Ok(latencies)
        });
    }
    let latencies = tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    usage.summarize(&target.pids, &latencies, 1)
}
