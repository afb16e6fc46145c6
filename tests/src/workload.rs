//! A write load through the client library that records which writes were acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use registry_client::Client;
use registry_proto::v1;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;

use crate::api::registration;

/// Twice the client's own concurrency, so that its queue is never empty. On a machine that cannot sustain the
/// rate, this limit lowers the rate instead of letting calls time out in a growing queue.
const MAX_IN_FLIGHT: usize = 32;

/// Registers permanent instances at a steady rate, or as fast as the machine allows if that is lower.
#[derive(Debug)]
pub struct Writer {
    service: String,
    stop: Arc<AtomicBool>,
    record: Arc<Mutex<Record>>,
    task: JoinHandle<()>,
}

/// The results of a writer.
#[derive(Debug, Default, Clone)]
pub struct Record {
    /// The sequence numbers of the acknowledged writes.
    pub acknowledged: BTreeSet<u32>,
    /// The errors of the calls that failed after the library's retries.
    pub failed: Vec<String>,
}

impl Writer {
    /// Starts up to `per_second` registrations per second. Each has its own task, so a slow one delays no
    /// other.
    pub fn start(client: Client, service: &str, per_second: u32) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let record = Arc::new(Mutex::new(Record::default()));
        let task = tokio::spawn(write(client, service.to_owned(), per_second, stop.clone(), record.clone()));
        Self { service: service.to_owned(), stop, record, task }
    }

    /// Number of writes acknowledged so far.
    pub fn acknowledged(&self) -> usize {
        self.record.lock().acknowledged.len()
    }

    /// Stops the load, waits for the calls in flight, and returns the results.
    pub async fn finish(self) -> Record {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the writer does not panic");
        self.record.lock().clone()
    }

    /// The service that it writes to.
    pub fn service(&self) -> &str {
        &self.service
    }
}

async fn write(
    client: Client,
    service: String,
    per_second: u32,
    stop: Arc<AtomicBool>,
    record: Arc<Mutex<Record>>,
) {
    let mut calls = tokio::task::JoinSet::new();
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / per_second);
    // After a stall, continue at the same rate instead of catching up in a burst.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0.. {
        ticks.tick().await;
        if calls.len() >= MAX_IN_FLIGHT {
            calls.join_next().await;
        }
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let (client, record) = (client.clone(), record.clone());
        let port = number % 65_535 + 1;
        let request = v1::ServiceRegisterRequest {
            instance_id: format!("write-{number}"),
            ttl: Some(prost_types::Duration::default()),
            ..registration(&service, "127.0.0.1", port)
        };
        calls.spawn(async move {
            let response = client.register(request).await;
            let mut record = record.lock();
            match response {
                Ok(_) => {
                    record.acknowledged.insert(number);
                }
                Err(error) => record.failed.push(error.to_string()),
            }
        });
        while calls.try_join_next().is_some() {}
    }
    while calls.join_next().await.is_some() {}
}

/// The sequence numbers of the instances that a [`Writer`] registered.
pub fn written(instances: &[v1::Instance]) -> BTreeSet<u32> {
    let number = |instance: &v1::Instance| instance.instance_id.strip_prefix("write-")?.parse().ok();
    instances.iter().filter_map(number).collect()
}
