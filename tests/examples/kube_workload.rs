//! A typical client application for a pod: `kube_workload ENDPOINT SERVICE`.
//!
//! It registers, renews, discovers and watches through the client library until it is asked for its report.
//! On port 7000, `GET /` returns its progress. `GET /finish` stops the load, compares the registered
//! instances with the acknowledged writes, and returns the result as JSON.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use registry_client::{Client, Registration, RegistrationStatus, WatchEvent};
use registry_proto::v1::{EventCause, EventKind, ServiceDiscoveryRequest, WatchRequest};
use registry_tests::api::leased;
use registry_tests::workload::{Writer, written};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

#[path = "kube_workload/traffic.rs"]
mod traffic;

/// The deadline of a call: longer than the outage when all registry pods are deleted at once.
const CALL_DEADLINE: Duration = Duration::from_secs(20);
/// Registrations per second of the writer.
const WRITES_PER_SECOND: u32 = 20;
/// The number of leases, and their TTL.
const LEASES: u32 = 5;
const TTL: Duration = Duration::from_secs(10);
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time until a watch shows the last write, which includes detecting a silently failed node.
const WATCH_LAG: Duration = Duration::from_secs(30);

/// The observations so far.
#[derive(Debug, Default)]
struct Stats {
    /// Successful lookups, and the errors of those that failed after the library's retries.
    lookups: u64,
    failed_lookups: Vec<String>,
    /// The highest number of leased instances missing from one lookup.
    missing: u32,
    /// Leases that the watch saw expire, and leases that their owner had to re-register.
    expired: u32,
    reregistered: u32,
    /// The writes that the watch delivered.
    watched: BTreeSet<u32>,
    /// The longest time without an acknowledged write.
    longest_pause: Duration,
    /// Why a watch ended permanently.
    watch_ended: Option<String>,
}

type Shared = Arc<Mutex<Stats>>;

#[tokio::main]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let (endpoint, service) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--serve"] => return traffic::serve().await,
        ["--balance", namespace, service, other] => return traffic::balance(namespace, service, other).await,
        [endpoint, service] => (endpoint, service.to_owned()),
        _ => panic!("usage: kube_workload ENDPOINT SERVICE | --serve | --balance NAMESPACE SERVICE ADDRESS"),
    };
    // The pod may start before its node can route to the registry. The first calls wait for that.
    let client =
        Client::builder().env().seeds([endpoint]).deadline(CALL_DEADLINE).build().expect("an endpoint");
    let stats = Shared::default();
    let leases = hold_leases(&client, &service, &stats).await;
    let writes = format!("{service}-writes");
    for watched in [&service, &writes] {
        tokio::spawn(watch(client.clone(), watched.clone(), stats.clone()));
    }
    tokio::spawn(look_up(client.clone(), service.clone(), stats.clone()));
    let writer = Arc::new(Writer::start(client.clone(), &writes, WRITES_PER_SECOND));
    let pauses = tokio::spawn(measure_pauses(writer.clone(), stats.clone()));

    let any: [SocketAddr; 2] = [(Ipv6Addr::UNSPECIFIED, 7000).into(), (Ipv4Addr::UNSPECIFIED, 7000).into()];
    let listener = TcpListener::bind(&any[..]).await.expect("port 7000 is free");
    loop {
        let Ok((mut peer, _)) = listener.accept().await else { continue };
        let mut request = [0; 1024];
        let length = peer.read(&mut request).await.unwrap_or(0);
        if !request[..length].starts_with(b"GET /finish") {
            respond(&mut peer, &report(&writer, &stats)).await;
            continue;
        }
        pauses.abort();
        let _ = pauses.await;
        let progress = report(&writer, &stats);
        let writer = Arc::into_inner(writer).expect("the measurement has ended");
        respond(&mut peer, &finish(&client, writer, &stats, progress).await).await;
        drop(leases);
        return;
    }
}

async fn respond(peer: &mut tokio::net::TcpStream, body: &Value) {
    let body = body.to_string();
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    let _ = peer.write_all(format!("{head}{body}").as_bytes()).await;
    let _ = peer.shutdown().await;
}

