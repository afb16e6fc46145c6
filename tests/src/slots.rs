//! Limits how many test clusters run on this machine at once.
//!
//! The machine has four slots, and a cluster holds one or more while it exists. A mostly idle cluster takes
//! one, and a cluster that needs the whole machine takes all. A slot is a file lock, so it works across
//! processes and is released however its process exits.

use std::fs::{File, TryLockError};
use std::path::PathBuf;
use std::time::Duration;

const SLOTS: usize = 4;

/// Poll interval for free slots at the head of the queue.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How much of the machine a cluster reserves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// For a mostly idle cluster. Four can run at once.
    Quarter,
    /// For a busy cluster whose measurements tolerate another busy one.
    Half,
    /// For a cluster that saturates the machine or measures its capacity.
    Whole,
}

impl Share {
    fn slots(self) -> usize {
        match self {
            Self::Quarter => 1,
            Self::Half => SLOTS / 2,
            Self::Whole => SLOTS,
        }
    }
}

/// Reserved slots, released on drop.
#[derive(Debug)]
pub struct Reservation {
    _slots: Vec<File>,
}

impl Reservation {
    /// Waits for the slots, first come, first served.
    pub async fn take(share: Share) -> Self {
        tokio::task::spawn_blocking(move || Self::wait(share)).await.expect("locking does not panic")
    }

    fn wait(share: Share) -> Self {
        // Hold the queue lock until all slots are acquired. This prevents overtaking and deadlock.
        let queue = open("queue");
        queue.lock().expect("the queue can be locked");
        let mut slots: Vec<File> = Vec::new();
        let mut free: Vec<File> = (0..SLOTS).map(|slot| open(&slot.to_string())).collect();
        loop {
            free = free
                .into_iter()
                .filter_map(|slot| {
                    if slots.len() == share.slots() {
                        return None;
                    }
                    match slot.try_lock() {
                        Ok(()) => {
                            slots.push(slot);
                            None
                        }
                        Err(TryLockError::WouldBlock) => Some(slot),
                        Err(TryLockError::Error(error)) => panic!("a slot cannot be locked: {error}"),
                    }
                })
                .collect();
            if slots.len() == share.slots() {
                return Self { _slots: slots };
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn open(name: &str) -> File {
    // Per user: a lock file left by a run as root is not writable for other users.
    let user = rustix::process::getuid().as_raw();
    let path: PathBuf = std::env::temp_dir().join(format!("registry-tests-{user}-{name}.lock"));
    File::options().create(true).append(true).open(path).expect("the lock file opens")
}
