//! Logging to standard error or a rotating file, as text or JSON.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use self::queue::LineQueue;

mod queue;
#[cfg(test)]
mod telemetry_test;

/// The size at which the log file is rotated. One old file is kept.
const ROTATE_AT_BYTES: u64 = 16 << 20;

/// The default log filter. openraft is limited to errors, because it logs every heartbeat that a dead peer
/// misses.
pub const DEFAULT_FILTER: &str = "info,openraft=error";

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// The log format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Sets up logging for the whole process. `filter` is in the syntax of `RUST_LOG`, such as
/// `info,registry::raft=debug`; `file` replaces standard error and is rotated at 16 MiB.
///
/// # Errors
/// The filter is invalid, the file cannot be opened, or logging is already set up.
pub fn init(format: LogFormat, filter: &str, file: Option<&Path>) -> Result<(), String> {
    // openraft logs every tick, and the node logs the important events itself. h2 warns about each invalid
    // frame, which would let any client flood the log. The user's filter can override both.
    let filter = EnvFilter::try_new(format!("openraft=error,h2=error,{filter}")).map_err(|error| {
        format!(
            "REGISTRY_LOG = {filter}: {error}; expected a filter such as info or info,registry::raft=debug"
        )
    })?;
    let (writer, is_terminal) = match file {
        Some(path) => {
            let file = RotatingFile::open(path.to_owned(), ROTATE_AT_BYTES)
                .map_err(|error| format!("cannot write the log file {}: {error}", path.display()))?;
            (BoxMakeWriter::new(Mutex::new(file)), false)
        }
        None => (BoxMakeWriter::new(io::stderr), io::stderr().is_terminal()),
    };
    let writer = Arc::new(writer);
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(SharedWriter(writer.clone()));
    match format {
        // Use color only on a terminal.
        LogFormat::Text => builder.with_ansi(is_terminal).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    }
    .map_err(|error| error.to_string())?;
    let queue = QUEUE.get_or_init(LineQueue::default);
    let thread = std::thread::Builder::new().name("audit".to_owned()).spawn(move || queue.write_to(&writer));
    thread.map(drop).map_err(|error| format!("cannot start the audit log thread: {error}"))
}

/// Queues a complete line for the log, bypassing its filter and format. Returns false if the queue is full.
/// Without [`init`], the line goes to the embedding program's subscriber.
pub(crate) fn enqueue(line: &[u8]) -> bool {
    let Some(queue) = QUEUE.get() else {
        tracing::info!(target: "audit", "{}", String::from_utf8_lossy(line).trim_end());
        return true;
    };
    queue.push(line)
}

/// Waits up to a second for queued lines to be written.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush();
    }
}

struct SharedWriter(Arc<BoxMakeWriter>);

impl<'a> MakeWriter<'a> for SharedWriter {
    type Writer = Box<dyn Write + 'a>;

    fn make_writer(&'a self) -> Self::Writer {
        BoxMakeWriter::make_writer(&self.0)
    }
}

/// A file that is renamed to `NAME.1` when it is full, replacing any previous one.
struct RotatingFile {
    path: PathBuf,
    file: File,
    size: u64,
    limit: u64,
}

impl RotatingFile {
    fn open(path: PathBuf, limit: u64) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(&path)?;
        let size = file.metadata()?.len();
        Ok(Self { path, file, size, limit })
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mut old = self.path.clone().into_os_string();
        old.push(".1");
        std::fs::rename(&self.path, old)?;
        *self = Self::open(self.path.clone(), self.limit)?;
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.size >= self.limit {
            // If rotation fails, let the file grow instead of losing lines.
            let _ = self.rotate();
        }
        let written = self.file.write(line)?;
        self.size += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
