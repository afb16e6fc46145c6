//! Well-behaved clients that must be unaffected while other clients abuse or overload the cluster.

use std::time::Duration;

use registry_client::{Client, Registration};
use registry_proto::v1;
use tokio::time::{sleep, timeout};

use crate::api::{Api, leased, reason};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::wait;

/// Library clients that keep instances registered, each with its own lease and a TTL of 6 to 15 s.
#[derive(Debug)]
pub struct Bystanders {
    clients: Vec<Client>,
    registrations: Vec<Registration>,
}

impl Bystanders {
    /// Starts five clients with ten registrations each.
    pub async fn register(cluster: &Cluster) -> Self {
        let mut bystanders = Self { clients: Vec::new(), registrations: Vec::new() };
        for number in 0..5 {
            let client = cluster.client().await;
            for port in 1..=10 {
                let ttl = Duration::from_secs(5 + u64::from(port));
                let request = leased(&format!("honest-{number}"), "10.0.0.1", port, ttl);
                bystanders
                    .registrations
                    .push(client.keep_registered(request).await.expect("registration succeeds"));
            }
            bystanders.clients.push(client);
        }
        bystanders
    }

    /// Asserts that no lease has been lost.
    pub fn check(&self) {
        for client in &self.clients {
            let metrics = client.metrics();
            assert_eq!(
                (metrics.leases_lost, metrics.reregistrations),
                (0, 0),
                "a well-behaved client lost a lease"
            );
        }
        for registration in &self.registrations {
            assert!(!registration.status().is_final(), "{}", registration.status());
        }
    }
}

/// How much extra memory may remain after an abuse, because the allocator retains some freed memory.
const RETAINED_MEMORY: u64 = 48 << 20;

/// How long a busy node may take to renew a lease, including an election.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(20);

/// Renews a lease continuously. Returns when a response is late.
async fn renew(api: Api, lease_id: u64) {
    let request = v1::HeartbeatRequest { lease_id, ..Default::default() };
    loop {
        let renewal = wait::until("a renewal", RESPONSE_TIMEOUT, || async {
            match api.heartbeat(request.clone()).await {
                // A stalling disk can leave the cluster without a leader. Reporting that promptly counts as a
                // response.
                Err(status) if ["NO_QUORUM", "NOT_LEADER"].contains(&reason(&status).as_str()) => Ok(()),
                other => other.map(drop),
            }
        });
        if timeout(RESPONSE_TIMEOUT, renewal).await.is_err() {
            return;
        }
        sleep(RENEWAL_INTERVAL).await;
    }
}

/// Runs `abuse` against a node and asserts that its cost is bounded: peak memory grows by at most `memory`
/// bytes, and memory and file descriptors return to their earlier levels afterwards. A client that was
/// already connected must keep getting timely responses, which only an abuse longer than `RESPONSE_TIMEOUT`
/// can disprove.
pub async fn assert_bounded_cost<T>(
    node: &Node,
    what: &str,
    memory: u64,
    abuse: impl Future<Output = T>,
) -> T {
    let api = node.api();
    let request = leased("endured", "10.0.0.2", 80, Duration::from_secs(60));
    let lease_id = api.register_with_retries(&request).await.lease_id;
    let (resident, descriptors) = (node.resident_bytes(), node.descriptors());
    node.reset_peak();
    // Use a separate task, so that the abuse cannot starve the renewals.
    let mut renewing = tokio::spawn(renew(api, lease_id));
    let outcome = tokio::select! {
        outcome = abuse => outcome,
        ended = &mut renewing => panic!("a renewal timed out during {what}: {ended:?}"),
    };
    renewing.abort();
    let growth = node.peak_resident_bytes().saturating_sub(resident);
    println!("{what}: {} MiB more than {} MiB", growth >> 20, resident >> 20);
    assert!(growth <= memory, "{what} takes {growth} bytes, the bound is {memory}");
    wait::until(&format!("the node to release its resources after {what}"), wait::WAIT_TIMEOUT, || async {
        let (now, open) = (node.resident_bytes(), node.descriptors());
        // Other clients and the log also open and close descriptors.
        if now <= resident + RETAINED_MEMORY && open <= descriptors + 16 { Ok(()) } else { Err((now, open)) }
    })
    .await;
    outcome
}
