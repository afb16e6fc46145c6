//! The log on disk: segment files and their entries.
//!
//! The chunks of a [`segments`] input place frames into 64 KiB files. A chunk of `f`, a segment number, a
//! page number and header bytes starts a frame. A chunk of `r` and a record, or of `x` and raw bytes, is
//! appended to it. Lengths and checksums are recomputed, because wrong ones would mask all later checks. `F`
//! starts a frame that keeps its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use registry::raft::reread::{self, LogEntry};
use registry_state::Command;
use registry_wal::sim_disk::SimDisk;
use registry_wal::{Callback, Entry, Error, Identity, LogState, NoObserver, Opened, Options, Purged, open};

use super::{chunks, state};

/// The identity of the log's node.
pub const IDENTITY: Identity = Identity { cluster_id: [1; 16], raft_id: 7, disk_id: [2; 16] };

/// The size of a segment file.
pub const SEGMENT_BYTES: usize = 64 << 10;
const PAGE_BYTES: usize = 4 << 10;
const HEADER_BYTES: usize = 72;

/// A stored entry and its command. The input is a format byte followed by the entry.
pub fn entry(input: &[u8]) -> bool {
    let stored = chunks::split(input).concat();
    let Ok(LogEntry { command, bytes }) = reread::log_entry(Bytes::from(stored)) else { return false };
    let again = reread::log_entry(Bytes::from(bytes.clone()));
    assert!(again == Ok(LogEntry { command: command.clone(), bytes }), "the entry does not round-trip");
    match command.map(|command| Command::decode(&command)) {
        None => true,
        Some(Ok(command)) => {
            state::apply(&command);
            true
        }
        Some(Err(_)) => false,
    }
}

/// The files of a log. A log that recovers must remain usable.
pub fn segments(input: &[u8]) -> bool {
    let disk = SimDisk::new();
    for (number, content) in files(input) {
        disk.write_file(&format!("segment-{number:020}"), content);
    }
    let Ok(mut log) = start(&disk) else { return false };
    let found = log.recovered.state.clone();
    assert_eq!(log.wal.state(), found);
    // Damage inside an entry is reported only when it is read.
    let entries = log.wal.read(0..u64::MAX, u64::MAX).ok();

    // The recovered log must accept a vote, an entry and a purge.
    log.wal.set_vote(Bytes::from_static(b"vote"), ignore()).expect("a short vote");
    let next = found.last.map_or(Some(0), |last| last.checked_add(1)).filter(|next| *next < u64::MAX - 1);
    if let Some(next) = next {
        let entry = Entry { index: next, bytes: Bytes::from_static(b"entry") };
        log.wal.append(vec![entry.clone()], ignore()).expect("the index is consecutive");
        write(&mut log);
        log = restart(&disk, log);
        assert_eq!(log.wal.read(next..next + 1, u64::MAX).ok(), Some(vec![entry]));
        let before = log.wal.read(0..next, u64::MAX).ok();
        assert!(entries.is_none() || before == entries, "a restart changes the entries");
        log.wal.purge(Purged { index: next, mark: Bytes::from_static(b"mark") }).expect("a short mark");
    }
    write(&mut log);
    let state = log.wal.state();
    log = restart(&disk, log);
    assert_eq!(without_committed(log.wal.state()), without_committed(state));
    true
}

fn start(disk: &SimDisk) -> Result<Opened, Error> {
    open(Arc::new(disk.clone()), Options::small(), IDENTITY, None, Arc::new(NoObserver))
}

fn restart(disk: &SimDisk, log: Opened) -> Opened {
    drop(log);
    disk.kill();
    start(disk).expect("a usable log reopens")
}

fn write(log: &mut Opened) {
    while let Some(batch) = log.writer.take_batch() {
        log.writer.run_once(batch).expect("the disk does not fail");
    }
    while log.writer.step().expect("the disk does not fail") {}
}

fn ignore() -> Callback {
    Box::new(drop)
}

/// The committed index is persisted only with the next frame.
fn without_committed(state: LogState) -> LogState {
    LogState { committed: None, ..state }
}

/// A frame under construction.
struct Frame {
    segment: u64,
    page: usize,
    bytes: Vec<u8>,
    /// Whether to recompute the length and checksum.
    is_sealed: bool,
}

/// Builds the segment files of an input, by segment number.
fn files(input: &[u8]) -> BTreeMap<u64, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut open: Option<Frame> = None;
    for chunk in chunks::split(input) {
        match *chunk {
            [kind @ (b'f' | b'F'), segment, page, ref header @ ..] => {
                open.take().into_iter().for_each(|frame| frame.write_to(&mut files));
                // Include the highest segment number, which has no successor.
                let segment = if segment == u8::MAX { u64::MAX } else { u64::from(segment % 4) + 1 };
                let mut bytes = header.to_vec();
                bytes.resize(HEADER_BYTES, 0);
                let page = usize::from(page) % (SEGMENT_BYTES / PAGE_BYTES);
                open = Some(Frame { segment, page, bytes, is_sealed: kind == b'f' });
            }
            [b'r', ref record @ ..] => {
                open.iter_mut().for_each(|frame| frame.bytes.extend(chunks::join([record])));
            }
            [b'x', ref any @ ..] => open.iter_mut().for_each(|frame| frame.bytes.extend(any)),
            _ => {}
        }
    }
    open.take().into_iter().for_each(|frame| frame.write_to(&mut files));
    files
}

impl Frame {
    fn write_to(mut self, files: &mut BTreeMap<u64, Vec<u8>>) {
        if self.is_sealed {
            let length = u32::try_from(self.bytes.len() - HEADER_BYTES).expect("the length fits");
            self.bytes[64..68].copy_from_slice(&length.to_le_bytes());
            // Clear the top bytes of the generation and frame number. No real log gets near their overflow.
            (self.bytes[39], self.bytes[47]) = (0, 0);
            let sum = crc32c::crc32c(&self.bytes[8..]);
            self.bytes[4..8].copy_from_slice(&sum.to_le_bytes());
        }
        let file = files.entry(self.segment).or_insert_with(|| vec![0; SEGMENT_BYTES]);
        let from = self.page * PAGE_BYTES;
        let to = SEGMENT_BYTES.min(from + self.bytes.len());
        file[from..to].copy_from_slice(&self.bytes[..to - from]);
    }
}
