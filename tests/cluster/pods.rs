//! Nodes configured like pods: each has its own address and a long DNS name, the node list can lag behind the
//! StatefulSet, and the operator owns the membership.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use registry_proto::internal::{
    AdmitMemberRequest, InitialMember, InitializeRequest, MemberPlace, NodeState, PromoteMemberRequest,
    RemoveMemberRequest,
};
use registry_tests::admin::{Admin, id_of, name_of};
use registry_tests::api::reason;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::ports::free_port;
use registry_tests::timing::assert_within;
use registry_tests::wait;
use serde_json::{Value, json};
use tonic::Status;

const DOMAIN: &str = "registry-with-a-long-name-peers.a-namespace-with-a-long-name.svc.cluster.local";
const CLUSTER_ID: &str = "6f6b4cf0-6d0a-4a6e-9b0e-53d4b1a1f6a4";

fn host(cluster: &Cluster, index: usize) -> String {
    format!("{}.{DOMAIN}", cluster.nodes[index].name)
}

fn peer_endpoint(cluster: &Cluster, index: usize) -> String {
    format!("{}:{}", host(cluster, index), cluster.nodes[index].peer_port)
}

fn hosts_file(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.directory.path().join(format!("hosts-{index}"))
}

/// Writes one node's hosts file, which stands in for DNS, with the current address of every node.
fn write_hosts_file(cluster: &Cluster, index: usize) {
    let mut hosts = String::new();
    for other in 0..cluster.nodes.len() {
        writeln!(hosts, "{} {}", cluster.nodes[other].listen, host(cluster, other)).unwrap();
    }
    std::fs::write(hosts_file(cluster, index), hosts).unwrap();
}

/// Prepares `all` nodes as the pods of one StatefulSet. Only the first `listed` are in the node list.
async fn pods(all: usize, listed: usize, settings: Value, file: Value) -> Cluster {
    let mut cluster = Cluster::prepare(Options { nodes: all, settings, file, ..Options::default() }).await;
    // One test moves a pod to 127.0.0.1, which other processes share, so the ports must be free there.
    let [client_port, peer_port, http_port] = [free_port(), free_port(), free_port()];
    let [a, b, c, _] = cluster.nodes[0].listen.octets();
    for (index, last) in (10_u8..).take(all).enumerate() {
        let node = &mut cluster.nodes[index];
        node.listen = Ipv4Addr::new(a, b, c, last);
        (node.client_port, node.peer_port, node.http_port) = (client_port, peer_port, http_port);
        node.set_env("REGISTRY_LISTEN", node.listen.to_string());
    }
    for index in 0..all {
        write_hosts_file(&cluster, index);
        let hosts = hosts_file(&cluster, index).display().to_string();
        cluster.nodes[index].set_env("REGISTRY_HOSTS_FILE", hosts);
    }
    let nodes: Vec<Value> = (0..listed)
        .map(|index| {
            json!({ "node_id": cluster.nodes[index].name, "host": host(&cluster, index),
                    "client_port": client_port, "raft_port": peer_port, "http_port": http_port })
        })
        .collect();
    let text = std::fs::read_to_string(&cluster.config).unwrap();
    let mut config: Value = serde_json::from_str(&text).unwrap();
    config["cluster"]["nodes"] = nodes.into();
    config["host_pattern"] = format!("{{node_id}}.{DOMAIN}").into();
    std::fs::write(&cluster.config, config.to_string()).unwrap();
    cluster
}

/// Waits until a node reports this state.
async fn wait_for_state(cluster: &Cluster, token: &str, index: usize, state: NodeState) {
    wait::until(&format!("node {index} to be {state:?}"), wait::WAIT_TIMEOUT, || async {
        let reported = cluster.admin(index).with_token(token).status().await;
        let reported = reported.map_err(|status| status.to_string())?;
        if reported.state() == state {
            Ok(())
        } else {
            Err(format!("{:?}: {}", reported.state(), reported.not_ready_because))
        }
    })
    .await;
}

/// Calls the current leader with the token, and retries until the call succeeds.
async fn at_leader<T, F: Future<Output = Result<T, Status>>>(
    cluster: &Cluster,
    token: &str,
    call: impl Fn(Admin) -> F,
) -> T {
    // Some errors are transient, for example when a member is catching up or was briefly silent.
    wait::until("the leader to accept the call", wait::WAIT_TIMEOUT, || {
        cluster.at_leader("a leader", |admin| call(admin.with_token(token)))
    })
    .await
}

async fn admit(cluster: &Cluster, token: &str, index: usize) -> u64 {
    let request = AdmitMemberRequest {
        peer_endpoint: peer_endpoint(cluster, index),
        node_id: cluster.nodes[index].name.clone(),
        ..AdmitMemberRequest::default()
    };
    let call = |admin: Admin| {
        let request = request.clone();
        async move { admin.admit(request).await }
    };
    at_leader(cluster, token, call).await.identity.expect("an identity").raft_id
}

async fn caught_up(cluster: &Cluster, token: &str, ids: &[u64]) {
    wait::until("the learners to catch up", wait::WAIT_TIMEOUT, || async {
        let status = at_leader(cluster, token, |admin| async move { admin.status().await }).await;
        let ready = status.members.iter().filter(|member| {
            ids.contains(&id_of(member))
                && member.place() != MemberPlace::Admitted
                && member.lag_entries == Some(0)
        });
        if ready.count() == ids.len() { Ok(()) } else { Err(format!("{:?}", status.members)) }
    })
    .await;
}

