use super::*;
use crate::dev::process::Process;

fn topology(nodes: usize) -> Topology {
    Topology { nodes: Some(nodes), ..Topology::default() }
}

#[test]
fn existing_directory_is_reused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cluster");
    let created = ClusterDir::create(&path, &Topology::default(), false).unwrap();
    assert_eq!(created.nodes.len(), 3);
    assert_eq!(created.nodes[2].client, "127.0.0.1:8082");
    assert_eq!(created.nodes[2].peer, "127.0.0.1:9082");
    assert_eq!(created.nodes[2].http, "127.0.0.1:9182");
    let token = std::fs::read_to_string(path.join("admin.token")).unwrap();
    ClusterDir::create(&path, &Topology::default(), false).unwrap();
    assert_eq!(std::fs::read_to_string(path.join("admin.token")).unwrap(), token);

    let error = ClusterDir::create(&path, &topology(5), false).unwrap_err();
    assert!(error.contains("has 3 nodes") && error.contains("--fresh"), "{error}");
    assert_eq!(ClusterDir::create(&path, &topology(5), true).unwrap().nodes.len(), 5);
}

#[test]
fn base_port_shifts_client_peer_and_http_ports() {
    let dir = tempfile::tempdir().unwrap();
    let topology = Topology { base_port: Some(20_000), host: Some("127.0.0.7".into()), ..topology(1) };
    let directory = ClusterDir::create(dir.path(), &topology, false).unwrap();
    let node = directory.node(1).unwrap();
    let ports = [node.client, node.peer, node.http];
    assert_eq!(ports, ["127.0.0.7:20000", "127.0.0.7:21000", "127.0.0.7:21100"]);
    assert!(directory.node(2).unwrap_err().contains("there is no node 2"));
}

#[test]
fn wildcard_host_is_bound_but_not_advertised() {
    let dir = tempfile::tempdir().unwrap();
    let topology = Topology { host: Some("0.0.0.0".into()), ..topology(1) };
    for run in ["create", "reopen"] {
        let node = ClusterDir::create(dir.path(), &topology, false).unwrap().node(1).unwrap();
        assert_eq!([node.listen, node.client], ["0.0.0.0", "127.0.0.1:8080"], "{run}");
    }
}

#[test]
fn fresh_keeps_unrelated_files() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes.txt"), "mine").unwrap();
    ClusterDir::create(dir.path(), &Topology::default(), false).unwrap();
    std::fs::write(dir.path().join("data/old"), "x").unwrap();
    ClusterDir::create(dir.path(), &Topology::default(), true).unwrap();
    assert!(dir.path().join("notes.txt").exists());
    assert!(!dir.path().join("data/old").exists());
}

#[test]
fn token_file_is_readable_only_by_its_owner() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    ClusterDir::create(dir.path(), &Topology::default(), false).unwrap();
    let mode = std::fs::metadata(dir.path().join("admin.token")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn missing_cluster_and_unusable_directory_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    assert!(ClusterDir::open(dir.path()).unwrap_err().contains("dev up"));
    std::fs::write(dir.path().join("file"), "").unwrap();
    let error = ClusterDir::create(&dir.path().join("file/x"), &Topology::default(), false).unwrap_err();
    assert!(error.contains("file/x") && !error.contains('\n'), "{error}");
}

/// Simulates PID reuse by recording this process's PID with a different start time or nonce.
#[test]
fn reused_pid_is_not_mistaken_for_the_node() {
    let recorded = |start_time: &str, nonce: &str| -> Process {
        let text = serde_json::json!({ "pid": std::process::id(), "start_time": start_time, "nonce": nonce });
        serde_json::from_value(text).unwrap()
    };
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let start_time = stat.rsplit_once(')').unwrap().1.split_whitespace().nth(19).unwrap().to_owned();
    let program = std::env::args().next().unwrap();
    assert!(recorded(&start_time, &program).is_alive(), "PID, start time and nonce match");
    assert!(!recorded("1", &program).is_alive());
    assert!(!recorded(&start_time, "unrelated-nonce").is_alive());
    assert!(!recorded("", &program).is_alive());
}

#[test]
fn suggested_commands_include_program_and_directory() {
    let screen = Screen::new("target/release/registry", std::path::Path::new("./.registry-dev"));
    assert_eq!(screen.dev("kill 1"), "target/release/registry dev kill 1");
    let screen = Screen::new("registry", std::path::Path::new("/tmp/x"));
    assert_eq!(screen.dev("kill 1"), "registry dev --dir /tmp/x kill 1");
}

#[test]
fn security_changes_only_with_fresh() {
    let dir = tempfile::tempdir().unwrap();
    let is_secure = |secure, fresh| {
        let created = ClusterDir::create(dir.path(), &Topology { secure, ..Topology::default() }, fresh);
        created.map(|directory| directory.ca_file.is_some())
    };
    assert_eq!(is_secure(false, false), Ok(false));
    assert!(is_secure(true, false).unwrap_err().contains("created without --secure"));
    for (secure, fresh) in [(true, true), (false, false), (true, true)] {
        assert_eq!(is_secure(secure, fresh), Ok(true));
    }
}
