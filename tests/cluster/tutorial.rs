//! Real HTTP servers under `registryctl run`, and the Python example against every node.
//! The `docs` test target runs the commands of `docs/tutorial.md` itself.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use registry_proto::v1;
use registry_tests::api::Api;
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::ports::free_port;
use registry_tests::{python, timing, wait};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const SERVICE: &str = "hello";

/// `registryctl run` around a web server on this port.
fn run_server(endpoints: &str, dir: &Path, port: u16, ttl: &str) -> Child {
    Command::new(&binaries().registryctl)
        .args(["--endpoints", endpoints, "run", "--service", SERVICE, "--host", "127.0.0.1", "--port"])
        .args([
            port.to_string().as_str(),
            "--ttl",
            ttl,
            "--",
            "python3",
            "-m",
            "http.server",
            "--bind",
            "127.0.0.1",
        ])
        .arg(port.to_string())
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("registryctl starts")
}

async fn up(api: &Api) -> BTreeSet<u16> {
    let instances = api.instances(SERVICE).await;
    instances
        .iter()
        .filter(|instance| instance.state == v1::InstanceState::Up as i32)
        .map(|instance| u16::try_from(instance.port).expect("a port"))
        .collect()
}

async fn get(port: u16) -> String {
    let mut stream =
        tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("the discovered server accepts");
    stream.write_all(b"GET /greeting.txt HTTP/1.0\r\n\r\n").await.expect("the server reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the server responds");
    response
}

fn signal(child: &Child, signal: Signal) {
    let pid = Pid::from_raw(i32::try_from(child.id()).expect("a pid")).expect("not 0");
    kill_process(pid, signal).expect("the process is running");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python"]
async fn web_servers_are_discovered_called_and_removed() {
    let cluster = Cluster::start(Options::default()).await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("greeting.txt"), "hello from a registered server\n").unwrap();
    let ports = [free_port(), free_port(), free_port()];
    let ttl = Duration::from_secs(3);
    let mut servers: Vec<Child> = ports
        .iter()
        .zip(cluster.endpoints())
        // Long TTLs for the two servers that deregister, and a short one for the server that must expire.
        .zip(["10m", "10m", "3s"])
        .map(|((port, endpoint), ttl)| run_server(&endpoint, dir.path(), *port, ttl))
        .collect();
    let api = cluster.api(cluster.followers().await[0]);
    wait::until_true("three servers to be up", wait::WAIT_TIMEOUT, || async {
        up(&api).await == ports.into()
    })
    .await;
    for port in ports {
        assert!(get(port).await.ends_with("hello from a registered server\n"));
    }

    // On SIGTERM, `run` deregisters immediately, long before the lease expires.
    let terminated = Instant::now();
    signal(&servers[0], Signal::TERM);
    wait::until_true("the terminated server to deregister", wait::WAIT_TIMEOUT, || async {
        !up(&api).await.contains(&ports[0])
    })
    .await;
    timing::assert_within("deregistration after SIGTERM", terminated.elapsed(), Duration::from_secs(2));
    servers[0].wait().unwrap();

    // `run` also deregisters immediately when its child dies. Kill the web server, not registryctl.
    let child = child_of(servers[1].id());
    let died = Instant::now();
    kill_process(Pid::from_raw(child).unwrap(), Signal::KILL).unwrap();
    wait::until_true("the dead server to deregister", wait::WAIT_TIMEOUT, || async {
        !up(&api).await.contains(&ports[1])
    })
    .await;
    timing::assert_within("deregistration after the child died", died.elapsed(), Duration::from_secs(2));
    assert!(!servers[1].wait().unwrap().success(), "the exit code of the child is passed on");

    // After SIGKILL of the owner, the instance expires within its TTL plus 2 s.
    let orphan = child_of(servers[2].id());
    let killed = Instant::now();
    servers[2].kill().unwrap();
    servers[2].wait().unwrap();
    wait::until_true("the killed owner's instance to expire", wait::WAIT_TIMEOUT, || async {
        up(&api).await.is_empty()
    })
    .await;
    let (took, lateness) = (killed.elapsed(), cluster.lateness().await);
    timing::assert_expired_within("expiry after kill -9", took, ttl + Duration::from_secs(2), lateness);
    kill_process(Pid::from_raw(orphan).unwrap(), Signal::KILL).unwrap();
}

/// The PID of the child process of `parent`.
fn child_of(parent: u32) -> i32 {
    let children =
        std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
    if let Some(child) = children.split_whitespace().next() {
        return child.parse().expect("a pid");
    }
    // The child was spawned by another thread of the parent.
    std::fs::read_dir(format!("/proc/{parent}/task"))
        .expect("the process is running")
        .flatten()
        .filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok())
        .find_map(|children| children.split_whitespace().next()?.parse().ok())
        .expect("the process has a child")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python with grpcio-tools"]
async fn generated_python_client_runs_the_example() {
    let python = tokio::task::spawn_blocking(python::python).await.unwrap();
    let cluster = Cluster::start(Options::default()).await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let generated = tempfile::tempdir().unwrap();
    python::run(&python, |command| {
        let out = generated.path().display();
        command.current_dir(root).args(["-m", "grpc_tools.protoc", "-I", "proto"]);
        command.arg(format!("--python_out={out}")).arg(format!("--grpc_python_out={out}"));
        command.args(
            ["types", "registry", "discovery", "cluster"].map(|name| format!("registry/v1/{name}.proto")),
        );
    });
    // Any node may be the leader by then.
    let names_a_leader = |line: &str| {
        cluster.nodes.iter().any(|node| line == format!("status: 3 members, {} leads", node.name))
    };
    for endpoint in cluster.endpoints() {
        let output = python::run(&python, |command| {
            command.current_dir(root).arg("docs/tutorial/client.py").arg(&endpoint);
            command.env("PYTHONPATH", generated.path());
        });
        let text = String::from_utf8(output.stdout).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert!(names_a_leader(lines[0]), "at {endpoint}: {text}");
        assert_eq!(
            lines[1..],
            [
                "registered: 127.0.0.1:5000",
                "heartbeat: 15 s left",
                "discovered: 127.0.0.1:5000",
                "watched: ADDED 127.0.0.1:5000",
                "watched: REMOVED 127.0.0.1:5000",
                "refused: INVALID_ARGUMENT",
            ],
            "at {endpoint}"
        );
    }
}
