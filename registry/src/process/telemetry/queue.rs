//! Writes preformatted lines in batches, so that requests never wait for the log.

use std::io::Write as _;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing_subscriber::fmt::MakeWriter as _;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

const QUEUE_BYTES: usize = 8 << 20;

/// The pause after each write, during which the next batch accumulates.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// A blocked log must not prevent the process from exiting.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct LineQueue {
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Default)]
struct Pending {
    lines: Vec<u8>,
    is_writing: bool,
}

impl LineQueue {
    /// Returns false if the queue is full.
    pub(super) fn push(&self, line: &[u8]) -> bool {
        let mut pending = self.pending.lock();
        if pending.lines.len() + line.len() > QUEUE_BYTES {
            return false;
        }
        if pending.lines.is_empty() {
            self.changed.notify_all();
        }
        pending.lines.extend_from_slice(line);
        true
    }

    pub(super) fn flush(&self) {
        let is_busy = |pending: &mut Pending| pending.is_writing || !pending.lines.is_empty();
        self.changed.wait_while_for(&mut self.pending.lock(), is_busy, FLUSH_TIMEOUT);
    }

    /// Runs for the lifetime of the process.
    pub(super) fn write_to(&self, sink: &BoxMakeWriter) {
        loop {
            let mut pending = self.pending.lock();
            self.changed.wait_while(&mut pending, |pending| pending.lines.is_empty());
            let batch = std::mem::take(&mut pending.lines);
            pending.is_writing = true;
            drop(pending);
            // There is nowhere to report that the log is broken.
            let _ = sink.make_writer().write_all(&batch);
            self.pending.lock().is_writing = false;
            self.changed.notify_all();
            std::thread::sleep(BATCH_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_refuses_whole_lines() {
        let queue = LineQueue::default();
        assert!(queue.push(&vec![b'x'; QUEUE_BYTES - 2]));
        assert!(!queue.push(b"ab\n"));
        assert!(queue.push(b"c\n"));
        assert!(queue.pending.lock().lines.ends_with(b"xc\n"));
    }
}
