//! `run`: the order of the program's lifecycle and its registration.

use std::path::Path;
use std::process::Command;

use registry_proto::v1::ErrorReason;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::TcpListener;

use crate::mock::{Behavior, Mock};
use crate::program::{Output, Program, TEST_TIMEOUT, free_port};

/// A port for the program, and a directory for the marker files that it writes.
struct Fixture {
    port: u16,
    directory: TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self { port: free_port(), directory: TempDir::new().unwrap() }
    }

    /// Runs a shell script as the program, with the directory in `$0`.
    fn run(&self, endpoint: &str, flags: &[&str], script: &str) -> Program {
        let port = self.port.to_string();
        let directory = self.directory.path().to_str().unwrap();
        let mut line = vec!["run", "--service", "orders", "--port", &port];
        line.extend(flags);
        line.extend(["--", "sh", "-c", script, directory]);
        Program::start(endpoint, &line)
    }

    fn marker_path(&self, name: &str) -> std::path::PathBuf {
        self.directory.path().join(name)
    }

    /// Accepts connections in place of the program.
    async fn listen(&self) -> TcpListener {
        TcpListener::bind(("127.0.0.1", self.port)).await.unwrap()
    }

    fn register_call(&self) -> String {
        format!("register orders/127.0.0.1:{} STARTING", self.port)
    }
}

/// Waits for a file that the program writes.
async fn wait_for_file(path: &Path) -> String {
    let read = async {
        loop {
            if let Ok(text) = std::fs::read_to_string(path)
                && text.ends_with('\n')
            {
                return text.trim().to_owned();
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, read)
        .await
        .unwrap_or_else(|_| panic!("{} was not written", path.display()))
}

fn stderr_contains(output: &Output, text: &str) -> bool {
    output.err.contains(text)
}

/// On SIGTERM, writes a marker and exits with 3. The sleep ends with the process group, or after a minute.
const GRACEFUL: &str =
    r#"trap 'echo yes > "$0/signalled"; exit 3' TERM; echo $PORT > "$0/started"; sleep 60 & wait"#;

/// Ignores SIGTERM.
const IGNORES_SIGTERM: &str = r#"trap '' TERM; echo $$ > "$0/started"; sleep 60"#;

#[tokio::test]
async fn up_when_the_port_accepts_and_drained_before_the_signal() {
    let fixture = Fixture::new();
    let marker = Some(fixture.marker_path("signalled"));
    let mock = Mock::with(Behavior { marker, ..Behavior::default() }).await;
    let program = fixture.run(mock.endpoint(), &[], GRACEFUL);
    assert_eq!(wait_for_file(&fixture.marker_path("started")).await, fixture.port.to_string());
    assert_eq!(mock.calls(), [fixture.register_call()]);

    let listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 3, "{output:?}");
    assert!(fixture.marker_path("signalled").exists());
    assert_eq!(
        mock.calls(),
        [fixture.register_call().as_str(), "set UP", "drain, signalled false", "deregister"]
    );
    drop(listener);
}

#[tokio::test]
async fn sets_the_state_if_the_registry_lacks_drain() {
    let fixture = Fixture::new();
    let mock = Mock::with(Behavior { no_drain: true, ..Behavior::default() }).await;
    let program = fixture.run(mock.endpoint(), &[], GRACEFUL);
    wait_for_file(&fixture.marker_path("started")).await;
    let _listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 3, "{output:?}");
    let calls = mock.calls();
    assert_eq!(calls[2..], ["drain, signalled false", "set DRAINING", "deregister"]);
}

#[tokio::test]
async fn exited_program_is_deregistered_and_its_code_returned() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let output = fixture.run(mock.endpoint(), &[], "exit 7").output().await;
    assert_eq!(output.code, 7, "{output:?}");
    assert_eq!(mock.calls(), [fixture.register_call().as_str(), "deregister"]);
}

#[tokio::test]
async fn killed_program_is_deregistered_without_a_drain() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let program = fixture.run(mock.endpoint(), &[], IGNORES_SIGTERM);
    let id = wait_for_file(&fixture.marker_path("started")).await;
    let _listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    assert!(Command::new("kill").args(["-9", &id]).status().unwrap().success());
    let output = program.output().await;
    assert_eq!(output.code, 128 + 9, "{output:?}");
    assert_eq!(mock.calls(), [fixture.register_call().as_str(), "set UP", "deregister"]);
}

#[tokio::test]
async fn program_is_killed_after_the_stop_timeout() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let program = fixture.run(mock.endpoint(), &["--stop-timeout", "300ms"], IGNORES_SIGTERM);
    wait_for_file(&fixture.marker_path("started")).await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 128 + 9, "{output:?}");
    assert!(stderr_contains(&output, "did not exit within 0.3 s"), "{output:?}");
    assert_eq!(mock.calls().last().unwrap(), "deregister");
}

#[tokio::test]
async fn wrapper_shell_exit_does_not_cut_the_grace_period() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    // The outer shell has no trap. The trailing command keeps it from exec'ing the inner shell.
    let program =
        r#"trap "sleep 0.5; echo yes > $0/ended; exit" TERM; echo yes > $0/started; sleep 60 & wait"#;
    let program = fixture.run(mock.endpoint(), &[], &format!("sh -c '{program}' \"$0\"; true"));
    wait_for_file(&fixture.marker_path("started")).await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 128 + 15, "{output:?}");
    assert!(fixture.marker_path("ended").exists() && !stderr_contains(&output, "killing it"), "{output:?}");
}

