//! When a program under `registryctl run` shuts down gracefully, callers that balance over a cache see no
//! failed call.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use registry_client::{CacheEvent, Client, ServiceCache};
use registry_proto::v1::{EventKind, InstanceState};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::ports::free_port;
use registry_tests::{timing, wait};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const SERVICE: &str = "hello";

/// Enough concurrent callers to hit any gap between the program's exit and its deregistration.
const CALLERS: usize = 8;

/// A `registryctl run` process. Dropping it terminates the process and its server.
struct Running(Child);

impl Running {
    fn terminate(&self) {
        let pid = Pid::from_raw(i32::try_from(self.0.id()).expect("a pid")).expect("not 0");
        let _ = kill_process(pid, Signal::TERM);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            self.terminate();
            let _ = self.0.wait();
        }
    }
}

/// Starts a web server under `registryctl run`. The server exits immediately on a signal, even in the middle
/// of a response.
fn run_server(endpoints: &[String], dir: &Path, port: u16) -> Running {
    let port = port.to_string();
    let child = Command::new(&binaries().registryctl)
        .args(["--endpoints", &endpoints.join(","), "run", "--service", SERVICE, "--port", &port, "--"])
        .args(["python3", "-m", "http.server", "--bind", "127.0.0.1", &port])
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(dir.join(format!("{port}.log"))).expect("the directory is writable"))
        .spawn()
        .expect("registryctl starts");
    Running(child)
}

/// The outcomes of the calls to the service.
#[derive(Default)]
struct Outcomes {
    succeeded: Vec<u32>,
    failed: Vec<String>,
}

/// Calls the instances that the cache picks, one at a time, until stopped.
async fn call(cache: ServiceCache, outcomes: Arc<Mutex<Outcomes>>, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let Some(instance) = cache.pick() else {
            outcomes.lock().unwrap().failed.push("no instance is UP".to_owned());
            return;
        };
        let result = get(u16::try_from(instance.port).expect("a port")).await;
        match result {
            Ok(()) => outcomes.lock().unwrap().succeeded.push(instance.port),
            Err(error) => outcomes.lock().unwrap().failed.push(format!("port {}: {error}", instance.port)),
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

async fn get(port: u16) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(SocketAddr::from(([127, 0, 0, 1], port))).await?;
    stream.write_all(b"GET /greeting.txt HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    if response.ends_with("hello\n") { Ok(()) } else { Err(std::io::Error::other("truncated response")) }
}

/// The states that the cache reports for a port, in order, followed by `None` when it is removed.
async fn states_of(port: u32, cache: ServiceCache) -> Vec<Option<InstanceState>> {
    let mut states = Vec::new();
    let mut events = cache.events();
    while let Some(event) = events.next().await {
        let CacheEvent::Changes { changes, .. } = event else { continue };
        for event in &changes.events {
            let Some(instance) = event.instance.as_ref().filter(|one| one.port == port) else { continue };
            if event.kind() == EventKind::Removed {
                states.push(None);
                return states;
            }
            states.push(Some(instance.state()));
        }
    }
    states
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn stopping_a_program_under_run_fails_no_call() {
    let cluster = Cluster::start(Options::default()).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("greeting.txt"), "hello\n").unwrap();
    let [leaving, staying] = [free_port(), free_port()];
    let mut leaving_server = run_server(&cluster.endpoints(), dir.path(), leaving);
    let _staying_server = run_server(&cluster.endpoints(), dir.path(), staying);

    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let cache = client.cache(SERVICE);
    wait::until_true("both to be UP", wait::WAIT_TIMEOUT, || async { cache.view().up().count() == 2 }).await;
    let states = tokio::spawn(states_of(leaving.into(), cache.clone()));
    let (outcomes, stop) = (Arc::<Mutex<Outcomes>>::default(), Arc::<AtomicBool>::default());
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        callers.spawn(call(cache.clone(), outcomes.clone(), stop.clone()));
    }
    let successes =
        |port: u16| outcomes.lock().unwrap().succeeded.iter().filter(|at| **at == u32::from(port)).count();
    wait::until_true("calls to both", wait::WAIT_TIMEOUT, || async {
        successes(leaving) > 100 && successes(staying) > 100
    })
    .await;

    let signalled = Instant::now();
    leaving_server.terminate();
    let status = wait::until("the graceful shutdown", wait::WAIT_TIMEOUT, || {
        let status = leaving_server.0.try_wait().expect("the child can be polled");
        async move { status.ok_or("still running") }
    })
    .await;
    timing::assert_within("shutdown under run", signalled.elapsed(), Duration::from_secs(3));
    let goal = successes(staying) + 100;
    wait::until_true("calls after the shutdown", wait::WAIT_TIMEOUT, || async { successes(staying) > goal })
        .await;
    stop.store(true, Ordering::Relaxed);
    callers.join_all().await;

    // Skip the server's access log lines.
    let log = std::fs::read_to_string(dir.path().join(format!("{leaving}.log"))).unwrap();
    let messages: Vec<_> = log.lines().filter(|line| !line.contains(" - - [")).collect();
    let states = tokio::time::timeout(wait::WAIT_TIMEOUT, states).await.expect("in time").unwrap();
    let outcomes = outcomes.lock().unwrap();
    assert_eq!(outcomes.failed, [""; 0], "of {} calls; run printed {messages:#?}", outcomes.succeeded.len());
    // The server has no signal handler, so SIGTERM is its exit status.
    assert_eq!(status.code(), Some(128 + 15), "{messages:#?}");
    let name = format!("hello/127.0.0.1:{leaving}");
    assert!(messages.contains(&format!("draining {name}").as_str()), "{messages:#?}");
    assert_eq!(messages.last(), Some(&format!("deregistered {name}").as_str()), "{messages:#?}");
    assert_eq!(states, [Some(InstanceState::Draining), None], "drained, then deregistered");
    println!("{} calls, none failed", outcomes.succeeded.len());
}
