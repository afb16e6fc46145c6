//! Assigns serials to writes, and tracks which outcomes the registry may forget (P/R3).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use registry_proto::v1::RequestId;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

/// Maximum number of open writes per client, which is how many outcomes the registry remembers (P/R3).
const MAX_OPEN: u64 = 16;

/// Whether a finished write used up its serial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The write reached the log, or may have.
    Consumed,
    /// The write was rejected before the log, so the next write reuses the serial.
    NotConsumed,
}

/// The sliding window of serials for one client ID.
#[derive(Debug)]
pub(crate) struct Window {
    next: u64,
    open: BTreeSet<u64>,
    free: BTreeSet<u64>,
    known_to_registry: bool,
}

impl Window {
    pub(crate) fn new() -> Self {
        Self { next: 1, open: BTreeSet::new(), free: BTreeSet::new(), known_to_registry: false }
    }

    /// All serials below this one have been answered or permanently abandoned.
    pub(crate) fn done_below(&self) -> u64 {
        let lowest = |set: &BTreeSet<u64>| set.first().copied().unwrap_or(u64::MAX);
        lowest(&self.open).min(lowest(&self.free)).min(self.next)
    }

    /// Returns a serial for a new write, or `None` if the write must wait for an open one.
    pub(crate) fn take(&mut self) -> Option<u64> {
        // The registry learns the client ID from the first write. A second write that overtook it would be
        // rejected with SESSION_UNKNOWN.
        if !self.known_to_registry && !self.open.is_empty() {
            return None;
        }
        let serial = self.free.first().copied().unwrap_or(self.next);
        if serial >= self.done_below() + MAX_OPEN {
            return None;
        }
        if !self.free.remove(&serial) {
            self.next += 1;
        }
        self.open.insert(serial);
        Some(serial)
    }

    /// Ends an open write.
    pub(crate) fn end(&mut self, serial: u64, end: End) {
        if !self.open.remove(&serial) {
            return;
        }
        match end {
            End::Consumed => self.known_to_registry = true,
            End::NotConsumed => {
                self.free.insert(serial);
            }
        }
    }
}

/// One client ID and its serials.
struct Session {
    client: String,
    window: Mutex<Window>,
    /// Has at most `MAX_OPEN` waiters. All other writes queue on the semaphore.
    changed: Notify,
    permits: Arc<Semaphore>,
}

impl Session {
    fn new(client: String) -> Arc<Self> {
        Arc::new(Self {
            client,
            window: Mutex::new(Window::new()),
            changed: Notify::new(),
            permits: Arc::new(Semaphore::new(MAX_OPEN as usize)),
        })
    }

    /// Waits until another write may be sent. Returns `None` once the session has been replaced.
    async fn ticket(self: Arc<Self>) -> Option<Ticket> {
        let permit = self.permits.clone().acquire_owned().await.ok()?;
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.permits.is_closed() {
                return None;
            }
            let serial = self.window.lock().take();
            if let Some(serial) = serial {
                let session = self.clone();
                return Some(Ticket {
                    session,
                    serial,
                    sent: AtomicBool::new(false),
                    end: None,
                    _permit: permit,
                });
            }
            changed.await;
        }
    }
}

/// Assigns request IDs to writes. Shared by all handles of a client.
pub(crate) struct Serials {
    session: Mutex<Arc<Session>>,
}

impl Serials {
    pub(crate) fn new(client: Option<String>) -> Self {
        Self { session: Mutex::new(Session::new(client.unwrap_or_else(random_client_id))) }
    }

    fn session(&self) -> Arc<Session> {
        self.session.lock().clone()
    }

    pub(crate) fn client_id(&self) -> String {
        self.session().client.clone()
    }

    /// Waits until another write may be sent. Returns `None` if `deadline` passes first.
    pub(crate) async fn acquire(&self, deadline: Instant) -> Option<Ticket> {
        loop {
            let ticket = timeout_at(deadline, self.session().ticket()).await.ok()?;
            // `None` means that the session was replaced meanwhile, so try again with the new one.
            if ticket.is_some() {
                return ticket;
            }
        }
    }

    /// Acquires a serial under a separate client ID, for a write that may stay open for minutes. It would
    /// otherwise block the writes that are more than 15 serials ahead of it.
    pub(crate) async fn acquire_dedicated() -> Option<Ticket> {
        Session::new(random_client_id()).ticket().await
    }

    /// Switches later writes to a new client ID, because the registry does not know the ticket's ID or the
    /// ticket stays open. Returns false if another write has already switched.
    pub(crate) fn restart(&self, ticket: &Ticket) -> bool {
        let mut session = self.session.lock();
        let is_current = Arc::ptr_eq(&session, &ticket.session);
        if is_current {
            *session = Session::new(random_client_id());
            // Move the writes that wait for the old session to the new one.
            ticket.session.permits.close();
            ticket.session.changed.notify_waiters();
        }
        is_current
    }
}

