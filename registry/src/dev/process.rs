//! A node's process. It runs in its own process group, and its identity is verified before it is signalled.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::directory::DevNode;

/// A process as recorded in `dev.json`. PIDs are reused, so the start time and a random nonce in the
/// arguments must match too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Process {
    pub(super) pid: u32,
    /// An opaque value from `/proc`, compared only for equality.
    start_time: String,
    nonce: String,
}

impl Process {
    /// Starts `registry serve` for a node. Ctrl-C in the terminal does not reach it.
    pub(super) fn start(
        node: &DevNode,
        config: &Path,
        token: &Path,
        variables: &[(String, String)],
    ) -> Result<(Child, Self), String> {
        let failed =
            |what: &str, error: std::io::Error| format!("cannot start {}: {what}: {error}", node.node_id);
        let program = std::env::current_exe().map_err(|error| failed("locating the executable", error))?;
        // Output from before logging is set up, and panic messages, go to the same file.
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(&node.log)
            .map_err(|error| failed(&node.log.display().to_string(), error))?;
        let nonce = uuid::Uuid::new_v4().simple().to_string();
        let mut command = Command::new(program);
        command
            .args(["serve", "--config"])
            .arg(config)
            .args(["--node", &node.node_id, "--data-dir"])
            .arg(&node.data)
            .args(["--http-port", &node.http_port.to_string(), "--admin-token-file"])
            .arg(token)
            .arg("--log-file")
            .arg(&node.log)
            .args(["--dev-nonce", &nonce])
            .envs(variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .process_group(0);
        let child = command.spawn().map_err(|error| failed("spawning the process", error))?;
        let pid = child.id();
        let start_time = start_time(pid).unwrap_or_default();
        Ok((child, Self { pid, start_time, nonce }))
    }

    /// Whether this exact process is running. A zombie is not.
    pub(super) fn is_alive(&self) -> bool {
        !self.start_time.is_empty()
            && start_time(self.pid).as_deref() == Some(&self.start_time)
            && arguments(self.pid).is_some_and(|arguments| arguments.contains(&self.nonce))
    }

    /// Sends a signal. It is not an error if the process has already exited.
    pub(super) fn signal(&self, signal: Signal) -> Result<(), String> {
        if !self.is_alive() {
            return Ok(());
        }
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw).ok_or("a pid is out of range")?;
        match kill_process(pid, signal) {
            Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
            Err(error) => Err(format!("cannot signal process {}: {error}", self.pid)),
        }
    }
}

/// The start time of a process; `None` if it does not exist or is a zombie.
fn start_time(pid: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The program name may contain spaces, so split after its ")". The state is then the first field, and the
    // start time in clock ticks since boot is the twentieth (fields 3 and 22 in proc(5)).
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let is_zombie = matches!(fields.first(), Some(&"Z" | &"X"));
    fields.get(19).filter(|_| !is_zombie).map(|ticks| (*ticks).to_owned())
}

fn arguments(pid: u32) -> Option<String> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
