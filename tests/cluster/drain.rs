//! When a drain responds, every open watch on every node has been sent the change (P/V7, API/N1 to API/N5).

mod reader;

use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_client::transport::{ConnectionOptions, TcpDial};
use registry_proto::v1::{self, InstanceState};
use registry_tests::api::{Api, duration, leased, request_id, retry_transient};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::{timing, wait};
use tonic::Streaming;

use reader::{Reader, read_until_drained};

const SERVICE: &str = "orders";

/// A drain timeout that no test reaches.
const LONG: Duration = Duration::from_secs(50);

async fn register(api: &Api, port: u32) {
    api.register_with_retries(&leased(SERVICE, "127.0.0.1", port, Duration::ZERO)).await;
}

fn drain_request(port: u32, timeout: Duration) -> v1::DrainRequest {
    v1::DrainRequest {
        service_name: SERVICE.into(),
        host: "127.0.0.1".into(),
        port,
        timeout: Some(duration(timeout)),
        ..Default::default()
    }
}

/// Drains until only the nodes in `down` are reported silent. Returns the response and the duration of that
/// attempt. On a stalling machine any node can be silent briefly, and a retry waits for the same revision.
async fn drain_with_down(
    api: &Api,
    request: v1::DrainRequest,
    down: &[&str],
) -> (v1::DrainResponse, Duration) {
    let send = || {
        let (mut client, request) = (api.registry.clone(), request.clone());
        async move {
            let started = Instant::now();
            let response = tokio::time::timeout(wait::WAIT_TIMEOUT, client.drain(request)).await;
            response.expect("a response").map(|response| (response.into_inner(), started.elapsed()))
        }
    };
    wait::until("the other nodes to respond", wait::WAIT_TIMEOUT, || async {
        let (response, took) = retry_transient("a drain", send).await.expect("the drain succeeds");
        let others_responded = response.silent_nodes.iter().all(|node| down.contains(&node.as_str()));
        if others_responded { Ok((response, took)) } else { Err(response) }
    })
    .await
}

/// Drains until no node is reported silent.
async fn drain(api: &Api, request: v1::DrainRequest) -> v1::DrainResponse {
    drain_with_down(api, request, &[]).await.0
}

/// The indexes of the leader and both followers, in that order.
async fn leader_and_followers(cluster: &Cluster) -> [usize; 3] {
    let followers = cluster.followers().await;
    [3 - followers[0] - followers[1], followers[0], followers[1]]
}

