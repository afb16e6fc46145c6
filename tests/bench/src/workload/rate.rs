//! Throughput and latency of one operation, in a closed or an open loop.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::measure::Usage;
use crate::system::{Session, Target};

/// Measure the throughput and latency of one operation
#[derive(Clone, Copy, clap::Args)]
pub struct Args {
    operation: Operation,
    #[arg(long, default_value_t = 64)]
    sessions: usize,
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Open loop: requests per second, with latency measured from the scheduled start
    #[arg(long)]
    rate: Option<f64>,
    /// Leases per renewal message (registry only)
    #[arg(long, default_value_t = 1)]
    batch: usize,
    /// The size of the services that `fill` created
    #[arg(long, default_value_t = 10)]
    size: usize,
    /// Watchers of the first such service
    #[arg(long, default_value_t = 0)]
    watchers: usize,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Operation {
    /// Register a new instance
    Register,
    /// Change an instance of the first service; needs at most one session per instance
    Update,
    Renew,
    /// Read one of the first 100 services
    Discover,
    DiscoverStale,
}

pub async fn run(target: &Target, args: Args) -> Result<Value> {
    let mut watchers = JoinSet::<Result<()>>::new();
    for index in 0..args.watchers {
        let mut session = target.connect(index).await?;
        session.watch(&super::fill::service(args.size, 0)).await?;
        watchers.spawn(async move {
            loop {
                session.next_event().await?;
            }
        });
    }
    let mut opening = JoinSet::new();
    for index in 0..args.sessions {
        let mut session = target.connect(index).await?;
        opening.spawn(async move {
            for _ in 0..args.batch {
                session.open_lease().await?;
            }
            anyhow::Ok((index, session))
        });
    }
    let sessions = opening.join_all().await;
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for opened in sessions {
        let (index, session) = opened?;
        tasks.spawn(drive(session, index, start, args));
    }
    sleep_until(start + Duration::from_secs_f64(args.warmup)).await;
    let usage = Usage::now(&target.pids)?;
    let latencies = tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    if let Some(ended) = watchers.try_join_next() {
        ended??;
    }
    usage.summarize(&target.pids, &latencies, args.batch)
}

async fn drive(
    mut session: Box<dyn Session>,
    index: usize,
    start: Instant,
    args: Args,
) -> Result<Vec<Duration>> {
    let measured = start + Duration::from_secs_f64(args.warmup);
    let end = measured + Duration::from_secs_f64(args.seconds);
    let (own_service, process) = (format!("svc{index}"), std::process::id());
    let mut latencies = Vec::new();
    for serial in (index..).step_by(args.sessions) {
        let due =
            args.rate.map_or_else(Instant::now, |rate| start + Duration::from_secs_f64(serial as f64 / rate));
        if due >= end {
            break;
        }
        if due > Instant::now() {
            sleep_until(due).await;
        }
        match args.operation {
            Operation::Register => session.register(&own_service, &format!("p{process}n{serial}")).await?,
            Operation::Update => {
                session
                    .register(&super::fill::service(args.size, 0), &format!("i{}", serial * 7919 % args.size))
                    .await?;
            }
            Operation::Renew => session.renew().await?,
            Operation::Discover | Operation::DiscoverStale => {
                let service = super::fill::service(args.size, serial % 100);
                let found = session.discover(&service, matches!(args.operation, Operation::Discover)).await?;
                ensure!(found == args.size, "{service} has {found} instances");
            }
        }
        let now = Instant::now();
        if now >= measured {
            latencies.push(now - due);
        }
    }
    Ok(latencies)
}
