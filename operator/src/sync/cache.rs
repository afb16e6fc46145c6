//! An indexed cache of Kubernetes objects.
//!
//! Unlike a reflector store, it keeps a compact form of each object and returns the old values too, including
//! those that disappeared during a relist. Cleanup depends on them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kube::Resource;
use kube::runtime::watcher::Event;

use super::Name;
use crate::stores::Scope;

pub(super) trait Cached: PartialEq + Sized {
    type Object: Resource;
    type Key: Ord;

    /// Returns `None` for an object that is irrelevant to sync.
    fn compact(object: Self::Object) -> Option<Self>;
    fn key(&self) -> Self::Key;
}

pub(super) struct Cache<T: Cached> {
    objects: BTreeMap<Name, Arc<T>>,
    index: BTreeMap<T::Key, BTreeSet<Name>>,
    /// The objects of lists in progress, which stay invisible until their list completes.
    pending: BTreeMap<Name, T>,
    listed: Vec<Scope>,
}

impl<T: Cached> Default for Cache<T> {
    fn default() -> Self {
        Self {
            objects: BTreeMap::new(),
            index: BTreeMap::new(),
            pending: BTreeMap::new(),
            listed: Vec::new(),
        }
    }
}

impl<T: Cached> Cache<T> {
    /// Until this is true, a missing object is unknown rather than deleted.
    pub(super) fn is_listed(&self, namespace: &str) -> bool {
        self.listed.iter().any(|scope| scope.contains(namespace))
    }

    pub(super) fn get(&self, name: &Name) -> Option<Arc<T>> {
        self.objects.get(name).cloned()
    }

    pub(super) fn find(&self, key: &T::Key) -> Vec<Arc<T>> {
        self.index.get(key).into_iter().flatten().filter_map(|name| self.get(name)).collect()
    }

    pub(super) fn all(&self) -> Vec<Arc<T>> {
        self.objects.values().cloned().collect()
    }

    /// Applies an event from the watch of `scope`. Returns the old and new values of the changed objects.
    pub(super) fn apply(&mut self, scope: &Scope, event: Event<T::Object>) -> Vec<Arc<T>> {
        let in_scope = |name: &Name| scope.contains(&name.namespace);
        let mut updates = BTreeMap::new();
        match event {
            Event::Apply(object) => updates.extend([(Name::of(&object), T::compact(object))]),
            Event::Delete(object) => updates.extend([(Name::of(&object), None)]),
            Event::Init => self.pending.retain(|name, _| !in_scope(name)),
            Event::InitApply(object) => self.pending.extend(Some(Name::of(&object)).zip(T::compact(object))),
            Event::InitDone => {
                updates.extend(self.objects.keys().filter(|it| in_scope(it)).map(|it| (it.clone(), None)));
                let listed = self.pending.extract_if(.., |name, _| in_scope(name));
                updates.extend(listed.map(|(name, value)| (name, Some(value))));
                if !self.listed.contains(scope) {
                    self.listed.push(scope.clone());
                }
            }
        }
        updates.into_iter().flat_map(|(name, value)| self.set(name, value.map(Arc::new))).flatten().collect()
    }

    fn set(&mut self, name: Name, new: Option<Arc<T>>) -> [Option<Arc<T>>; 2] {
        if self.objects.get(&name) == new.as_ref() {
            return [None, None];
        }
        let old = self.objects.remove(&name);
        if let Some(key) = old.as_ref().map(|old| old.key())
            && let Some(names) = self.index.get_mut(&key)
        {
            names.remove(&name);
            if names.is_empty() {
                self.index.remove(&key);
            }
        }
        if let Some(new) = &new {
            self.index.entry(new.key()).or_default().insert(name.clone());
            self.objects.insert(name, new.clone());
        }
        [old, new]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::fixtures::slice;
    use crate::sync::slice::Slice;

    #[test]
    fn only_a_complete_list_of_its_scope_removes_an_object() {
        let listed = |name| Event::InitApply(serde_json::from_value(slice(name, &[])).unwrap());
        let names = |slices: Vec<Arc<Slice>>| slices.iter().map(|it| it.name.clone()).collect::<String>();
        let apply = |cache: &mut Cache<Slice>, namespace: &str, events: Vec<_>| {
            let scope = Scope::Namespace(namespace.into());
            names(events.into_iter().flat_map(|event| cache.apply(&scope, event)).collect())
        };
        let (mut cache, web) = (Cache::default(), Name::new("shop", "web"));
        assert_eq!(apply(&mut cache, "shop", vec![Event::Init, listed("a"), listed("b")]), "");
        assert!(!cache.is_listed("shop"));
        assert_eq!(apply(&mut cache, "shop", vec![Event::InitDone]), "ab");

        assert_eq!(apply(&mut cache, "shop", vec![Event::Init, listed("a"), Event::Init, listed("b")]), "");
        assert_eq!(apply(&mut cache, "other", vec![Event::Init, Event::InitDone]), "");
        assert_eq!(names(cache.find(&web)), "ab");

        assert_eq!(apply(&mut cache, "shop", vec![Event::InitDone]), "a");
        assert_eq!(names(cache.find(&web)), "b");
    }
}
