//! The instances of a service or a lease: a persistent B-tree, sorted by service and instance ID.
//!
//! Every instance is in two of these sets, so their overhead matters. Unlike `imbl::OrdMap`, nodes have no
//! spare capacity and store no keys: a search reads the key from a subtree's first record. Removal drops
//! empty nodes without rebalancing, which keeps the height logarithmic in the number of insertions.

use std::cmp::Ordering;
use std::slice;
use std::sync::Arc;

use crate::ids::ServiceKey;
use crate::instance::InstanceRecord;

/// Maximum entries per node. A change copies one node per level.
const NODE_ENTRIES: usize = if cfg!(test) { 4 } else { 16 };

type Record = Arc<InstanceRecord>;

/// A service and an instance ID.
pub(crate) type Key<'a> = (&'a ServiceKey, &'a str);

impl InstanceRecord {
    pub(crate) fn key(&self) -> Key<'_> {
        (&self.service, &self.instance_id)
    }

    pub(crate) fn compare(&self, (service, id): Key<'_>) -> Ordering {
        if std::ptr::eq(&*self.service, service) {
            self.instance_id.as_str().cmp(id)
        } else {
            self.key().cmp(&(service, id))
        }
    }
}

/// A tree or subtree. Cloned in constant time.
#[derive(Clone, Debug, Default)]
pub(crate) enum RecordSet {
    #[default]
    Empty,
    /// Most leases have one instance, which needs no allocation.
    One(Record),
    Leaf(Arc<[Record]>),
    /// No child is empty.
    Branch(Arc<[RecordSet]>),
}

impl RecordSet {
    /// Builds a set from records with strictly ascending keys.
    pub(crate) fn from_sorted(mut records: impl ExactSizeIterator<Item = Record>) -> Self {
        if records.len() <= NODE_ENTRIES {
            return Self::leaf(records);
        }
        let leaves = 0..records.len().div_ceil(NODE_ENTRIES);
        let mut level: Vec<_> = leaves.map(|_| Self::leaf(records.by_ref().take(NODE_ENTRIES))).collect();
        while level.len() > NODE_ENTRIES {
            level = level.chunks(NODE_ENTRIES).map(|children| Self::Branch(children.into())).collect();
        }
        Self::Branch(level.into())
    }

    fn leaf(mut records: impl ExactSizeIterator<Item = Record>) -> Self {
        if records.len() > 1 {
            Self::Leaf(records.collect())
        } else {
            records.next().map_or(Self::Empty, Self::One)
        }
    }

    /// The records stored directly in this node.
    fn records(&self) -> &[Record] {
        match self {
            Self::One(record) => slice::from_ref(record),
            Self::Leaf(records) => records,
            Self::Empty | Self::Branch(_) => &[],
        }
    }

    pub(crate) fn first(&self) -> Option<&Record> {
        match self {
            Self::Branch(children) => children.first()?.first(),
            leaf => leaf.records().first(),
        }
    }

    fn search(&self, key: Key<'_>) -> Result<usize, usize> {
        self.records().binary_search_by(|record| record.compare(key))
    }

    pub(crate) fn get(&self, key: Key<'_>) -> Option<&Record> {
        match self {
            Self::Branch(children) => children[child_for(children, key)].get(key),
            leaf => leaf.records().get(leaf.search(key).ok()?),
        }
    }

    /// Adds a record, or replaces the one with the same key.
    pub(crate) fn insert(&mut self, record: &Record) {
        self.update(record.key(), Some(record));
        if let Some(halves) = self.split() {
            *self = Self::Branch(halves.into());
        }
    }

    pub(crate) fn remove(&mut self, key: Key<'_>) {
        self.update(key, None);
        while let Self::Branch(children) = self
            && let [only] = &**children
        {
            *self = only.clone();
        }
    }

    /// Sets or removes the record at `key`. May leave this node empty or overfull.
    fn update(&mut self, key: Key<'_>, record: Option<&Record>) {
        let Self::Branch(children) = self else {
            let (start, end) = self.search(key).map_or_else(|at| (at, at), |at| (at, at + 1));
            *self = match (&self.records()[..start], record, &self.records()[end..]) {
                ([], None, []) => Self::Empty,
                ([], Some(only), []) | ([only], None, []) | ([], None, [only]) => Self::One(only.clone()),
                _ => Self::Leaf(splice(self.records(), start, end, record.cloned())),
            };
            return;
        };
        let at = child_for(children, key);
        let child = &mut Arc::make_mut(children)[at];
        child.update(key, record);
        if let Some(halves) = child.split() {
            *children = splice(children, at, at + 1, halves);
        } else if matches!(child, Self::Empty) {
            *children = splice(children, at, at + 1, None);
        }
        if children.is_empty() {
            *self = Self::Empty;
        }
    }

