//! When a drain answers, every open watch of every node has been sent the change (P/V7, API/N1 to N5).

mod reader;

use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_client::transport::{ConnectionOptions, TcpDial};
use registry_proto::v1::{self, InstanceState};
use registry_tests::api::{Api, duration, leased, request_id, settled};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::{timing, wait};
use tonic::Streaming;

use reader::{Reader, read_until_drained};

const SERVICE: &str = "orders";

/// Longer than anything takes that a drain waits for.
const LONG: Duration = Duration::from_secs(50);

async fn register(api: &Api, port: u32) {
    api.register_until_answered(&leased(SERVICE, "127.0.0.1", port, Duration::ZERO)).await;
}

fn of(port: u32, timeout: Duration) -> v1::DrainRequest {
    v1::DrainRequest {
        service_name: SERVICE.into(),
        host: "127.0.0.1".into(),
        port,
        timeout: Some(duration(timeout)),
        ..Default::default()
    }
}

/// The answer to a drain that finds no node silent but those that are `down`, and the time that it took. On a machine
/// that stalls any node may be silent for a moment: a repetition waits on for the same revision.
async fn drain_beside(api: &Api, request: v1::DrainRequest, down: &[&str]) -> (v1::DrainResponse, Duration) {
    let ask = || {
        let (mut client, request) = (api.registry.clone(), request.clone());
        async move {
            let begun = Instant::now();
            let answer = tokio::time::timeout(wait::PATIENCE, client.drain(request)).await;
            answer.expect("an answer").map(|answer| (answer.into_inner(), begun.elapsed()))
        }
    };
    wait::until("the other nodes to be heard", wait::PATIENCE, || async {
        let (answer, took) = settled("a drain", ask).await.expect("it is drained");
        let others_are_heard = answer.silent_nodes.iter().all(|node| down.contains(&node.as_str()));
        if others_are_heard { Ok((answer, took)) } else { Err(answer) }
    })
    .await
}

/// The same while all nodes run.
async fn drain(api: &Api, request: v1::DrainRequest) -> v1::DrainResponse {
    drain_beside(api, request, &[]).await.0
}

/// The leader and both followers.
async fn places(cluster: &Cluster) -> [usize; 3] {
    let followers = cluster.followers().await;
    [3 - followers[0] - followers[1], followers[0], followers[1]]
}

