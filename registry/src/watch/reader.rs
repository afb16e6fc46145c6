//! The mode of one watch and its position in a feed (P/V5).

use std::time::Duration;

use registry_bug::bug;
use tokio::time::Instant;

use super::feed::{Backlog, Changes, Feed, Position};
use super::queue::{Mode, QUEUE_BYTES, QUEUE_EVENTS};

/// How long a client may leave a large backlog unread.
const STALL_TIME: Duration = Duration::from_secs(1);

/// The feed does not notify its readers, so each method first calls [`Reader::refresh`].
#[derive(Debug)]
pub(super) struct Reader {
    mode: Mode,
    /// Set while the watch is joining or live, and after a reset until it has finished a fragmented revision.
    position: Option<Position>,
    /// The feed's generation when the watch joined.
    generation: u64,
    /// All changes up to this revision have been handed to the transport.
    sent: u64,
    /// When the watch last returned a message, or `None` while the transport waits for the next one.
    pub(super) unpolled_since: Option<Instant>,
}

impl Reader {
    pub(super) fn new(now: Instant) -> Self {
        Self { mode: Mode::CatchingUp, position: None, generation: 0, sent: 0, unpolled_since: Some(now) }
    }

    /// Notices a reset of the feed or the loss of a revision, and returns the mode.
    pub(super) fn refresh(&mut self, feed: &mut Feed) -> Mode {
        let Some(position) = self.position else { return self.mode };
        if feed.has_lost(position) {
            self.cut(feed, Instant::now());
        } else if self.generation != feed.generation {
            self.mode = Mode::Reset;
            // Resending a revision from its start would duplicate the fragments already sent.
            if !feed.backlog(position).is_some_and(|next| next.is_mid_revision) {
                self.leave(feed);
            }
        }
        self.mode
    }

    /// Changes the mode, unless the watch is cut off. Only the step from joining to live keeps the backlog.
    pub(super) fn enter(&mut self, feed: &mut Feed, mode: Mode) {
        match (self.refresh(feed), mode) {
            (Mode::Cut(_), _) => return,
            (Mode::Joining, Mode::Live) => {}
            (_, Mode::Joining | Mode::Live) => self.rejoin(feed),
            _ => self.leave(feed),
        }
        self.mode = mode;
    }

    /// Ends the watch with RESYNC and releases its backlog.
    pub(super) fn cut(&mut self, feed: &mut Feed, now: Instant) {
        if bug("watch-skips-a-revision") && self.position.is_some() {
            return self.rejoin(feed);
        }
        self.leave(feed);
        if !matches!(self.mode, Mode::Cut(_)) {
            self.mode = Mode::Cut(now);
        }
    }

    pub(super) fn mark_sent(&mut self, revision: u64) {
        self.sent = self.sent.max(revision);
    }

    /// Skips the revisions up to `after`, and returns the rest.
    pub(super) fn backlog(&mut self, feed: &mut Feed, after: u64) -> Option<Backlog> {
        self.refresh(feed);
        let position = self.position.as_mut()?;
        feed.skip(position, after);
        feed.backlog(*position)
    }

    /// Takes the next message of the backlog.
    pub(super) fn take(&mut self, feed: &mut Feed) -> Option<Changes> {
        // After a reset, the feed may continue with revisions that do not follow this one.
        let single = self.refresh(feed) == Mode::Reset;
        let changes = feed.take(self.position.as_mut()?, single)?;
        self.mark_sent(changes.complete.unwrap_or_default());
        Some(changes)
    }

    /// Whether the client has stopped reading a large backlog. A watch that waits for its turn is not stalled,
    /// and a single revision may have any size.
    pub(super) fn is_stalled(&mut self, feed: &mut Feed, now: Instant) -> bool {
        let is_old = |at: Option<Instant>| at.is_some_and(|at| now.duration_since(at) >= STALL_TIME);
        is_old(self.unpolled_since)
            && self.backlog(feed, 0).is_some_and(|backlog| {
                (backlog.events > QUEUE_EVENTS || backlog.bytes > QUEUE_BYTES)
                    && backlog.has_later_revisions
                    && is_old(backlog.published_at)
            })
    }

    /// Whether the watch has changes up to `revision` that it has not sent.
    pub(super) fn has_unsent(&mut self, feed: &mut Feed, revision: u64) -> bool {
        match self.refresh(feed) {
            Mode::Cut(_) => false,
            Mode::Live => {
                self.position.and_then(|at| feed.backlog(at)).is_some_and(|next| next.revision <= revision)
            }
            Mode::CatchingUp | Mode::Joining | Mode::Reset => self.sent < revision,
        }
    }

    fn rejoin(&mut self, feed: &mut Feed) {
        self.leave(feed);
        (self.position, self.generation) = (Some(feed.join()), feed.generation);
    }

    fn leave(&mut self, feed: &mut Feed) {
        if let Some(position) = self.position.take() {
            feed.leave(position);
        }
    }
}
