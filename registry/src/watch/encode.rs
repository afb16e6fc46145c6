//! Encodes changes for all watches: each event once, and each revision once per scope (P/V5).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use prost::Message;
use prost::encoding::encoded_len_varint;
use registry_bug::bug;
use registry_proto::v1;
use registry_state::{Event, RevisionEvents};
use tokio::time::Instant;

use crate::model::convert;

/// Maximum bytes in one part of a revision, and in all parts of one message (P/V5). It leaves enough margin
/// for the header and framing to keep the message below 1 MiB.
pub const PART_BYTES: usize = (1 << 20) - (8 << 10);

/// `v1::RevisionChanges` with pre-encoded events. The wire format is the same.
#[derive(Clone, PartialEq, prost::Message)]
struct RawChanges {
    #[prost(uint64, tag = "1")]
    revision: u64,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    events: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    more: bool,
}

/// The encoded changes of one revision in one scope.
#[derive(Debug)]
pub struct Encoded {
    /// The revision.
    pub revision: u64,
    /// Number of events.
    pub events: usize,
    /// Encoded `v1::RevisionChanges` messages of at most [`PART_BYTES`] each. All but the last have `more`
    /// set.
    pub parts: Vec<Bytes>,
    /// Total size of the parts.
    pub bytes: usize,
    /// When this node published the revision; `None` if it was read from the history.
    pub published_at: Option<Instant>,
    /// The counter to subtract `bytes` from on drop.
    byte_counter: Option<Arc<AtomicUsize>>,
}

impl Encoded {
    /// Assembles encoded events into the parts of a revision.
    pub fn new(revision: u64, events: &[Bytes], published_at: Option<Instant>) -> Self {
        let mut parts = Vec::new();
        let mut part = RawChanges { revision, events: Vec::new(), more: false };
        let mut size = 0;
        for event in events {
            let cost = framed(event.len());
            if size + cost > PART_BYTES && !part.events.is_empty() {
                part.more = !bug("watch-splits-a-revision");
                parts.push(part.encode_to_vec().into());
                part = RawChanges { revision, events: Vec::new(), more: false };
                size = 0;
            }
            size += cost;
            part.events.push(event.clone());
        }
        parts.push(Bytes::from(part.encode_to_vec()));
        let bytes = parts.iter().map(Bytes::len).sum();
        Self { revision, events: events.len(), parts, bytes, published_at, byte_counter: None }
    }

    /// Adds this revision's size to `sum` until it is dropped. It counts once, however many watches share it.
    #[deprecated(note = "a feed accounts for its own bytes")]
    pub fn count_in(&mut self, sum: &Arc<AtomicUsize>) {
        sum.fetch_add(self.bytes, Ordering::Relaxed);
        self.byte_counter = Some(sum.clone());
    }
}

impl Drop for Encoded {
    fn drop(&mut self) {
        if let Some(sum) = &self.byte_counter {
            sum.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

/// The encoded size of a length-delimited field with a one-byte tag.
pub fn framed(len: usize) -> usize {
    1 + encoded_len_varint(u64::try_from(len).unwrap_or(u64::MAX)) + len
}

/// Encodes the events of one revision on demand, each at most once with and once without `previous`.
#[derive(Debug)]
pub struct Encoder<'a> {
    source: &'a RevisionEvents,
    published_at: Option<Instant>,
    /// The cached encodings of each event: without and with `previous`.
    events: Vec<[Option<Bytes>; 2]>,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder with an empty cache.
    pub fn new(source: &'a RevisionEvents, published_at: Option<Instant>) -> Self {
        Self { source, published_at, events: vec![[None, None]; source.events.len()] }
    }

    /// Encodes the revision with only the events at these positions.
    pub fn revision(&mut self, positions: impl IntoIterator<Item = usize>, with_previous: bool) -> Encoded {
        let events: Vec<Bytes> =
            positions.into_iter().filter_map(|position| self.event(position, with_previous)).collect();
        Encoded::new(self.source.revision, &events, self.published_at)
    }

    fn event(&mut self, position: usize, with_previous: bool) -> Option<Bytes> {
        let event = self.source.events.get(position)?;
        let forms = self.events.get_mut(position)?;
        // Most events have no previous value, so one encoding serves both forms.
        let with_previous = with_previous && event.previous.is_some();
        let form = forms.get_mut(usize::from(with_previous))?;
        Some(form.get_or_insert_with(|| encode_event(event, with_previous)).clone())
    }
}

fn encode_event(event: &Event, with_previous: bool) -> Bytes {
    let mut message: v1::InstanceEvent = convert::event(event);
    if !with_previous {
        message.previous = None;
    }
    message.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_matches_the_public_message() {
        let event = v1::InstanceEvent { kind: 1, cause: 1, ..Default::default() };
        let encoded = Encoded::new(7, &[event.encode_to_vec().into()], None);
        let public = v1::RevisionChanges { revision: 7, events: vec![event], more: false };
        assert_eq!(encoded.parts, [Bytes::from(public.encode_to_vec())]);
        assert_eq!((encoded.events, encoded.bytes), (1, public.encoded_len()));
    }

    #[test]
    fn large_revision_is_split_into_parts() {
        let events: Vec<Bytes> = (0..100).map(|i| Bytes::from(vec![i; 40 << 10])).collect();
        let encoded = Encoded::new(9, &events, None);
        assert_eq!(encoded.parts.len(), 4);
        let mut seen = Vec::new();
        for (i, part) in encoded.parts.iter().enumerate() {
            assert!(part.len() <= PART_BYTES + 16, "{}", part.len());
            let part = RawChanges::decode(part.clone()).unwrap();
            assert_eq!((part.revision, part.more), (9, i < 3));
            seen.extend(part.events);
        }
        assert_eq!(seen, events);
    }
}