/// What was sent before the answer arrives right after it at the latest: it is on its way on another
/// connection, and this process may be busy or stand still.
const ON_THE_WAY: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
async fn watches_of_all_nodes_have_the_change_when_a_drain_answers() {
    let cluster = Cluster::start(Options::default()).await;
    let mut readers = Vec::new();
    for index in 0..3 {
        readers.extend(Reader::of_every_kind(&cluster.api(index), SERVICE).await);
    }
    let (mut slowest, mut late) = (Duration::ZERO, Duration::ZERO);
    for port in 1..=30 {
        let api = cluster.api(usize::try_from(port % 3).unwrap());
        register(&api, port).await;
        let (answer, took) = drain_beside(&api, of(port, LONG), &[]).await;
        let answered = Instant::now();
        slowest = slowest.max(took);
        assert!(answer.complete, "{answer:?}");
        assert_eq!((answer.watches, answer.pending_watches), (9, 0));
        wait::until_true("every reader to have it", ON_THE_WAY, || async {
            readers.iter().all(|reader| reader.has(port))
        })
        .await;
        late = late.max(answered.elapsed());
    }
    println!("the slowest of 30 drains took {slowest:?}, the last reader had it {late:?} after the answer");
    wait::until("all drains to be counted", wait::PATIENCE, || async {
        let mut counted = 0.0;
        for node in &cluster.nodes {
            counted += node.metric("registry_drains_total").await.unwrap_or(0.0);
        }
        // Repetitions count, too.
        if counted >= 30.0 { Ok(()) } else { Err(counted) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_a_node_that_lags_behind() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let [leader, asked, lagging] = places(&cluster).await;
    let api = cluster.api(asked);
    register(&api, 1).await;
    cluster.caught_up(lagging).await;
    let reader = Reader::open(
        &cluster.api(lagging),
        v1::WatchRequest { service_name: SERVICE.into(), ..Default::default() },
    )
    .await;
    let term = || async { settled("the term", || api.status(true)).await.unwrap().term };
    let before = term().await;
    // The leader cannot tell it anything, but the node asked can ask it.
    let partition = cluster.partition.as_ref().unwrap();
    partition.cut(leader, lagging);
    partition.cut(lagging, leader);
    let drain = tokio::spawn({
        let api = api.clone();
        async move { drain(&api, of(1, LONG)).await }
    });
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (answered, told) = (drain.is_finished(), reader.has(1));
    // On a machine that stalls, an election can give it a leader that does tell it.
    if term().await == before {
        assert!(!answered, "a watch has not been sent the change: {:?}", drain.await);
        assert!(!told);
    }
    partition.heal();
    let answer = drain.await.unwrap();
    assert!(answer.complete && answer.watches == 1, "{answer:?}");
    wait::until_true("the reader to have it", ON_THE_WAY, || async { reader.has(1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_beside_a_node_that_is_down_or_frozen_answers_at_once_and_names_it() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [leader, near, down] = places(&cluster).await;
    let readers = Reader::of_every_kind(&cluster.api(near), SERVICE).await;
    let name = cluster.nodes[down].name.clone();
    let mut port = 0;
    for how in ["killed", "frozen"] {
        if how == "killed" {
            cluster.nodes[down].kill();
        } else {
            cluster.nodes[down].signal(rustix::process::Signal::STOP);
        }
        for index in [leader, near] {
            port += 1;
            let api = cluster.api(index);
            register(&api, port).await;
            let (answer, took) = drain_beside(&api, of(port, LONG), &[&name]).await;
            let what = format!("a drain at node {index} with a node {how}");
            timing::assert_within(&what, took, Duration::from_secs(1));
            assert!(!answer.complete, "{answer:?}");
            assert_eq!(answer.silent_nodes, [name.as_str()]);
            assert_eq!((answer.watches, answer.pending_watches), (3, 0), "{answer:?}");
            wait::until_true("the readers of another node to have it", ON_THE_WAY, || async {
                readers.iter().all(|reader| reader.has(port))
            })
            .await;
        }
        if how == "killed" {
            cluster.start_node(down);
        } else {
            cluster.nodes[down].signal(rustix::process::Signal::CONT);
        }
        cluster.ready().await;
        // It counts again as soon as it is back: the same drain repeated is complete.
        let again = drain(&cluster.api(leader), of(port, LONG)).await;
        assert!(again.complete, "{again:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_makes_a_drain_incomplete_and_no_error() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let [leader, near, lonely] = places(&cluster).await;
    let (api, name) = (cluster.api(leader), &cluster.nodes[lonely].name);
    register(&api, 1).await;
    let _readers = Reader::of_every_kind(&cluster.api(lonely), SERVICE).await;
    cluster.partition.as_ref().unwrap().isolate(lonely);
    let mut first = None;
    for index in [leader, near] {
        let (answer, took) = drain_beside(&cluster.api(index), of(1, LONG), &[name]).await;
        timing::assert_within("a drain beside a node cut off", took, Duration::from_secs(2));
        assert!(!answer.complete, "{answer:?}");
        assert_eq!(answer.silent_nodes, [name.as_str()]);
        assert_eq!(*first.get_or_insert(answer.revision), answer.revision, "a repetition waits for the same");
    }
    cluster.partition.as_ref().unwrap().heal();
    let answer = drain(&api, of(1, LONG)).await;
    assert!(answer.complete, "{answer:?}");
    assert_eq!((Some(answer.revision), answer.watches), (first, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_drain_waits_for_the_revision_of_the_first() {
    let cluster = Cluster::start(Options::default()).await;
    register(&cluster.api(0), 1).await;
    let request = v1::DrainRequest { request_id: request_id("owner", 1), ..of(1, LONG) };
    let first = drain(&cluster.api(0), request.clone()).await;
    assert!(first.complete, "{first:?}");
    register(&cluster.api(0), 2).await;
    for index in 0..3 {
        let again = drain(&cluster.api(index), request.clone()).await;
        assert!(again.complete && again.header.as_ref().unwrap().replayed, "{again:?}");
        let bare = drain(&cluster.api(index), of(1, LONG)).await;
        assert!(bare.complete && !bare.header.as_ref().unwrap().replayed, "{bare:?}");
        assert_eq!((again.revision, bare.revision), (first.revision, first.revision));
    }

    // An operator's drain is an override: the owner cannot undo it, and it tells of it.
    let by_operator = v1::DrainRequest { by_operator: true, ..of(2, LONG) };
    let drained = drain(&cluster.api(1), by_operator).await;
    assert!(drained.complete, "{drained:?}");
    let up = v1::SetInstanceStateRequest {
        service_name: SERVICE.into(),
        instance_id: "127.0.0.1:2".into(),
        state: InstanceState::Starting.into(),
        ..Default::default()
    };
    let owner = cluster.api(2);
    let answer = settled("a report", || owner.set_state(up.clone())).await;
    assert_eq!(answer.unwrap().overridden, 1);
    let shown = cluster.api(0).instances(SERVICE).await;
    assert!(shown.iter().all(|instance| instance.state() == InstanceState::Draining), "{shown:?}");
    assert_eq!(shown[1].reported.as_ref().unwrap().state(), InstanceState::Starting);
}

/// A watch whose reader stands still: its window of 1 KiB is full after a few events.
async fn stuck(cluster: &Cluster, index: usize, ports: std::ops::Range<u32>) -> Streaming<v1::WatchResponse> {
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
async fn a_watch_that_is_not_read_is_pending_until_it_is_read() {
    let cluster = Cluster::start(Options::default()).await;
    let [asked, far, _] = places(&cluster).await;
    let mut slow = stuck(&cluster, far, 1..40).await;
    for index in [asked, far] {
        let limit = Duration::from_millis(1_500);
        let (answer, took) = drain_beside(&cluster.api(index), of(1, limit), &[]).await;
        timing::assert_not_before("the answer about a stuck watch", took, limit);
        timing::assert_within("the answer about a stuck watch", took, limit + Duration::from_secs(1));
        assert!(!answer.complete, "{answer:?}");
        assert_eq!((answer.watches, answer.pending_watches), (1, 1));
    }
    let api = cluster.api(asked);
    let (looked, took) = drain_beside(&api, of(1, Duration::ZERO), &[]).await;
    timing::assert_within("a drain that does not wait", took, Duration::from_millis(500));
    assert_eq!((looked.watches, looked.pending_watches), (1, 1), "it looks, and does not wait");

    let waits = tokio::spawn(async move { drain(&api, of(1, LONG)).await });
    read_until_drained(&mut slow, 1).await;
    let answer = waits.await.unwrap();
    assert!(answer.complete && answer.watches == 1, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_whose_node_is_killed_in_the_middle_goes_on_at_another_under_the_same_request_id() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [leader, far, _] = places(&cluster).await;
    let mut slow = stuck(&cluster, far, 1..40).await;
    let client = cluster.client().await;
    wait::until_true("the client to know the leader", wait::PATIENCE, || async {
        let endpoint = cluster.nodes[leader].endpoint();
        client.leader_endpoint().as_ref() == Some(&endpoint)
            && client.connected_endpoints().contains(&endpoint)
    })
    .await;
    let (held, name) = (client.clone(), cluster.nodes[leader].name.clone());
    let down = name.clone();
    let drain = tokio::spawn(async move {
        loop {
            let begun = Instant::now();
            let answer = held.drain(of(1, LONG)).await.expect("a drain survives a killed leader");
            // Else another node was silent for a moment.
            if answer.pending_watches == 0 && answer.silent_nodes.iter().all(|node| *node == down) {
                return (answer, begun);
            }
        }
    });
    let api = cluster.api(far);
    let revision = wait::until("the instance to be DRAINING", wait::PATIENCE, || async {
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
    // The repetition finds the drain in the log of the survivors, and the same watch stuck.
    wait::until_true("the client to notice", wait::PATIENCE, || async {
        client.connected_endpoints().len() == 2
    })
    .await;
    assert!(!drain.is_finished());
    read_until_drained(&mut slow, 1).await;
    let (answer, begun) = drain.await.unwrap();
    println!("{answer:?}");
    assert_eq!(answer.revision, revision);
    let is_replayed = answer.header.as_ref().unwrap().replayed;
    assert!(is_replayed || begun > killed, "the same request, done once");
    assert_eq!((answer.complete, answer.pending_watches), (false, 0), "{answer:?}");
    assert_eq!(answer.silent_nodes, [name]);
    let shown = api.instances(SERVICE).await;
    let drained = shown.iter().find(|one| one.port == 1).unwrap();
    assert_eq!(drained.revision, revision, "nothing changed twice");
}

/// What `registryctl` prints and says once it ends with this code: on a machine that stalls nobody leads for a moment,
/// or a node is silent.
async fn ctl(endpoint: &str, line: &str, code: i32) -> (String, String) {
    wait::until(line, wait::PATIENCE, || async {
        let mut command = std::process::Command::new(&binaries().registryctl);
        let output = command.args(["--endpoints", endpoint]).args(line.split_whitespace()).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).expect("text");
        let said = (text(output.stdout), text(output.stderr));
        if output.status.code() == Some(code) { Ok(said) } else { Err((output.status, said)) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_tells_how_far_a_drain_went() {
    let mut cluster = Cluster::start(Options::default()).await;
    let [_, asked, down] = places(&cluster).await;
    let (api, endpoint) = (cluster.api(asked), cluster.nodes[asked].endpoint());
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
    let (out, said) = ctl(&endpoint, "drain orders 127.0.0.1:1", 7).await;
    assert!(out.ends_with("incomplete: 0 of 0 watchers notified\n"), "{out}");
    assert!(said.contains("unreachable nodes: ") && said.contains(&cluster.nodes[down].name), "{said}");
    let (_, said) = ctl(&endpoint, "drain orders 127.0.0.1:3", 3).await;
    assert!(
        said.contains("cannot drain orders/127.0.0.1:3") && said.contains("INSTANCE_NOT_FOUND"),
        "{said}"
    );
}
