//! The local clusters of `registry dev`, and the startup errors of `registry serve`.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use hickory_proto::rr::RecordType;
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::slots::{Reservation, Share};
use registry_tests::wait;
use registry_tests::web::{Http, Reply};
use rustix::process::{Pid, Signal, kill_process};

/// A private directory and loopback address for one `dev` cluster. Stops the cluster on drop.
struct Dev {
    dir: tempfile::TempDir,
    host: String,
    _turn: Reservation,
}

impl Dev {
    async fn new(last: u8) -> Self {
        tokio::task::spawn_blocking(binaries).await.unwrap();
        let turn = Reservation::take(Share::Half).await;
        let [.., low] = std::process::id().to_be_bytes();
        Self { dir: tempfile::tempdir().unwrap(), host: format!("127.251.{low}.{last}"), _turn: turn }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&binaries().registry);
        command.arg("dev").args(arguments).arg("--dir").arg(self.dir.path().join("dev")).stdin(Stdio::null());
        command
    }

    async fn run(&self, arguments: &[&str]) -> Output {
        let mut command = self.command(arguments);
        tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap()
    }

    async fn succeed(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{arguments:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
        text
    }

    fn ctl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(&binaries().registry);
        let endpoints: Vec<String> = (8080..8083).map(|port| format!("{}:{port}", self.host)).collect();
        command.arg("ctl").env("REGISTRY_ENDPOINTS", endpoints.join(",")).args(arguments);
        command.env_remove("REGISTRY_ADMIN_TOKEN_FILE");
        command.output().unwrap()
    }

    fn log(&self, node: usize) -> std::path::PathBuf {
        self.dir.path().join(format!("dev/logs/registry_node_{node}.log"))
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.command(&["down"]).output();
    }
}

