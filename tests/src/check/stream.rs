//! Reassembles the messages of a watch stream into snapshots, revisions and progress reports.

use std::collections::BTreeMap;

use registry_proto::v1::{self, WatchKind};

use super::history::{Time, Watch};
use super::key::Key;

/// The meaning of one or more messages.
#[derive(Debug, Clone)]
pub enum Step<'a> {
    /// A complete snapshot at a revision.
    Snapshot {
        /// When its last message arrived.
        at: Time,
        /// Its revision.
        revision: u64,
        /// The instances.
        instances: BTreeMap<Key, &'a v1::Instance>,
    },
    /// All changes of a revision.
    Group {
        /// When its last fragment arrived.
        at: Time,
        /// The revision.
        revision: u64,
        /// The changes, in order of arrival.
        events: Vec<&'a v1::InstanceEvent>,
    },
    /// Everything up to this revision has been delivered.
    Progress {
        /// When the message arrived.
        at: Time,
        /// The revision.
        revision: u64,
    },
    /// The resume position was unusable, so a snapshot follows.
    Restart {
        /// The oldest usable position, or 0 if the epoch has changed.
        oldest: u64,
    },
}

/// A stream parsed up to its end, or up to the first message that violates the message order (API/W1).
#[derive(Debug)]
pub struct Stream<'a> {
    /// The steps, in order.
    pub steps: Vec<Step<'a>>,
    /// Describes the message that violated the order.
    pub broken: Option<String>,
}

/// Determines which messages may come next.
#[derive(Debug, PartialEq)]
enum Phase {
    /// A snapshot must come first.
    Snapshot,
    /// The changes since the resume position are being replayed.
    Resuming,
    /// The view is complete.
    Synced,
    /// The final message has arrived.
    Ended,
}

struct Reader<'a> {
    phase: Phase,
    collected: BTreeMap<Key, &'a v1::Instance>,
    /// A revision whose last fragment has not arrived yet.
    partial: Option<(u64, Vec<&'a v1::InstanceEvent>)>,
    steps: Vec<Step<'a>>,
}

/// Parses the messages of a stream.
pub fn read(watch: &Watch) -> Stream<'_> {
    let phase = match (&watch.request.resume, watch.request.changes_only) {
        (Some(_), _) => Phase::Resuming,
        (None, true) => Phase::Synced,
        (None, false) => Phase::Snapshot,
    };
    let mut reader = Reader { phase, collected: BTreeMap::new(), partial: None, steps: Vec::new() };
    for (number, (at, message)) in watch.messages.iter().enumerate() {
        if number == 0 && message.header.is_none() {
            return reader.broken("the first message has no header");
        }
        if let Err(reason) = reader.push(*at, message) {
            return reader.broken(&format!("message {number} ({}): {reason}", message.kind().as_str_name()));
        }
    }
    Stream { steps: reader.steps, broken: None }
}

impl<'a> Reader<'a> {
    fn broken(self, reason: &str) -> Stream<'a> {
        Stream { steps: self.steps, broken: Some(reason.to_owned()) }
    }

    fn push(&mut self, at: Time, message: &'a v1::WatchResponse) -> Result<(), String> {
        if self.phase == Phase::Ended {
            return Err("after the last message of the stream".into());
        }
        // A stream may end in the middle of a revision, whose fragments are then discarded.
        if self.partial.is_some()
            && !matches!(message.kind(), WatchKind::Changes | WatchKind::Resync | WatchKind::Closing)
        {
            return Err("between the fragments of a revision".into());
        }
        match (message.kind(), &self.phase) {
            (WatchKind::Snapshot, Phase::Snapshot) => {
                let found = message.instances.iter().map(|instance| (Key::of(instance), instance));
                self.collected.extend(found);
            }
            (WatchKind::Synced, Phase::Snapshot) => {
                let instances = std::mem::take(&mut self.collected);
                self.steps.push(Step::Snapshot { at, revision: message.revision, instances });
                self.phase = Phase::Synced;
            }
            (WatchKind::Synced, Phase::Resuming) => {
                self.steps.push(Step::Progress { at, revision: message.revision });
                self.phase = Phase::Synced;
            }
            (WatchKind::Changes, Phase::Resuming | Phase::Synced) => self.changes(at, message)?,
            (WatchKind::Bookmark, Phase::Synced) => {
                self.steps.push(Step::Progress { at, revision: message.revision });
            }
            // Also valid once synced: a node that installs a Raft snapshot may lose the changes in between
            // (P/V5).
            (WatchKind::Compacted | WatchKind::EpochChanged, Phase::Resuming | Phase::Synced) => {
                self.steps.push(Step::Restart { oldest: message.oldest_revision });
                self.phase = Phase::Snapshot;
            }
            (WatchKind::Resync | WatchKind::Closing, phase) => {
                // Revision 0 means "start over", and an incomplete snapshot implies no progress.
                if message.revision > 0 && *phase != Phase::Snapshot {
                    self.steps.push(Step::Progress { at, revision: message.revision });
                }
                self.phase = Phase::Ended;
            }
            (_, phase) => return Err(format!("while the stream is {phase:?}")),
        }
        Ok(())
    }

    fn changes(&mut self, at: Time, message: &'a v1::WatchResponse) -> Result<(), String> {
        for changes in &message.changes {
            let (revision, mut events) = self.partial.take().unwrap_or((changes.revision, Vec::new()));
            if revision != changes.revision {
                return Err(format!("revision {revision} is not finished when {} begins", changes.revision));
            }
            events.extend(&changes.events);
            if changes.more {
                self.partial = Some((revision, events));
            } else {
                self.steps.push(Step::Group { at, revision, events });
            }
        }
        match &self.partial {
            Some((revision, _)) if message.revision >= *revision => {
                Err(format!("it offers to resume at {}, within revision {revision}", message.revision))
            }
            Some(_) => Ok(()),
            None => {
                self.steps.push(Step::Progress { at, revision: message.revision });
                Ok(())
            }
        }
    }
}
