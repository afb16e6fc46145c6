//! Fan-out latency.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::measure::Usage;
use crate::system::Target;

/// Measure the time from the start of a write until the last watcher has its value
#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 100)]
    watchers: usize,
    #[arg(long, default_value_t = 300)]
    writes: usize,
}

pub async fn run(target: &Target, args: Args) -> Result<Value> {
    let service = format!("watched{}", std::process::id());
    let mut writer = target.connect(0).await?;
    writer.open_lease().await?;
    writer.register(&service, "only").await?;
    let (sender, mut arrivals) = mpsc::channel(args.watchers);
    for index in 0..args.watchers {
        let (mut session, sender) = (target.connect(index).await?, sender.clone());
        // Otherwise a lagging node would report the first registration as a change.
        if index < target.ports.len() {
            session.discover(&service, true).await?;
        }
        session.watch(&service).await?;
        tokio::spawn(async move {
            while sender.send(session.next_event().await.map(|()| Instant::now())).await.is_ok() {}
        });
    }
    let usage = Usage::now(&target.pids)?;
    let mut latencies = Vec::new();
    for _ in 0..args.writes {
        sleep(Duration::from_millis(10)).await;
        anyhow::ensure!(arrivals.is_empty(), "a watcher received an extra event");
        let start = Instant::now();
        writer.register(&service, "only").await?;
        let mut last = start;
        for _ in 0..args.watchers {
            last =
                last.max(timeout(Duration::from_secs(10), arrivals.recv()).await?.context("no watchers")??);
        }
        latencies.push(last - start);
    }
    usage.summarize(&target.pids, &latencies, args.watchers)
}