#[tokio::test]
async fn second_signal_kills_immediately() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    // Longer than the test's timeout, so only the second signal can stop the program in time.
    let program = fixture.run(mock.endpoint(), &["--stop-timeout", "1h"], IGNORES_SIGTERM);
    wait_for_file(&fixture.marker_path("started")).await;
    let _listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    program.signal(Signal::INT);
    mock.wait_for_call("drain, signalled false").await;
    program.signal(Signal::INT);
    let output = program.output().await;
    assert_eq!(output.code, 128 + 9, "{output:?}");
    assert_eq!(mock.calls().last().unwrap(), "deregister");
}

/// A closing terminal sends SIGHUP, and its shell sends another.
#[tokio::test]
async fn closed_terminal_stops_the_program_gracefully() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let program = fixture.run(mock.endpoint(), &[], GRACEFUL);
    wait_for_file(&fixture.marker_path("started")).await;
    let _listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    program.signal(Signal::HUP);
    mock.wait_for_call("drain, signalled false").await;
    program.signal(Signal::HUP);
    let output = program.output().await;
    assert_eq!(output.code, 3, "{output:?}");
}

#[tokio::test]
async fn program_is_stopped_after_the_start_timeout() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let output = fixture.run(mock.endpoint(), &["--start-timeout", "500ms"], GRACEFUL).output().await;
    assert_eq!(output.code, 124, "{output:?}");
    assert!(stderr_contains(&output, "did not accept connections"), "{output:?}");
    assert!(fixture.marker_path("signalled").exists());
    assert_eq!(mock.calls(), [fixture.register_call().as_str(), "deregister"]);
}

#[tokio::test]
async fn starting_program_is_not_drained() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let program = fixture.run(mock.endpoint(), &[], GRACEFUL);
    wait_for_file(&fixture.marker_path("started")).await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 3, "{output:?}");
    assert_eq!(mock.calls(), [fixture.register_call().as_str(), "deregister"]);
}

#[tokio::test]
async fn missing_program_leaves_nothing_registered() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let port = fixture.port.to_string();
    let line = ["run", "--service", "orders", "--port", &port, "--", "/no/such/program"];
    let output = Program::start(mock.endpoint(), &line).output().await;
    assert_eq!(output.code, 127, "{output:?}");
    assert!(stderr_contains(&output, "/no/such/program"), "{output:?}");
    assert_eq!(mock.calls().last().unwrap(), "deregister");
}

#[tokio::test]
async fn rejected_registration_starts_nothing() {
    let fixture = Fixture::new();
    let mock = Mock::with(Behavior { reject: Some(ErrorReason::InvalidField), ..Behavior::default() }).await;
    let output = fixture.run(mock.endpoint(), &[], GRACEFUL).output().await;
    assert_eq!(output.code, 2, "{output:?}");
    assert!(stderr_contains(&output, "INVALID_FIELD"), "{output:?}");
    assert!(!fixture.marker_path("started").exists());
}

#[tokio::test]
async fn port_in_use_starts_nothing() {
    let fixture = Fixture::new();
    let mock = Mock::start().await;
    let _listener = fixture.listen().await;
    let output = fixture.run(mock.endpoint(), &[], GRACEFUL).output().await;
    assert_eq!(output.code, 5, "{output:?}");
    assert!(!fixture.marker_path("started").exists());
    assert_eq!(mock.calls(), [""; 0]);
}

#[tokio::test]
async fn program_is_registered_once_the_registry_is_available() {
    let fixture = Fixture::new();
    let registry = free_port();
    let endpoint = format!("127.0.0.1:{registry}");
    let program = fixture.run(&endpoint, &["--timeout", "300ms"], GRACEFUL);
    wait_for_file(&fixture.marker_path("started")).await;
    let listener = TcpListener::bind(("127.0.0.1", registry)).await.unwrap();
    let mock = Mock::at(listener, Behavior::default());
    mock.wait_for_call(&fixture.register_call()).await;
    let _listener = fixture.listen().await;
    mock.wait_for_call("set UP").await;
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 3, "{output:?}");
    assert_eq!(mock.calls().last().unwrap(), "deregister");
}

#[tokio::test]
async fn signal_before_the_first_response_starts_nothing() {
    let fixture = Fixture::new();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = silent.local_addr().unwrap().to_string();
    let program = fixture.run(&endpoint, &["--timeout", "2s"], GRACEFUL);
    let _connection =
        tokio::time::timeout(TEST_TIMEOUT, silent.accept()).await.expect("registryctl connects").unwrap();
    program.signal(Signal::TERM);
    let output = program.output().await;
    assert_eq!(output.code, 128 + 15, "{output:?}");
    assert!(!fixture.marker_path("started").exists());
}

#[tokio::test]
async fn program_exits_normally_without_a_registry() {
    let fixture = Fixture::new();
    let endpoint = format!("127.0.0.1:{}", free_port());
    let output = fixture.run(&endpoint, &["--timeout", "300ms"], "exit 7").output().await;
    assert_eq!(output.code, 7, "{output:?}");
    assert!(stderr_contains(&output, "starting the program"), "{output:?}");
}
