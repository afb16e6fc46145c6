//! Measures how long a node takes to rejoin after losing its disk, with 100,000 instances:
//!
//! ```console
//! cargo run --release -p registry-tests --example readmit
//! ```
//!
//! It reports the time from the start on an empty directory until the node is ready, and until it is a voter.

use std::time::Instant;

use futures::StreamExt;
use registry_proto::internal::MemberPlace;
use registry_proto::v1;
use registry_tests::admin::{id_of, name_of};
use registry_tests::api::registration;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;

const INSTANCES: u32 = 100_000;
const MAX_IN_FLIGHT: usize = 64;

fn request(number: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        instance_id: format!("instance-{number}"),
        ttl: Some(prost_types::Duration::default()),
        ..registration(&format!("service-{}", number / 100), "10.0.0.1", number % 65_535 + 1)
    }
}

#[tokio::main]
async fn main() {
    let settings = json!({ "dead_member_after": "1s", "promote_after": "0ms" });
    let file = json!({
        "log": { "segment_bytes": 64 << 20 },
        "raft": { "heartbeat_interval": 100, "election_timeout_min": 500, "election_timeout_max": 1000 },
    });
    let mut cluster = Cluster::start(Options { settings, file, ..Default::default() }).await;
    let leader = cluster.leader().await;
    let api = cluster.api(leader);
    let started = Instant::now();
    futures::stream::iter(0..INSTANCES)
        .for_each_concurrent(MAX_IN_FLIGHT, |number| {
            let api = api.clone();
            async move { drop(api.register(request(number)).await.expect("a healthy cluster registers")) }
        })
        .await;
    println!("{INSTANCES} instances registered in {:?}", started.elapsed());

    let lost = (leader + 1) % 3;
    let name = cluster.nodes[lost].name.clone();
    let members = cluster.members().await;
    let old = members.iter().find(|member| name_of(member) == name).map(id_of).expect("the node is a member");
    cluster.nodes[lost].kill();
    std::fs::remove_dir_all(&cluster.nodes[lost].data).expect("the data directory exists");
    let started = Instant::now();
    cluster.start_node(lost);
    cluster.nodes[lost].ready().await;
    println!("ready after {:?}", started.elapsed());
    wait::until("the new ID to replace the old one", wait::WAIT_TIMEOUT, || async {
        let members = cluster.members().await;
        let votes = members.iter().all(|member| member.place() == MemberPlace::Voter);
        if votes && members.iter().all(|member| id_of(member) != old) { Ok(()) } else { Err("not yet") }
    })
    .await;
    println!("replaced its old ID as a voter after {:?}", started.elapsed());
}