/// How long after a drain's response a reader may receive the change. The event travels on another
/// connection, and the test process may be busy or stalled.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
async fn drain_completes_after_notifying_watches_on_all_nodes() {
    let cluster = Cluster::start(Options::default()).await;
    let mut readers = Vec::new();
    for index in 0..3 {
        readers.extend(Reader::of_every_kind(&cluster.api(index), SERVICE).await);
    }
    let (mut slowest, mut late) = (Duration::ZERO, Duration::ZERO);
    for port in 1..=30 {
        let api = cluster.api(usize::try_from(port % 3).unwrap());
        register(&api, port).await;
        let (response, took) = drain_with_down(&api, drain_request(port, LONG), &[]).await;
        let responded = Instant::now();
        slowest = slowest.max(took);
        assert!(response.complete, "{response:?}");
        assert_eq!((response.watches, response.pending_watches), (9, 0));
        wait::until_true("every reader to receive the change", DELIVERY_TIMEOUT, || async {
            readers.iter().all(|reader| reader.has(port))
        })
        .await;
        late = late.max(responded.elapsed());
    }
    println!("the slowest of 30 drains took {slowest:?}, the last reader had it {late:?} after the response");
    wait::until("all drains to be counted", wait::WAIT_TIMEOUT, || async {
        let mut counted = 0.0;
        for node in &cluster.nodes {
            counted += node.metric("registry_drains_total").await.unwrap_or(0.0);
        }
        // Retries are counted too.
        if counted >= 30.0 { Ok(()) } else { Err(counted) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_for_a_lagging_node() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let [leader, via, lagging] = leader_and_followers(&cluster).await;
    let api = cluster.api(via);
    register(&api, 1).await;
    cluster.caught_up(lagging).await;
    let reader = Reader::open(
        &cluster.api(lagging),
        v1::WatchRequest { service_name: SERVICE.into(), ..Default::default() },
    )
    .await;
    let term = || async { retry_transient("the term", || api.status(true)).await.unwrap().term };
    let before = term().await;
    // Cut the lagging node off from the leader, but not from the node that serves the drain.
    let partition = cluster.partition.as_ref().unwrap();
    partition.cut(leader, lagging);
    partition.cut(lagging, leader);
    let drain = tokio::spawn({
        let api = api.clone();
        async move { drain(&api, drain_request(1, LONG)).await }
    });
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (responded, notified) = (drain.is_finished(), reader.has(1));
    // On a stalling machine, an election can produce a leader that does reach the lagging node.
    if term().await == before {
        assert!(!responded, "a watch has not been sent the change: {:?}", drain.await);
        assert!(!notified);
    }
    partition.heal();
    let response = drain.await.unwrap();
    assert!(response.complete && response.watches == 1, "{response:?}");
    wait::until_true("the reader to receive the change", DELIVERY_TIMEOUT, || async { reader.has(1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_promptly_reports_a_killed_or_frozen_node() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [leader, follower, down] = leader_and_followers(&cluster).await;
    let readers = Reader::of_every_kind(&cluster.api(follower), SERVICE).await;
    let name = cluster.nodes[down].name.clone();
    let mut port = 0;
    for fault in ["killed", "frozen"] {
        if fault == "killed" {
            cluster.nodes[down].kill();
        } else {
            cluster.nodes[down].signal(rustix::process::Signal::STOP);
        }
        for index in [leader, follower] {
            port += 1;
            let api = cluster.api(index);
            register(&api, port).await;
            let (response, took) = drain_with_down(&api, drain_request(port, LONG), &[&name]).await;
            let what = format!("a drain at node {index} with a node {fault}");
            timing::assert_within(&what, took, Duration::from_secs(1));
            assert!(!response.complete, "{response:?}");
            assert_eq!(response.silent_nodes, [name.as_str()]);
            assert_eq!((response.watches, response.pending_watches), (3, 0), "{response:?}");
            wait::until_true(
                "the readers of another node to receive the change",
                DELIVERY_TIMEOUT,
                || async { readers.iter().all(|reader| reader.has(port)) },
            )
            .await;
        }
        if fault == "killed" {
            cluster.start_node(down);
        } else {
            cluster.nodes[down].signal(rustix::process::Signal::CONT);
        }
        cluster.ready().await;
        // As soon as the node is back, repeating the drain completes.
        let retry = drain(&cluster.api(leader), drain_request(port, LONG)).await;
        assert!(retry.complete, "{retry:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_node_makes_a_drain_incomplete_but_not_fail() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let [leader, follower, isolated] = leader_and_followers(&cluster).await;
    let (api, name) = (cluster.api(leader), &cluster.nodes[isolated].name);
    register(&api, 1).await;
    let _readers = Reader::of_every_kind(&cluster.api(isolated), SERVICE).await;
    cluster.partition.as_ref().unwrap().isolate(isolated);
    let mut first = None;
    for index in [leader, follower] {
        let (response, took) = drain_with_down(&cluster.api(index), drain_request(1, LONG), &[name]).await;
        timing::assert_within("a drain with an isolated node", took, Duration::from_secs(2));
        assert!(!response.complete, "{response:?}");
        assert_eq!(response.silent_nodes, [name.as_str()]);
        assert_eq!(
            *first.get_or_insert(response.revision),
            response.revision,
            "a retry waits for the same revision"
        );
    }
    cluster.partition.as_ref().unwrap().heal();
    let response = drain(&api, drain_request(1, LONG)).await;
    assert!(response.complete, "{response:?}");
    assert_eq!((Some(response.revision), response.watches), (first, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_drain_waits_for_the_original_revision() {
    let cluster = Cluster::start(Options::default()).await;
    register(&cluster.api(0), 1).await;
    let request = v1::DrainRequest { request_id: request_id("owner", 1), ..drain_request(1, LONG) };
    let first = drain(&cluster.api(0), request.clone()).await;
    assert!(first.complete, "{first:?}");
    register(&cluster.api(0), 2).await;
    for index in 0..3 {
        let retry = drain(&cluster.api(index), request.clone()).await;
        assert!(retry.complete && retry.header.as_ref().unwrap().replayed, "{retry:?}");
        let without_id = drain(&cluster.api(index), drain_request(1, LONG)).await;
        assert!(without_id.complete && !without_id.header.as_ref().unwrap().replayed, "{without_id:?}");
        assert_eq!((retry.revision, without_id.revision), (first.revision, first.revision));
    }

    // An operator's drain is an override. The owner cannot undo it, and the owner's response reports it.
    let by_operator = v1::DrainRequest { by_operator: true, ..drain_request(2, LONG) };
    let drained = drain(&cluster.api(1), by_operator).await;
    assert!(drained.complete, "{drained:?}");
    let up = v1::SetInstanceStateRequest {
        service_name: SERVICE.into(),
        instance_id: "127.0.0.1:2".into(),
        state: InstanceState::Starting.into(),
        ..Default::default()
    };
    let owner = cluster.api(2);
    let response = retry_transient("a report", || owner.set_state(up.clone())).await;
    assert_eq!(response.unwrap().overridden, 1);
    let shown = cluster.api(0).instances(SERVICE).await;
    assert!(shown.iter().all(|instance| instance.state() == InstanceState::Draining), "{shown:?}");
    assert_eq!(shown[1].reported.as_ref().unwrap().state(), InstanceState::Starting);
}

/// Opens a watch that is not read. Its 1 KiB flow-control window fills after a few events.
async fn stalled_watch(
    cluster: &Cluster,
    index: usize,
    ports: std::ops::Range<u32>,
) -> Streaming<v1::WatchResponse> {
    let options = ConnectionOptions { window_bytes: 1 << 10, ..Default::default() };
    let narrow = Api::with(Arc::new(TcpDial::default()), &cluster.nodes[index].endpoint(), options);
    let request = v1::WatchRequest { service_name: SERVICE.into(), ..Default::default() };
    let stream = narrow.open_watch(&request).await;
    for port in ports {
        register(&cluster.api(index), port).await;
    }
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_watch_is_pending_until_it_is_read() {
    let cluster = Cluster::start(Options::default()).await;
    let [via, watched, _] = leader_and_followers(&cluster).await;
    let mut slow = stalled_watch(&cluster, watched, 1..40).await;
    for index in [via, watched] {
        let limit = Duration::from_millis(1_500);
        let (response, took) = drain_with_down(&cluster.api(index), drain_request(1, limit), &[]).await;
        timing::assert_not_before("a drain with a stalled watch", took, limit);
        timing::assert_within("a drain with a stalled watch", took, limit + Duration::from_secs(1));
        assert!(!response.complete, "{response:?}");
        assert_eq!((response.watches, response.pending_watches), (1, 1));
    }
    let api = cluster.api(via);
    let (polled, took) = drain_with_down(&api, drain_request(1, Duration::ZERO), &[]).await;
    timing::assert_within("a drain that does not wait", took, Duration::from_millis(500));
    assert_eq!((polled.watches, polled.pending_watches), (1, 1), "a zero timeout only polls");

    let pending_drain = tokio::spawn(async move { drain(&api, drain_request(1, LONG)).await });
    read_until_drained(&mut slow, 1).await;
    let response = pending_drain.await.unwrap();
    assert!(response.complete && response.watches == 1, "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_resumes_on_another_node_after_a_crash() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [leader, watched, _] = leader_and_followers(&cluster).await;
    let mut slow = stalled_watch(&cluster, watched, 1..40).await;
    let client = cluster.client().await;
    wait::until_true("the client to know the leader", wait::WAIT_TIMEOUT, || async {
        let endpoint = cluster.nodes[leader].endpoint();
        client.leader_endpoint().as_ref() == Some(&endpoint)
            && client.connected_endpoints().contains(&endpoint)
    })
    .await;
    let (held, name) = (client.clone(), cluster.nodes[leader].name.clone());
    let down = name.clone();
    let drain = tokio::spawn(async move {
        loop {
            let started = Instant::now();
            let response =
                held.drain(drain_request(1, LONG)).await.expect("a drain survives a killed leader");
            // Retry if another node was briefly silent.
            if response.pending_watches == 0 && response.silent_nodes.iter().all(|node| *node == down) {
                return (response, started);
            }
        }
    });
    let api = cluster.api(watched);
    let revision = wait::until("the instance to be DRAINING", wait::WAIT_TIMEOUT, || async {
        let shown =
            api.discover_at(SERVICE, v1::Consistency::Stale).await.map_err(|status| status.to_string())?;
        let first = shown.instances.iter().find(|one| one.port == 1).ok_or("gone")?;
        if first.state() == InstanceState::Draining { Ok(first.revision) } else { Err("not yet".to_owned()) }
    })
    .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(!drain.is_finished(), "a watch has not been sent the change: {:?}", drain.await);
    cluster.nodes[leader].kill();
    let killed = Instant::now();
    // The retry finds the drain in the survivors' log, and waits for the same stalled watch.
    wait::until_true("the client to notice", wait::WAIT_TIMEOUT, || async {
        client.connected_endpoints().len() == 2
    })
    .await;
    assert!(!drain.is_finished());
    read_until_drained(&mut slow, 1).await;
    let (response, started) = drain.await.unwrap();
    println!("{response:?}");
    assert_eq!(response.revision, revision);
    let is_replayed = response.header.as_ref().unwrap().replayed;
    assert!(is_replayed || started > killed, "the request is applied once");
    assert_eq!((response.complete, response.pending_watches), (false, 0), "{response:?}");
    assert_eq!(response.silent_nodes, [name]);
    let shown = api.instances(SERVICE).await;
    let drained = shown.iter().find(|one| one.port == 1).unwrap();
    assert_eq!(drained.revision, revision, "nothing changed twice");
}

/// Runs `registryctl` until it exits with `code`, and returns stdout and stderr. Retries because a stalling
/// machine can briefly cause an election or a silent node.
async fn ctl(endpoint: &str, line: &str, code: i32) -> (String, String) {
    wait::until(line, wait::WAIT_TIMEOUT, || async {
        let mut command = std::process::Command::new(&binaries().registryctl);
        let output = command.args(["--endpoints", endpoint]).args(line.split_whitespace()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).expect("text");
        let streams = (text(output.stdout), text(output.stderr));
        if output.status.code() == Some(code) { Ok(streams) } else { Err((output.status, streams)) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_reports_drain_progress() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [_, via, down] = leader_and_followers(&cluster).await;
    let (api, endpoint) = (cluster.api(via), cluster.nodes[via].endpoint());
    register(&api, 1).await;
    register(&api, 2).await;
    let _readers = Reader::of_every_kind(&cluster.api(down), SERVICE).await;
    let (out, _) = ctl(&endpoint, "drain orders 127.0.0.1:1", 0).await;
    assert_eq!(out, "DRAINING since revision 3, complete: 3 watchers notified\n");
    let (out, _) = ctl(&endpoint, "drain orders 127.0.0.1:2 --by-operator", 0).await;
    assert_eq!(out, "DRAINING since revision 4, complete: 3 watchers notified\n");
    let (listed, _) = ctl(&endpoint, "override list -o name", 0).await;
    assert_eq!(listed, "default/orders/127.0.0.1:2\n");
    ctl(&endpoint, "state orders 127.0.0.1:1 up", 0).await;
    assert_eq!(ctl(&endpoint, "override clear orders 127.0.0.1:2", 0).await.0, "override cleared\n");
    let up = api.instances(SERVICE).await;
    assert!(up.iter().all(|instance| instance.state() == InstanceState::Up), "{up:?}");

    cluster.nodes[down].kill();
    let (out, stderr) = ctl(&endpoint, "drain orders 127.0.0.1:1", 7).await;
    assert!(out.ends_with("incomplete: 0 of 0 watchers notified\n"), "{out}");
    assert!(stderr.contains("unreachable nodes: ") && stderr.contains(&cluster.nodes[down].name), "{stderr}");
    let (_, stderr) = ctl(&endpoint, "drain orders 127.0.0.1:3", 3).await;
    assert!(
        stderr.contains("cannot drain orders/127.0.0.1:3") && stderr.contains("INSTANCE_NOT_FOUND"),
        "{stderr}"
    );
}