fn error_line(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_start_kill_restart_and_stop_nodes() {
    let dev = Dev::new(1).await;
    let text = dev.succeed(&["up", "--detach", "--host", &dev.host]).await;
    for part in ["registry-node-1", "registry-node-2", "registry-node-3", "leader", "ready"] {
        assert!(text.contains(part), "{part} in: {text}");
    }
    // The output suggests follow-up commands.
    assert!(
        text.lines().filter(|line| line.trim_start().contains(" ctl ") || line.contains(" dev ")).count()
            >= 3
    );
    let registered = dev.ctl(&["register", "orders", "--host", "127.0.0.1", "--port", "7001", "--ttl", "0"]);
    assert!(registered.status.success(), "{}", error_line(&registered));
    for file in ["cluster.json", "admin.token", "dev.json"] {
        assert!(dev.dir.path().join("dev").join(file).exists(), "{file}");
    }
    assert!((1..=3).all(|node| dev.log(node).exists()));
    let token = dev.dir.path().join("dev/admin.token");
    assert!(text.contains(&format!("REGISTRY_ADMIN_TOKEN_FILE={}", token.display())), "{text}");
    let list = dev.ctl(&["member", "list", "-o", "name", "--admin-token-file", token.to_str().unwrap()]);
    assert_eq!(String::from_utf8_lossy(&list.stdout).lines().count(), 3, "{}", error_line(&list));
    let anonymous = dev.ctl(&["member", "list"]);
    assert_eq!(anonymous.status.code(), Some(5), "{}", error_line(&anonymous));

    dev.succeed(&["kill", "2"]).await;
    assert!(dev.succeed(&["status"]).await.contains("not running"));
    dev.succeed(&["start", "2"]).await;
    wait::until("all to be ready", wait::WAIT_TIMEOUT, || async {
        let text = dev.succeed(&["status"]).await;
        if text.matches(" ready").count() == 3 { Ok(()) } else { Err(text) }
    })
    .await;

    // A second `up` fails while the cluster runs. After `down`, it restarts with the existing data.
    let twice = dev.run(&["up", "--detach", "--host", &dev.host]).await;
    assert!(!twice.status.success() && error_line(&twice).lines().count() <= 2, "{}", error_line(&twice));
    dev.succeed(&["down"]).await;
    dev.succeed(&["up", "--detach", "--host", &dev.host]).await;
    let found = dev.ctl(&["discover", "orders", "-o", "name"]);
    assert!(String::from_utf8_lossy(&found.stdout).contains("127.0.0.1:7001"), "{found:?}");
    dev.succeed(&["down"]).await;
    dev.succeed(&["up", "--detach", "--fresh", "--host", &dev.host]).await;
    let found = dev.ctl(&["discover", "orders", "-o", "name"]);
    assert!(!String::from_utf8_lossy(&found.stdout).contains("127.0.0.1:7001"), "{found:?}");
    dev.succeed(&["down"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_stops_all_nodes_including_restarted_ones() {
    let dev = Dev::new(2).await;
    let mut up: Child = dev
        .command(&["up", "--host", &dev.host])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // Wait for the stop instructions. A node that exits earlier counts as a failed start.
    let output = BufReader::new(up.stdout.take().unwrap());
    let banner = tokio::task::spawn_blocking(|| {
        output.lines().map_while(Result::ok).find(|line| line.contains("Stop:"))
    });
    assert!(banner.await.unwrap().is_some(), "`dev up` reports that the nodes are ready");
    dev.succeed(&["kill", "1"]).await;
    dev.succeed(&["start", "1"]).await;
    kill_process(Pid::from_raw(i32::try_from(up.id()).unwrap()).unwrap(), Signal::INT).unwrap();
    wait::until("`dev up` to exit", wait::WAIT_TIMEOUT, || {
        let status = up.try_wait().unwrap();
        async move { status.ok_or("still running") }
    })
    .await;
    let text = String::from_utf8_lossy(&dev.run(&["status"]).await.stdout).into_owned();
    assert_eq!(text.matches("not running").count(), 3, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_errors_are_explained_in_one_line() {
    let cluster = Cluster::start(Options { nodes: 1, ..Default::default() }).await;
    let start = |data: &Path| {
        let mut command = cluster.nodes[0].command();
        command.arg("--data-dir").arg(data).output().unwrap()
    };
    // The running node holds the port.
    let other = cluster.directory.path().join("other");
    let output = start(&other);
    let line = error_line(&output);
    assert!(!output.status.success() && line.lines().count() == 1, "{line}");
    assert!(line.contains("in use") && line.contains(&cluster.nodes[0].listen.to_string()), "{line}");

    // The data directory cannot be created.
    let output = start(Path::new("/dev/null/data"));
    let line = error_line(&output);
    assert!(
        !output.status.success() && line.lines().count() == 1 && line.contains("/dev/null/data"),
        "{line}"
    );

    // An unknown node.
    let output = Command::new(&binaries().registry)
        .args(["serve", "--node", "nobody", "--config"])
        .arg(&cluster.config)
        .output()
        .unwrap();
    let line = error_line(&output);
    assert_eq!(output.status.code(), Some(78), "{line}");
    assert!(line.contains("nobody") && line.contains("registry-node-1"), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn secure_cluster_requires_the_printed_credentials() {
    let dev = Dev::new(20).await;
    let text = dev.succeed(&["up", "--secure", "--detach", "--host", &dev.host]).await;
    assert!(text.contains("follower"), "{text}");
    let exports = || text.lines().filter_map(|line| line.trim().strip_prefix("export ")?.split_once('='));
    let register = ["register", "orders", "--host", "127.0.0.1", "--port", "7001"];
    for arguments in [&register[..], &["member", "list"]] {
        let mut command = Command::new(&binaries().registryctl);
        command.env("REGISTRY_ENDPOINTS", format!("{}:8080", dev.host)).args(arguments);
        let plaintext = error_line(&command.output().unwrap());
        assert!(plaintext.contains("TLS"), "{plaintext}");
        let output = command.envs(exports()).output().unwrap();
        assert!(output.status.success(), "{}", error_line(&output));
    }
    let grant = text.lines().find(|line| line.contains("policy create")).unwrap();
    assert!(Command::new("sh").args(["-c", grant]).envs(exports()).output().unwrap().status.success());
    printed_dig_finds_orders(&text).await;
    assert_eq!(get_printed(&text, "Console: ").await.header("content-type"), "text/html; charset=utf-8");
}

/// The words that follow `prefix` in the output of `dev up`.
fn printed<'a>(text: &'a str, prefix: &str) -> Vec<&'a str> {
    let line = text.lines().find_map(|line| line.trim().strip_prefix(prefix));
    line.unwrap_or_else(|| panic!("no {prefix:?} in {text}")).split(' ').collect()
}

async fn get_printed(text: &str, prefix: &str) -> Reply {
    let url: http::Uri = printed(text, prefix)[0].parse().unwrap();
    Http::new(url.authority().unwrap().as_str().parse().unwrap()).get(url.path()).await
}

async fn printed_dig_finds_orders(text: &str) {
    let [host, "-p", port, name, "SRV"] = printed(text, "dig @")[..] else { panic!("{text}") };
    let server = format!("{host}:{port}").parse().unwrap();
    crate::dns::resolves(server, name, RecordType::SRV, "1 100 7001 7f000001.addr.dc1.consul.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn taken_ports_cause_warnings_but_printed_lookups_work() {
    let dev = Dev::new(21).await;
    let host = dev.host.as_str();
    let _taken = (TcpListener::bind((host, 8500)).unwrap(), UdpSocket::bind((host, 8600)).unwrap());
    let output = dev.run(&["up", "--detach", "--host", host]).await;
    let (text, warnings) = (String::from_utf8_lossy(&output.stdout), error_line(&output));
    assert!(output.status.success() && warnings.lines().count() == 2, "{warnings}");
    assert!(warnings.contains(":8500") && warnings.contains(":8600"), "{warnings}");
    assert!(text.contains(":8501/") && text.contains("-p 8601") && text.contains(":9180/ui/"), "{text}");

    let registered = dev.ctl(&["register", "orders", "--host", "127.0.0.1", "--port", "7001", "--ttl", "0"]);
    assert!(registered.status.success(), "{}", error_line(&registered));
    printed_dig_finds_orders(&text).await;
    assert_eq!(get_printed(&text, "curl ").await.json()[0]["Service"]["Port"], 7001);
    assert_eq!(get_printed(&text, "Console: ").await.status, 200);
}
