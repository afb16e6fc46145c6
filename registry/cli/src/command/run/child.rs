//! The child process of `run`, in its own process group.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid};
use tokio::process::Command;
use tokio::time::sleep;

use crate::error::Error;
use crate::exit::Exit;

/// Poll interval for the exit of the process group. Short compared with a shutdown, yet cheap.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running program. Dropping it kills the program.
#[derive(Debug)]
pub(crate) struct Child {
    process: tokio::process::Child,
    group: Option<Pid>,
    /// The process group has been signaled to exit.
    exit_requested: bool,
}

impl Child {
    /// Starts `command` with PORT in its environment.
    ///
    /// A separate process group keeps Ctrl-C from reaching the program before the instance is drained. A
    /// background group is stopped if it reads from the terminal, so the program gets no stdin in that case.
    pub(crate) fn start(command: &[OsString], port: u32) -> Result<Self, Error> {
        let (program, arguments) = command.split_first().ok_or_else(|| {
            Error::new(Exit::Usage, "run a program", "no command specified", "pass it after --")
        })?;
        let mut command = Command::new(program);
        command.args(arguments).env("PORT", port.to_string()).process_group(0).kill_on_drop(true);
        if io::stdin().is_terminal() {
            command.stdin(Stdio::null());
        }
        let process = command.spawn().map_err(|error| not_started(program, &error))?;
        let group = process.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
        Ok(Self { process, group, exit_requested: false })
    }

    /// Waits for the program to exit, then kills any processes left in its group, which would be
    /// unsupervised. After [`request_exit`](Self::request_exit), waits for the whole group instead, because a
    /// shell exits before the program that it runs. Cancel-safe.
    pub(crate) async fn wait(&mut self) -> Result<Exit, Error> {
        let status = self
            .process
            .wait()
            .await
            .map_err(|error| Error::new(Exit::Failure, "wait for the program", error.to_string(), ""))?;
        while self.exit_requested && self.is_group_alive() {
            sleep(POLL_INTERVAL).await;
        }
        self.kill();
        self.group = None;
        Ok(Exit::Child(exit_code(status)))
    }

    /// Sends `signal` to the program's process group.
    pub(crate) fn request_exit(&mut self, signal: Signal) {
        // Adopt orphaned descendants so that they can be reaped, even in a container whose PID 1 does not
        // reap. If this fails, the stop timeout ends the wait.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
        self.exit_requested = true;
        self.signal(signal);
    }

    /// Kills the whole process group.
    pub(crate) fn kill(&mut self) {
        self.exit_requested = false;
        self.signal(Signal::KILL);
    }

    /// Whether any process remains in the group after the program itself has exited.
    fn is_group_alive(&self) -> bool {
        let Some(group) = self.group else { return false };
        // Zombies count as members until they are reaped.
        while matches!(waitpgid(group, WaitOptions::NOHANG), Ok(Some(_))) {}
        test_kill_process_group(group).is_ok()
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            // Fails if the whole group has already exited.
            let _ = kill_process_group(group, signal);
        }
    }
}

/// The exit code for a signal that arrives before the program starts, as if the signal had terminated it.
pub(super) fn exit_for_signal(signal: Signal) -> Exit {
    Exit::Child(exit_code(ExitStatus::from_raw(signal.as_raw())))
}

/// Follows the shell convention: the exit code, or 128 plus the number of the terminating signal.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

/// Follows the shell convention: 127 if not found, 126 if not executable.
fn not_started(program: &OsString, error: &io::Error) -> Error {
    let (exit, hint) = match error.kind() {
        io::ErrorKind::NotFound => (Exit::Child(127), "check the name, or specify the full path"),
        io::ErrorKind::PermissionDenied => (Exit::Child(126), "make it executable"),
        _ => (Exit::Child(126), ""),
    };
    Error::new(exit, format!("run {}", program.display()), error.to_string(), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_exit_code_is_128_plus_the_signal() {
        assert_eq!(exit_code(ExitStatus::from_raw(7 << 8)), 7);
        assert_eq!(exit_code(ExitStatus::from_raw(15)), 143);
        assert_eq!(exit_code(ExitStatus::from_raw(9)), 137);
    }
}
