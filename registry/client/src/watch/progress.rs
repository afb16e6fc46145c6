//! Turns the messages of a watch into events and tracks its resume position, without I/O.

use std::collections::VecDeque;
use std::time::Duration;

use registry_proto::v1::{
    ErrorReason, Instance, Position, ResponseHeader, RevisionChanges, WatchKind, WatchRequest, WatchResponse,
};

use crate::error::Error;
use crate::watch::WatchEvent;

/// Limit on the events of a revision that arrives in parts. One command changes at most 1,024 instances
/// (P/L4), so exceeding this is a protocol violation.
const MAX_REVISION_EVENTS: usize = 65_536;

/// The phase of the current stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Collecting a snapshot.
    Snapshot,
    /// Catching up on missed changes.
    Resume,
    /// The view is up to date.
    Live,
}

/// Whether to keep reading the stream.
#[derive(Debug)]
pub(crate) enum Flow {
    Continue,
    /// Open a new stream after `wait`, on another node if `elsewhere` is set.
    Reopen {
        wait: Duration,
        elsewhere: bool,
        error: Error,
    },
}

/// The state of a watch that persists across streams.
#[derive(Debug)]
pub(crate) struct Progress {
    request: WatchRequest,
    /// The watch switches nodes if the data is older than this (P/V6).
    max_age: Duration,
    phase: Phase,
    epoch: u64,
    position: Option<Position>,
    snapshot: Vec<Instance>,
    partial: Option<RevisionChanges>,
    events: VecDeque<WatchEvent>,
}

impl Progress {
    pub(crate) fn new(request: WatchRequest, max_age: Duration) -> Self {
        Self {
            position: request.resume,
            request,
            max_age,
            phase: Phase::Snapshot,
            epoch: 0,
            snapshot: Vec::new(),
            partial: None,
            events: VecDeque::new(),
        }
    }

    pub(crate) fn position(&self) -> Option<Position> {
        self.position
    }

    pub(crate) fn changes_only(&self) -> bool {
        self.request.changes_only
    }

    /// Returns the next event to deliver.
    pub(crate) fn pop(&mut self) -> Option<WatchEvent> {
        self.events.pop_front()
    }

    pub(crate) fn push(&mut self, event: WatchEvent) {
        self.events.push_back(event);
    }

    /// The longest gap between messages on a healthy stream: a few bookmark intervals.
    pub(crate) fn idle_timeout(&self) -> Duration {
        let default = Duration::from_secs(10);
        let interval =
            self.request.bookmark_interval.map_or(default, |given| given.try_into().unwrap_or(default));
        interval * 5 / 2 + Duration::from_secs(2)
    }

    /// Returns the request for a new stream, and discards any partial snapshot or revision from the previous
    /// one.
    pub(crate) fn start_stream(&mut self) -> WatchRequest {
        self.snapshot.clear();
        self.partial = None;
        let resume = self.position;
        self.phase = match resume {
            None if !self.request.changes_only => Phase::Snapshot,
            _ => Phase::Resume,
        };
        WatchRequest { resume, ..self.request.clone() }
    }

    /// Discards a position from another history, so that the watch restarts with a snapshot. Returns false if
    /// there was no position.
    pub(crate) fn reset_position(&mut self) -> bool {
        if self.position.is_none() {
            return false;
        }
        self.epoch = 0;
        self.on_epoch_changed();
        true
    }

    fn on_epoch_changed(&mut self) {
        self.position = None;
        // The requested `min_revision` belongs to the same obsolete history.
        (self.request.min_revision, self.request.min_revision_epoch) = (0, 0);
        self.push(WatchEvent::EpochChanged);
    }

    /// Processes one message.
    pub(crate) fn receive(&mut self, message: WatchResponse) -> Flow {
        if let Some(header) = &message.header {
            self.epoch = header.epoch;
        }
        match message.kind() {
            WatchKind::Snapshot => {
                self.snapshot.extend(message.instances);
                Flow::Continue
            }
            WatchKind::Synced => self.on_synced(&message),
            WatchKind::Changes => self.on_changes(message),
            WatchKind::Bookmark => self.on_bookmark(&message),
            WatchKind::Compacted => {
                self.phase = Phase::Snapshot;
                self.push(WatchEvent::Compacted { oldest_revision: message.oldest_revision });
                Flow::Continue
            }
            WatchKind::EpochChanged => {
                self.phase = Phase::Snapshot;
                self.on_epoch_changed();
                Flow::Continue
            }
            WatchKind::Resync => Self::end(&message, false, "the watch consumer was too slow"),
            WatchKind::Closing => Self::end(&message, true, "the node is closing the stream"),
            WatchKind::Unspecified => Flow::Continue,
        }
    }

