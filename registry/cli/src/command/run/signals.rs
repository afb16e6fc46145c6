//! Termination signals.

use rustix::process::Signal;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

use crate::error::Error;
use crate::exit::Exit;

/// Receives SIGTERM, SIGINT and SIGHUP. SIGHUP stays ignored if it was ignored at startup, as under `nohup`.
#[derive(Debug)]
pub(crate) struct Signals {
    terminate: Stream,
    interrupt: Stream,
    hang_up: Option<Stream>,
}

impl Signals {
    /// Installs the signal handlers.
    pub(crate) fn new() -> Result<Self, Error> {
        let catch = |kind: SignalKind| {
            signal(kind)
                .map_err(|error| Error::new(Exit::Failure, "install signal handlers", error.to_string(), ""))
        };
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hang_up: if ignores_hang_up() { None } else { Some(catch(SignalKind::hangup())?) },
        })
    }

    /// Waits for a signal and returns the one to forward. SIGHUP is forwarded as SIGTERM, because a closed
    /// terminal should also stop programs that reload their configuration on SIGHUP.
    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.interrupt.recv() => Signal::INT,
            () = hung_up(&mut self.hang_up) => Signal::TERM,
        }
    }

    /// Waits for a further SIGTERM or SIGINT. SIGHUP does not count, because a closing terminal sends it
    /// twice, once through its shell.
    pub(crate) async fn next_explicit(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

async fn hung_up(stream: &mut Option<Stream>) {
    match stream {
        Some(stream) => {
            stream.recv().await;
        }
        None => std::future::pending().await,
    }
}

/// Whether SIGHUP is ignored, which installing a handler would undo. Only Linux exposes this in a file.
fn ignores_hang_up() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| mask_includes_sighup(&status))
}

/// Tests the lowest bit of the `SigIgn` mask, which is SIGHUP.
fn mask_includes_sighup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signal_mask_reveals_nohup() {
        assert!(mask_includes_sighup("Name:\tregistryctl\nSigIgn:\t0000000000001001\n"));
        assert!(!mask_includes_sighup("Name:\tregistryctl\nSigIgn:\t0000000000001000\n"));
        assert!(!mask_includes_sighup(""));
    }
}
