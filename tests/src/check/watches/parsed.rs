//! A watch stream, split into segments at the positions that it reported.

use std::collections::BTreeMap;

use registry_proto::v1::{Instance, InstanceEvent};

use crate::check::history::Watch;
use crate::check::key::Key;
use crate::check::stream::{self, Step};
use crate::check::violation::Violation;

/// A parsed stream.
pub struct ParsedWatch<'a> {
    pub watch: &'a Watch,
    /// Describes the out-of-order message that stopped the parsing, if any.
    pub broken: Option<String>,
    /// Complete snapshots, with their revisions.
    pub views: Vec<(u64, BTreeMap<Key, &'a Instance>)>,
    /// The segments of changes, in order.
    pub segments: Vec<Segment<'a>>,
    pub refusals: Vec<Refusal>,
    /// Snapshots older than the position that they replace, as (snapshot revision, position).
    pub regressions: Vec<(u64, u64)>,
    /// The last revision that the watcher reached, or 0 if it was waiting for a snapshot.
    pub known: u64,
}

/// The changes between two positions.
pub struct Segment<'a> {
    /// The position at the start of the segment.
    pub after: u64,
    /// The delivered revisions, each with its changes.
    pub groups: Vec<(u64, Vec<&'a InstanceEvent>)>,
    /// The position at the end of the segment, or `None` if the stream ended before reporting one.
    pub upto: Option<u64>,
}

/// A position from which the node refused to resume.
pub struct Refusal {
    pub position: u64,
    /// The oldest usable position, or 0 if the epoch has changed.
    pub oldest: u64,
}

impl<'a> ParsedWatch<'a> {
    pub fn of(watch: &'a Watch) -> Self {
        let stream = stream::read(watch);
        let (mut views, mut segments, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
        let (mut regressions, mut replaced) = (Vec::new(), 0);
        let mut open = watch.request.resume.as_ref().map(|position| Segment::after(position.revision));
        for step in stream.steps {
            match step {
                Step::Snapshot { revision, instances, .. } => {
                    views.push((revision, instances));
                    regressions.extend((revision < replaced).then_some((revision, replaced)));
                    open = Some(Segment::after(revision));
                }
                Step::Group { revision, events, .. } => {
                    // A `changes_only` watch has neither a snapshot nor a position, so it starts at its first
                    // change.
                    let segment = open.get_or_insert_with(|| Segment::after(revision.saturating_sub(1)));
                    segment.groups.push((revision, events));
                }
                Step::Progress { revision, .. } => {
                    let finished = open.replace(Segment::after(revision));
                    segments.extend(finished.map(|finished| Segment { upto: Some(revision), ..finished }));
                }
                Step::Restart { oldest } => {
                    let position = open.as_ref().map_or(0, |segment| segment.after);
                    refusals.push(Refusal { position, oldest });
                    replaced = open.as_ref().map_or(0, Segment::last);
                    segments.extend(open.take());
                }
            }
        }
        let known = open.as_ref().map_or(0, Segment::last);
        segments.extend(open);
        Self { watch, broken: stream.broken, views, segments, refusals, regressions, known }
    }

    pub fn violation(&self, invariant: &'static str, detail: String) -> Violation {
        let Watch { watcher, node, opened, .. } = self.watch;
        Violation::new(invariant, format!("{watcher} at {node}, opened at {opened:?}: {detail}"))
    }
}

impl Segment<'_> {
    fn after(revision: u64) -> Self {
        Self { after: revision, groups: Vec::new(), upto: None }
    }

    fn last(&self) -> u64 {
        self.groups.iter().map(|(revision, _)| *revision).fold(self.after, u64::max)
    }
}