    /// The two halves of this node, if it is overfull.
    fn split(&self) -> Option<[Self; 2]> {
        fn halves<T: Clone>(entries: &[T]) -> Option<[Arc<[T]>; 2]> {
            let (left, right) = entries.split_at(entries.len() / 2);
            (entries.len() > NODE_ENTRIES).then(|| [left.into(), right.into()])
        }
        match self {
            Self::Branch(children) => Some(halves(children)?.map(Self::Branch)),
            leaf => Some(halves(leaf.records())?.map(Self::Leaf)),
        }
    }

    pub(crate) fn iter(&self) -> Iter<'_> {
        self.after(None)
    }

    /// The records with a key greater than `key`, or all records.
    pub(crate) fn after<'a>(&'a self, key: Option<Key<'_>>) -> Iter<'a> {
        let mut iter = Iter::default();
        iter.descend(self, key);
        iter
    }
}

/// The child that holds `key`, or would hold it.
fn child_for(children: &[RecordSet], key: Key<'_>) -> usize {
    children[1..].partition_point(|child| child.first().is_some_and(|first| first.compare(key).is_le()))
}

/// `entries`, with `start..end` replaced by `new`.
fn splice<T: Clone>(entries: &[T], start: usize, end: usize, new: impl IntoIterator<Item = T>) -> Arc<[T]> {
    entries[..start].iter().cloned().chain(new).chain(entries[end..].iter().cloned()).collect()
}

#[derive(Default)]
pub(crate) struct Iter<'a> {
    /// The unvisited children of each ancestor of the current leaf.
    ancestors: Vec<slice::Iter<'a, RecordSet>>,
    leaf: slice::Iter<'a, Record>,
}

impl<'a> Iter<'a> {
    fn descend(&mut self, mut node: &'a RecordSet, after: Option<Key<'_>>) {
        while let RecordSet::Branch(children) = node {
            let at = after.map_or(0, |key| child_for(children, key));
            self.ancestors.push(children[at + 1..].iter());
            node = &children[at];
        }
        let start = after.map_or(0, |key| node.search(key).map_or_else(|at| at, |at| at + 1));
        self.leaf = node.records()[start..].iter();
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        while self.leaf.len() == 0 {
            match self.ancestors.last_mut()?.next() {
                Some(node) => self.descend(node, None),
                None => drop(self.ancestors.pop()),
            }
        }
        self.leaf.next()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::{Content, InstanceState};

    /// Records sort by `number`.
    fn record(number: u8) -> Record {
        let (host, zone, metadata, tags, ports) = Default::default();
        Arc::new(InstanceRecord {
            service: Arc::new(ServiceKey::new("default", &(number / 50).to_string())),
            instance_id: format!("{:02}", number % 50).into(),
            content: Arc::new(Content { host, port: 1, weight: 1, zone, metadata, tags, ports }),
            reported_state: InstanceState::Up,
            ttl_ms: 0,
            revision: 1,
            incarnation: 1,
            lease_id: 1,
            registered_at_unix_s: 0,
            client: "".into(),
            operator_override: None,
            protection: None,
            extension: None,
        })
    }

    fn addresses<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<*const InstanceRecord> {
        records.into_iter().map(Arc::as_ptr).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn behaves_like_a_btree_map(
            initial in prop::collection::btree_set(0..150u8, 0..80),
            steps in prop::collection::vec((0..150u8, prop::bool::weighted(0.7)), 0..200),
            removals in Just((0..150u8).collect::<Vec<_>>()).prop_shuffle(),
        ) {
            let mut model: BTreeMap<_, _> = initial.into_iter().map(|n| (n, record(n))).collect();
            let mut set = RecordSet::from_sorted(model.values().cloned());
            let removals = removals.into_iter().map(|number| (number, false));
            for (number, insert) in steps.iter().copied().chain(removals).chain(steps.clone()) {
                let (new, frozen, before) = (record(number), set.clone(), addresses(model.values()));
                if insert {
                    set.insert(&new);
                    model.insert(number, new.clone());
                } else {
                    set.remove(new.key());
                    model.remove(&number);
                }
                prop_assert_eq!(addresses(frozen.iter()), before);
                prop_assert_eq!(addresses(set.get(new.key())), addresses(model.get(&number)));
                let later = model.range(number + 1..).map(|(_, record)| record);
                prop_assert_eq!(addresses(set.after(Some(new.key()))), addresses(later));
            }
        }
    }
}
