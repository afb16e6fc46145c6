//! Measures fsync latency before Raft depends on the disk (P/O2).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

/// Enough for a rough p99, in well under a second on any usable disk.
const SYNCS: usize = 20;
/// Time limit of the measurement. A few syncs are enough to identify a disk that is this slow.
const TIME_LIMIT: Duration = Duration::from_secs(1);

/// Returns the latency of the slowest of a few synced 4 KiB writes. Blocks the thread.
///
/// # Errors
/// The directory is not writable.
pub(super) fn slowest_sync(dir: &Path) -> io::Result<Duration> {
    let path = dir.join("fsync-probe");
    let measured = measure(&path);
    // A leftover file is overwritten at the next start.
    let _ = fs::remove_file(&path);
    measured
}

fn measure(path: &Path) -> io::Result<Duration> {
    let mut file = File::create(path)?;
    let block = [0x5a; 4_096];
    let started = Instant::now();
    let mut slowest = Duration::ZERO;
    for _ in 0..SYNCS {
        let sync_started = Instant::now();
        file.write_all(&block)?;
        file.sync_data()?;
        slowest = slowest.max(sync_started.elapsed());
        if started.elapsed() > TIME_LIMIT {
            break;
        }
    }
    Ok(slowest)
}
