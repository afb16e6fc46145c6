//! Builds the [`Content`] of an instance from a command or a snapshot.

use smol_str::SmolStr;

use crate::command::{NamedPort, Pair};
use crate::instance::Content;

/// The fields of a [`Content`] as they were decoded. All numbers must fit in 16 bits.
pub(crate) struct ContentFields<'a> {
    pub(crate) host: &'a str,
    pub(crate) port: u32,
    pub(crate) weight: u32,
    pub(crate) zone: &'a str,
    pub(crate) metadata: &'a [Pair],
    pub(crate) tags: &'a [String],
    pub(crate) ports: &'a [NamedPort],
}

impl ContentFields<'_> {
    /// Replicas of a service tend to repeat their metadata and tags, so a string that `similar` has in the
    /// same position is shared with it.
    pub(crate) fn build(&self, similar: Option<&Content>) -> Content {
        let number = |value: u32| u16::try_from(value).unwrap_or(u16::MAX);
        let metadata = self.metadata.iter().enumerate().map(|(at, pair)| {
            let other = similar.and_then(|content| content.metadata.get(at));
            (share(&pair.key, other.map(|pair| &pair.0)), share(&pair.value, other.map(|pair| &pair.1)))
        });
        let other_tag = |at: usize| similar.and_then(|content| content.tags.get(at));
        Content {
            host: share(self.host, similar.map(|content| &content.host)),
            port: number(self.port),
            weight: number(self.weight),
            zone: share(self.zone, similar.map(|content| &content.zone)),
            metadata: metadata.collect(),
            tags: self.tags.iter().enumerate().map(|(at, tag)| share(tag, other_tag(at))).collect(),
            ports: self.ports.iter().map(|named| (SmolStr::new(&named.name), number(named.port))).collect(),
        }
    }
}

fn share(text: &str, other: Option<&SmolStr>) -> SmolStr {
    let same = other.filter(|other| other.is_heap_allocated() && *other == text);
    same.map_or_else(|| SmolStr::new(text), SmolStr::clone)
}
