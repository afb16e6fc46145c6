//! Fatal errors and exit codes, following `sysexits.h` (P/N10).

use std::fmt;
use std::process::ExitCode;

/// The exit status of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Shutdown on request.
    Clean,
    /// A panic or a violated invariant.
    Bug,
    /// Reading, writing, syncing or binding failed.
    Io,
    /// Invalid identity or configuration. A restart alone will not help.
    Config,
}

impl Exit {
    /// The process exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Clean => 0,
            Self::Bug => 70,
            Self::Io => 74,
            Self::Config => 78,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// An error that terminates the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fatal {
    /// The exit code.
    pub exit: Exit,
    /// The problem, and how to fix it.
    pub message: String,
}

impl Fatal {
    /// An invalid configuration or identity.
    pub fn config(message: impl fmt::Display) -> Self {
        Self { exit: Exit::Config, message: message.to_string() }
    }

    /// An I/O or operating system error.
    pub fn io(message: impl fmt::Display) -> Self {
        Self { exit: Exit::Io, message: message.to_string() }
    }

    /// An internal error.
    pub fn bug(message: impl fmt::Display) -> Self {
        Self { exit: Exit::Bug, message: message.to_string() }
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fatal {}

/// Makes any panic exit the process immediately, so that peers do not rely on a partly failed node. The
/// kernel closes all sockets, so peers notice at once.
pub fn end_process_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        tracing::error!(%panic, "node panicked; please report this bug");
        std::process::exit(i32::from(Exit::Bug.code()));
    }));
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in the child process, which panics.
    const PANICS: &str = "REGISTRY_TEST_PANICS";

    #[test]
    fn panic_on_any_thread_exits_with_the_bug_code() {
        if std::env::var_os(PANICS).is_some() {
            end_process_on_panic();
            // Without the hook, only this thread would end.
            assert!(std::thread::spawn(|| panic!("on purpose")).join().is_err());
            return;
        }
        let executable = std::env::current_exe().unwrap();
        let name = "process::exit::tests::panic_on_any_thread_exits_with_the_bug_code";
        let output = Command::new(executable)
            .args(["--exact", name, "--nocapture"])
            .env(PANICS, "1")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(i32::from(Exit::Bug.code())), "{output:?}");
    }
}