/// Scales 3 → 5 → 3 → 5 with retained disks. Every membership change needs a call from the operator.
#[tokio::test(flavor = "multi_thread")]
async fn unlisted_pods_join_and_leave_only_through_the_operator() {
    let token_dir = tempfile::tempdir().unwrap();
    let token_file = token_dir.path().join("token");
    std::fs::write(&token_file, "first").unwrap();
    let file = json!({ "log": { "segment_bytes": 4 << 20 }, "admin_token_file": token_file });
    let mut cluster = pods(5, 3, json!({ "membership_owner": "operator" }), file).await;
    cluster.start_all();
    for index in 0..5 {
        wait_for_state(&cluster, "first", index, NodeState::Pristine).await;
    }
    let waiting = wait::until("node 0 to report why it is not ready", wait::WAIT_TIMEOUT, || async {
        let reported = cluster.nodes[0].http("/readyz").await.err().unwrap_or_default();
        if reported.contains("waiting for the operator") { Ok(reported) } else { Err(reported) }
    });
    waiting.await;

    let members = (0..3).map(|index| InitialMember {
        node_id: cluster.nodes[index].name.clone(),
        peer_endpoint: peer_endpoint(&cluster, index),
    });
    let request = InitializeRequest { cluster_id: CLUSTER_ID.into(), members: members.collect() };
    let response =
        cluster.admin(0).with_token("first").initialize(request, wait::WAIT_TIMEOUT).await.unwrap();
    assert_eq!(response.cluster_id, CLUSTER_ID);
    for index in 0..3 {
        cluster.nodes[index].ready().await;
    }
    for index in 3..5 {
        wait::until("an added pod to report why it is not ready", wait::WAIT_TIMEOUT, || async {
            let reported = cluster.nodes[index].http("/readyz").await.err().unwrap_or_default();
            if reported.contains("waiting to be admitted") { Ok(()) } else { Err(reported) }
        })
        .await;
        cluster.nodes[index].http("/livez").await.unwrap();
        wait_for_state(&cluster, "first", index, NodeState::Pristine).await;
    }

    let anonymous = cluster.admin(0).status().await.unwrap_err();
    assert_eq!(reason(&anonymous), "UNAUTHORIZED", "loopback callers need the token too");
    std::fs::write(token_dir.path().join("next"), "second").unwrap();
    std::fs::rename(token_dir.path().join("next"), &token_file).unwrap();
    for index in 0..5 {
        wait_for_state(
            &cluster,
            "second",
            index,
            if index < 3 { NodeState::Voter } else { NodeState::Pristine },
        )
        .await;
        let old = cluster.admin(index).with_token("first").status().await.unwrap_err();
        assert_eq!(reason(&old), "UNAUTHORIZED", "the old token is rejected by node {index}");
    }

    let mut ids = Vec::new();
    for round in 0..2 {
        ids = vec![admit(&cluster, "second", 3).await, admit(&cluster, "second", 4).await];
        assert!(ids.iter().all(|id| *id > 3 + 2 * round), "Raft IDs are never reused: {ids:?}");
        caught_up(&cluster, "second", &ids).await;
        let promote = PromoteMemberRequest { raft_ids: ids.clone(), ..PromoteMemberRequest::default() };
        at_leader(&cluster, "second", |admin| {
            let promote = promote.clone();
            async move { admin.promote(promote).await }
        })
        .await;
        cluster.ready().await;
        if round == 0 {
            let remove = RemoveMemberRequest { raft_ids: ids.clone(), ..RemoveMemberRequest::default() };
            at_leader(&cluster, "second", |admin| {
                let remove = remove.clone();
                async move { admin.remove(remove).await }
            })
            .await;
            // One node learns of its removal while running, the other after a restart on its old disk.
            cluster.nodes[4].kill();
            cluster.start_node(4);
            for index in 3..5 {
                wait_for_state(&cluster, "second", index, NodeState::Removed).await;
            }
        }
    }
    let status = at_leader(&cluster, "second", |admin| async move { admin.status().await }).await;
    let voters = status.members.iter().filter(|member| member.place() == MemberPlace::Voter);
    let mut names: Vec<&str> = voters.map(name_of).collect();
    names.sort_unstable();
    assert_eq!(names.len(), 5, "{names:?}");
    assert!(ids.iter().all(|id| status.members.iter().any(|member| id_of(member) == *id)));
    for index in 3..5 {
        let kept = std::fs::read_dir(&cluster.nodes[index].data).unwrap().flatten();
        let aside = kept.filter(|entry| entry.file_name().to_string_lossy().starts_with("removed-")).count();
        assert_eq!(aside, 1, "the old data is moved aside");
    }
}

/// A caching DNS server returns the old address for up to 30 s, so the moved pod must contact its peers
/// itself.
#[tokio::test(flavor = "multi_thread")]
async fn moved_pod_rejoins_before_dns_is_updated() {
    let mut cluster = pods(3, 3, json!({}), json!({ "log": { "segment_bytes": 4 << 20 } })).await;
    cluster.start_all();
    cluster.ready().await;
    let moved = cluster.followers().await[0];
    cluster.nodes[moved].kill();
    // Loopback connections originate from this address, whatever their destination.
    cluster.nodes[moved].listen = Ipv4Addr::LOCALHOST;
    cluster.nodes[moved].set_env("REGISTRY_LISTEN", "127.0.0.1");
    write_hosts_file(&cluster, moved);
    let started = Instant::now();
    cluster.start_node(moved);
    cluster.nodes[moved].ready().await;
    assert_within("a pod with a new address is a member again", started.elapsed(), Duration::from_secs(3));

    // Without the leader, the remaining node needs the moved pod's vote for a quorum.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let started = Instant::now();
    cluster.leader().await;
    assert_within("an election with the moved pod's vote", started.elapsed(), Duration::from_secs(3));
}
