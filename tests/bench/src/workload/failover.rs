//! Time from a leader fault to the next acknowledged write.
//!
//! A write that was forwarded to the failed leader may never return. So a write starts on each survivor every
//! 5 ms, on its own connection, and is abandoned after 200 ms.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval_at, sleep, timeout};

use crate::system::Target;

const LANES: usize = 40;
const SPACING: Duration = Duration::from_millis(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);

/// Measure failover; --ports names the followers
#[derive(clap::Args)]
pub struct Args {
    /// The command that injects the fault
    #[arg(required = true, last = true)]
    fault: Vec<String>,
}

pub async fn run(target: &Target, args: Args) -> Result<Value> {
    let (sender, mut acknowledged) = mpsc::channel(4096);
    for lane in 0..LANES * target.ports.len() {
        tokio::spawn(probe(target.clone(), lane, sender.clone()));
    }
    sleep(Duration::from_secs(1)).await;
    ensure!(!acknowledged.is_empty(), "no write succeeded before the fault");
    let before = Instant::now();
    ensure!(
        Command::new(&args.fault[0]).args(&args.fault[1..]).status()?.success(),
        "failed to inject the fault"
    );
    let after = Instant::now();
    loop {
        let (start, end) =
            timeout(Duration::from_secs(60), acknowledged.recv()).await?.context("no probes")?;
        // The old leader may have committed an earlier write.
        if start > after {
            return Ok(json!({ "ms": (end - before).as_secs_f64() * 1e3 }));
        }
    }
}

async fn probe(target: Target, lane: usize, acknowledged: mpsc::Sender<(Instant, Instant)>) {
    let mut ticks =
        interval_at(Instant::now() + SPACING * (lane / target.ports.len()) as u32, ATTEMPT_TIMEOUT);
    let mut kept = None;
    loop {
        ticks.tick().await;
        let start = Instant::now();
        let attempt = async {
            let mut session = match kept.take() {
                Some(session) => session,
                None => target.connect(lane).await?,
            };
            session.register("failover", &format!("lane{lane}")).await.map(|()| session)
        };
        if let Ok(Ok(session)) = timeout(ATTEMPT_TIMEOUT, attempt).await {
            kept = Some(session);
            let _ = acknowledged.try_send((start, Instant::now()));
        }
    }
}
