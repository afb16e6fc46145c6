//! Runs `registryctl` and captures its output.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Far longer than any test needs, so that only a hang reaches it.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A running `registryctl`.
pub(crate) struct Program {
    child: Child,
}

/// The exit code and output of a finished process.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Program {
    /// Starts `registryctl` with `arguments`, against the registry at `endpoint`.
    pub(crate) fn start(endpoint: &str, arguments: &[&str]) -> Self {
        // Reset SIGHUP, which would stay ignored if the tests run under nohup.
        Self::spawn(
            Command::new("env")
                .args(["--default-signal=HUP", env!("CARGO_BIN_EXE_registryctl")])
                .args(arguments)
                .env("REGISTRY_ENDPOINTS", endpoint),
        )
    }

    /// Starts a command with its output captured.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { child }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.id().unwrap()).unwrap();
        kill_process(Pid::from_raw(id).unwrap(), signal).unwrap();
    }

    /// Reads the next line of stdout.
    pub(crate) async fn line(&mut self) -> String {
        let out = self.child.stdout.as_mut().unwrap();
        let mut line = Vec::new();
        let read = async {
            // Read byte by byte, so that later lines are not consumed.
            while !line.ends_with(b"\n") {
                let byte = out.read_u8().await.unwrap();
                line.push(byte);
            }
        };
        timeout(TEST_TIMEOUT, read).await.expect("a line of output");
        String::from_utf8(line).unwrap().trim_end().to_owned()
    }

    /// Closes the read end of stdout.
    pub(crate) fn stop_reading(&mut self) {
        drop(self.child.stdout.take());
    }

    pub(crate) async fn output(self) -> Output {
        let output =
            timeout(TEST_TIMEOUT, self.child.wait_with_output()).await.expect("the process exits").unwrap();
        Output {
            code: output.status.code().expect("an exit code"),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// Runs `registryctl` to completion.
pub(crate) async fn registryctl(endpoint: &str, arguments: &[&str]) -> Output {
    Program::start(endpoint, arguments).output().await
}

/// Reserves a port that has no listener. The test can still listen on it.
pub(crate) fn free_port() -> u16 {
    let reservation = TcpSocket::new_v4().unwrap();
    // The socket does not listen, so a server that also sets SO_REUSEADDR can bind the same port.
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let port = reservation.local_addr().unwrap().port();
    // Keep the reservation until the process exits.
    std::mem::forget(reservation);
    port
}