fn report(writer: &Writer, stats: &Shared) -> Value {
    let stats = stats.lock();
    json!({
        "acknowledged": writer.acknowledged(),
        "lookups": stats.lookups,
        "failedLookups": stats.failed_lookups,
        "missingLeases": stats.missing,
        "expiredLeases": stats.expired,
        "reregistered": stats.reregistered,
        "longestPauseMillis": u64::try_from(stats.longest_pause.as_millis()).expect("the value fits"),
        "watchEnded": stats.watch_ended,
    })
}

/// Stops the load, and looks for every acknowledged write in the registry and in the watch's events.
async fn finish(client: &Client, writer: Writer, stats: &Shared, mut report: Value) -> Value {
    let service = writer.service().to_owned();
    let record = writer.finish().await;
    let mut present = BTreeSet::new();
    let mut request = ServiceDiscoveryRequest { service_name: service, ..Default::default() };
    loop {
        let page = client.discover(request.clone()).await.expect("the final read succeeds");
        present.extend(written(&page.instances));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let lost: Vec<_> = record.acknowledged.difference(&present).collect();
    let unwatched = || json!(&record.acknowledged - &stats.lock().watched);
    let deadline = Instant::now() + WATCH_LAG;
    while unwatched() != json!([]) && Instant::now() < deadline {
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
    report["acknowledged"] = record.acknowledged.len().into();
    report["failedWrites"] = json!(record.failed);
    report["lostWrites"] = json!(lost);
    report["unwatchedWrites"] = unwatched();
    report
}

async fn hold_leases(client: &Client, service: &str, stats: &Shared) -> Vec<Registration> {
    let mut leases = Vec::new();
    for port in 1..=LEASES {
        let stats = stats.clone();
        let held = client.registration(leased(service, "127.0.0.1", port, TTL)).on_status(move |status| {
            if matches!(status, RegistrationStatus::Reregistering) {
                stats.lock().reregistered += 1;
            }
        });
        leases.push(held.start().await.expect("registered"));
    }
    leases
}

async fn watch(client: Client, service: String, stats: Shared) {
    let mut watch = client.watch(WatchRequest { service_name: service, ..Default::default() });
    loop {
        match watch.next().await {
            Ok(WatchEvent::Snapshot { instances, .. }) => {
                stats.lock().watched.extend(written(&instances));
            }
            Ok(WatchEvent::Changes { changes, .. }) => {
                let expired = changes.events.iter().filter(|event| {
                    event.kind() == EventKind::Removed && event.cause() == EventCause::Expired
                });
                let expired = u32::try_from(expired.count()).expect("the value fits");
                let changed: Vec<_> = changes.events.into_iter().filter_map(|event| event.instance).collect();
                let mut stats = stats.lock();
                stats.expired += expired;
                stats.watched.extend(written(&changed));
            }
            Ok(_) => {}
            Err(error) => {
                stats.lock().watch_ended = Some(error.to_string());
                return;
            }
        }
    }
}

async fn look_up(client: Client, service: String, stats: Shared) {
    let request = ServiceDiscoveryRequest { service_name: service, ..Default::default() };
    loop {
        let response = client.discover(request.clone()).await;
        {
            let mut stats = stats.lock();
            match response {
                Ok(response) => {
                    stats.lookups += 1;
                    let found = u32::try_from(response.instances.len()).expect("the value fits");
                    stats.missing = stats.missing.max(LEASES.saturating_sub(found));
                }
                Err(error) => stats.failed_lookups.push(error.to_string()),
            }
        }
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
}

/// Tracks the longest time without a newly acknowledged write.
async fn measure_pauses(writer: Arc<Writer>, stats: Shared) {
    let (mut count, mut since) = (writer.acknowledged(), Instant::now());
    loop {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let mut stats = stats.lock();
        stats.longest_pause = stats.longest_pause.max(since.elapsed());
        if writer.acknowledged() != count {
            (count, since) = (writer.acknowledged(), Instant::now());
        }
    }
}