fn random_client_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// The serial of one open write. If dropped without [`end`](Self::end) after being sent, the serial counts as
/// consumed, because the write may still be applied.
pub(crate) struct Ticket {
    session: Arc<Session>,
    serial: u64,
    sent: AtomicBool,
    end: Option<End>,
    _permit: OwnedSemaphorePermit,
}

impl Ticket {
    /// The request ID for the first attempt or a retry. Marks the ticket as sent.
    pub(crate) fn request_id(&self) -> RequestId {
        self.sent.store(true, Relaxed);
        let done_below = self.session.window.lock().done_below();
        RequestId { client: self.session.client.clone(), serial: self.serial, done_below }
    }

    pub(crate) fn end(mut self, end: End) {
        self.end = Some(end);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let end = self.end.unwrap_or(if self.sent.load(Relaxed) { End::Consumed } else { End::NotConsumed });
        self.session.window.lock().end(self.serial, end);
        self.session.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn first_write_is_sent_alone() {
        let mut window = Window::new();
        assert_eq!(window.take(), Some(1));
        assert_eq!(window.take(), None);
        window.end(1, End::NotConsumed);
        assert_eq!(window.take(), Some(1), "the serial of a rejected first write is reused");
        window.end(1, End::Consumed);
        assert_eq!((window.take(), window.take()), (Some(2), Some(3)));
    }

    #[test]
    fn window_spans_16_serials_from_the_oldest_open_write() {
        let mut window = Window::new();
        window.take();
        window.end(1, End::Consumed);
        let open: Vec<_> = std::iter::from_fn(|| window.take()).collect();
        assert_eq!(open, (2..18).collect::<Vec<_>>());
        window.end(9, End::Consumed);
        assert_eq!(window.take(), None, "serial 18 would be 16 above the oldest open write");
        window.end(2, End::Consumed);
        assert_eq!(window.take(), Some(18));
    }

    /// A model of the registry's deduplication state for one client (P/R3).
    #[derive(Default)]
    struct Registry {
        done_below: u64,
        highest: u64,
        seen: BTreeSet<u64>,
    }

    impl Registry {
        fn receive(&mut self, serial: u64, done_below: u64) {
            assert!(self.highest > 0 || serial == 1, "SESSION_UNKNOWN");
            self.done_below = self.done_below.max(done_below);
            assert!(serial >= self.done_below.max(self.highest.saturating_sub(15)), "REQUEST_SUPERSEDED");
            assert!(serial < self.done_below + 16, "INVALID_FIELD");
            self.highest = self.highest.max(serial);
            assert!(self.seen.insert(serial), "REQUEST_ID_REUSED");
        }
    }

    proptest! {
        #[test]
        fn registry_accepts_serials_in_any_completion_order(steps in prop::collection::vec((0_u8..4, 0_usize..16), 1..400)) {
            let mut window = Window::new();
            let mut registry = Registry::default();
            let mut open: Vec<u64> = Vec::new();
            let mut last_done = 0;
            for (action, which) in steps {
                match action {
                    0 | 1 => open.extend(window.take()),
                    _ if open.is_empty() => {}
                    _ => {
                        let serial = open.remove(which % open.len());
                        let done_below = window.done_below();
                        prop_assert!(done_below >= last_done && done_below <= serial);
                        last_done = done_below;
                        let consumed = action == 2;
                        if consumed {
                            registry.receive(serial, done_below);
                        }
                        window.end(serial, if consumed { End::Consumed } else { End::NotConsumed });
                    }
                }
                prop_assert!(open.len() <= 16);
            }
        }
    }

    #[tokio::test]
    async fn queued_writes_proceed_as_others_finish() {
        let serials = Arc::new(Serials::new(None));
        let deadline = Instant::now() + Duration::from_secs(10);
        let first = serials.acquire(deadline).await.unwrap();
        let others: Vec<_> = (0..100)
            .map(|_| {
                let serials = serials.clone();
                tokio::spawn(async move {
                    let ticket = serials.acquire(deadline).await.unwrap();
                    let serial = ticket.request_id().serial;
                    ticket.end(End::Consumed);
                    serial
                })
            })
            .collect();
        assert_eq!(first.request_id().serial, 1);
        first.end(End::Consumed);
        let mut serials = BTreeSet::new();
        for other in others {
            serials.insert(other.await.unwrap());
        }
        assert_eq!(serials, (2..=101).collect());
    }

    #[tokio::test]
    async fn abandoned_write_frees_its_serial_only_if_unsent() {
        let serials = Serials::new(Some("me".into()));
        let deadline = Instant::now() + Duration::from_secs(10);
        drop(serials.acquire(deadline).await.unwrap());
        let ticket = serials.acquire(deadline).await.unwrap();
        assert_eq!(ticket.request_id().serial, 1);
        drop(ticket);
        let ticket = serials.acquire(deadline).await.unwrap();
        assert_eq!(ticket.request_id(), RequestId { client: "me".into(), serial: 2, done_below: 2 });
        assert!(serials.restart(&ticket) && !serials.restart(&ticket));
        assert_ne!(serials.client_id(), "me");
    }
}
