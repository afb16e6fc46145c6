//! The combined log of all nodes in a run. It is kept in memory, printed on failure, and searched for rare
//! events.

use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::Subscriber;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::environment::RunClock;

/// What is logged unless `SIM_LOG` says otherwise.
const FILTER: &str = "registry=info,node=info,sim=info";

/// An in-memory log. Clones write to the same buffer.
#[derive(Debug, Clone)]
pub struct Log {
    text: Arc<Mutex<Vec<u8>>>,
    /// The run's temporary directory, whose name differs on each run.
    directory: String,
}

impl Log {
    /// Creates an empty log for a run in `directory`.
    pub fn new(directory: &Path) -> Self {
        Self { text: Arc::default(), directory: directory.display().to_string() }
    }

    /// Returns a subscriber that writes to this log.
    pub fn subscriber(&self, clock: &RunClock) -> impl Subscriber + Send + Sync + use<> {
        let filter = std::env::var("SIM_LOG").unwrap_or_else(|_| FILTER.to_owned());
        let log = self.clone();
        tracing_subscriber::fmt()
            .with_env_filter(EnvFilter::new(filter))
            .with_ansi(false)
            .with_timer(RunTime(clock.clone()))
            .with_writer(move || log.clone())
            .finish()
    }

    /// The whole log without the directory's name, so that it is identical for each run of a seed.
    pub fn text(&self) -> String {
        let text = self.text.lock();
        String::from_utf8_lossy(&text).replace(&self.directory, "")
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct RunTime(RunClock);

impl FormatTime for RunTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        write!(writer, "{:>10.3}", self.0.now().as_secs_f64())
    }
}