    fn on_synced(&mut self, message: &WatchResponse) -> Flow {
        let position = Position { epoch: self.epoch, revision: message.revision };
        let staleness = message.header.as_ref().and_then(age);
        self.partial = None;
        if self.phase == Phase::Snapshot {
            self.position = Some(position);
            let instances = std::mem::take(&mut self.snapshot);
            self.push(WatchEvent::Snapshot { instances, position, staleness });
        } else {
            self.advance(message.revision);
            if let Some(position) = self.position {
                self.push(WatchEvent::Resumed { position, staleness });
            }
        }
        self.phase = Phase::Live;
        Flow::Continue
    }

    fn on_changes(&mut self, message: WatchResponse) -> Flow {
        if self.phase == Phase::Snapshot {
            return protocol_violation("changes before the snapshot was complete");
        }
        for changes in message.changes {
            if let Some(flow) = self.on_revision(changes) {
                return flow;
            }
        }
        if self.partial.is_none() {
            self.advance(message.revision);
        }
        Flow::Continue
    }

    /// Processes a revision or a part of one. A revision is delivered only once it is complete.
    fn on_revision(&mut self, mut changes: RevisionChanges) -> Option<Flow> {
        if let Some(mut partial) = self.partial.take() {
            if partial.revision != changes.revision {
                return Some(protocol_violation("incomplete revision"));
            }
            partial.events.append(&mut changes.events);
            changes.events = partial.events;
        }
        if std::mem::take(&mut changes.more) {
            if changes.events.len() > MAX_REVISION_EVENTS {
                return Some(protocol_violation("a revision has too many events"));
            }
            self.partial = Some(changes);
            return None;
        }
        let delivered = self.position.filter(|position| position.epoch == self.epoch || self.epoch == 0);
        if delivered.is_some_and(|delivered| changes.revision <= delivered.revision) {
            return None;
        }
        self.advance(changes.revision);
        if let Some(position) = self.position {
            self.push(WatchEvent::Changes { changes, position });
        }
        None
    }

    fn on_bookmark(&mut self, message: &WatchResponse) -> Flow {
        self.advance(message.revision);
        let staleness = message.header.as_ref().and_then(age);
        if let Some(position) = self.position {
            self.push(WatchEvent::Bookmark { position, staleness });
        }
        match (staleness, &message.header) {
            (Some(staleness), _) if staleness > self.max_age => {
                too_stale(&format!("the node's data is {} s old", staleness.as_secs()))
            }
            (None, Some(_)) => too_stale("the node's staleness is unknown"),
            _ => Flow::Continue,
        }
    }

    fn end(message: &WatchResponse, elsewhere: bool, description: &str) -> Flow {
        let wait = message.retry_after.and_then(|wait| wait.try_into().ok()).unwrap_or_default();
        let reason = if elsewhere { ErrorReason::ShuttingDown } else { ErrorReason::WatchResync };
        Flow::Reopen { wait, elsewhere, error: Error::ended(reason, description) }
    }

    fn advance(&mut self, revision: u64) {
        let epoch =
            if self.epoch == 0 { self.position.map_or(0, |position| position.epoch) } else { self.epoch };
        match &mut self.position {
            Some(position) if position.epoch == epoch => position.revision = position.revision.max(revision),
            position => *position = Some(Position { epoch, revision }),
        }
    }
}

fn protocol_violation(problem: &str) -> Flow {
    let error = Error::protocol(format!("watch protocol violation: {problem}"));
    Flow::Reopen { wait: Duration::ZERO, elsewhere: true, error }
}

fn too_stale(description: &str) -> Flow {
    Flow::Reopen { wait: Duration::ZERO, elsewhere: true, error: Error::protocol(description) }
}

/// The age of the node's data, or `None` if the node does not know it.
fn age(header: &ResponseHeader) -> Option<Duration> {
    if header.staleness_unknown {
        return None;
    }
    Some(header.staleness.map_or(Duration::ZERO, |age| age.try_into().unwrap_or_default()))
}

#[cfg(test)]
#[path = "progress/tests.rs"]
mod tests;
