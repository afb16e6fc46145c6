//! Keeps many registry leases alive and counts those that expire anyway.

use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep_until};

use crate::measure::Usage;
use crate::system::Target;
use crate::system::registry::Registry;

const TTL_SECONDS: i32 = 15;
const INTERVAL: Duration = Duration::from_secs(5);
const LEASES_PER_SESSION: usize = 100;

/// Sessions start evenly during this time, which is not measured.
const RAMP: Duration = Duration::from_secs(30);

/// Hold leases with a 15 s TTL, renewing 100 per message every 5 s
#[derive(clap::Args)]
pub struct Args {
    leases: usize,
    seconds: u64,
}

pub async fn run(target: &Target, args: Args) -> Result<Value> {
    let sessions = args.leases / LEASES_PER_SESSION;
    let start = Instant::now();
    let measured = start + RAMP + INTERVAL;
    let end = measured + Duration::from_secs(args.seconds);
    let mut tasks = JoinSet::new();
    for index in 0..sessions {
        sleep_until(start + RAMP.mul_f64(index as f64 / sessions as f64)).await;
        let mut session = Registry::connect(target, index).await?;
        tasks.spawn(async move {
            let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
            for id in 0..LEASES_PER_SESSION {
                session.add_lease(&format!("held{index}"), &format!("i{id}"), TTL_SECONDS).await?;
            }
            let mut latencies = Vec::new();
            loop {
                let due = ticks.tick().await;
                let response = session.keep_alive().await?;
                if due >= measured {
                    latencies.push(due.elapsed());
                }
                // Expiry is permanent, so the last response accounts for all of it.
                if due >= end && response.error == 0 {
                    return anyhow::Ok((latencies, LEASES_PER_SESSION - response.renewed as usize));
                }
            }
        });
    }
    sleep_until(measured).await;
    let usage = Usage::now(&target.pids)?;
    let (latencies, expired): (Vec<_>, Vec<_>) = tasks.join_all().await.into_iter().collect::<Result<_>>()?;
    let mut summary = usage.summarize(&target.pids, &latencies.concat(), LEASES_PER_SESSION)?;
    summary["expired"] = expired.iter().sum::<usize>().into();
    Ok(summary)
}
