//! Matches services to the watches whose scope covers them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::convert::Scope;

/// Whether `scope` covers the service.
pub fn covers(scope: &Scope, namespace: &str, service: &str) -> bool {
    match scope {
        Scope::All => true,
        Scope::Namespace(watched) => watched == namespace,
        Scope::Service { namespace: watched, service_name } => {
            watched == namespace && service_name == service
        }
    }
}

/// Watches by ID, which is also their notification order.
pub type Watches<W> = BTreeMap<u64, Arc<W>>;

/// Finds the watches that cover a service without scanning the others.
#[derive(Debug)]
pub struct Index<W> {
    next: u64,
    len: usize,
    all: Watches<W>,
    namespaces: BTreeMap<String, Watches<W>>,
    /// Nested by namespace and service name, so that a lookup does not have to build a key.
    services: BTreeMap<String, BTreeMap<String, Watches<W>>>,
}

impl<W> Default for Index<W> {
    fn default() -> Self {
        Self { next: 0, len: 0, all: BTreeMap::new(), namespaces: BTreeMap::new(), services: BTreeMap::new() }
    }
}

impl<W> Index<W> {
    /// Number of watches.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether no watch is limited to a namespace or service.
    pub fn only_all(&self) -> bool {
        self.namespaces.is_empty() && self.services.is_empty()
    }

    /// Adds a watch and returns its ID.
    pub fn insert(&mut self, scope: &Scope, watch: Arc<W>) -> u64 {
        let id = self.next;
        self.next += 1;
        self.len += 1;
        let watches = match scope {
            Scope::All => &mut self.all,
            Scope::Namespace(namespace) => self.namespaces.entry(namespace.clone()).or_default(),
            Scope::Service { namespace, service_name } => {
                let services = self.services.entry(namespace.clone()).or_default();
                services.entry(service_name.clone()).or_default()
            }
        };
        watches.insert(id, watch);
        id
    }

    /// Removes a watch.
    pub fn remove(&mut self, scope: &Scope, id: u64) {
        let removed = match scope {
            Scope::All => self.all.remove(&id),
            Scope::Namespace(namespace) => {
                let Some(watches) = self.namespaces.get_mut(namespace) else { return };
                let removed = watches.remove(&id);
                if watches.is_empty() {
                    self.namespaces.remove(namespace);
                }
                removed
            }
            Scope::Service { namespace, service_name } => {
                let Some(services) = self.services.get_mut(namespace) else { return };
                let Some(watches) = services.get_mut(service_name) else { return };
                let removed = watches.remove(&id);
                if watches.is_empty() {
                    services.remove(service_name);
                }
                if services.is_empty() {
                    self.services.remove(namespace);
                }
                removed
            }
        };
        self.len -= usize::from(removed.is_some());
    }

    /// The watches with [`Scope::All`].
    pub fn all(&self) -> &Watches<W> {
        &self.all
    }

    /// The watches whose scope is exactly this namespace.
    pub fn namespace(&self, namespace: &str) -> Option<&Watches<W>> {
        self.namespaces.get(namespace)
    }

    /// The watches whose scope is exactly this service.
    pub fn service(&self, namespace: &str, service: &str) -> Option<&Watches<W>> {
        self.services.get(namespace)?.get(service)
    }

    /// The watches of any scope that cover a service.
    pub fn covering(&self, namespace: &str, service: &str) -> impl Iterator<Item = (u64, &Arc<W>)> {
        [Some(&self.all), self.namespace(namespace), self.service(namespace, service)]
            .into_iter()
            .flatten()
            .flatten()
            .map(|(id, watch)| (*id, watch))
    }

    /// Every watch.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<W>> {
        let services = self.services.values().flat_map(BTreeMap::values);
        std::iter::once(&self.all).chain(self.namespaces.values()).chain(services).flat_map(BTreeMap::values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(namespace: &str, service: &str) -> Scope {
        Scope::Service { namespace: namespace.into(), service_name: service.into() }
    }

    #[test]
    fn index_finds_service_namespace_and_global_watches() {
        let scopes = [
            Scope::All,
            Scope::Namespace("a".into()),
            Scope::Namespace("b".into()),
            service("a", "x"),
            service("a", "y"),
            service("b", "x"),
        ];
        let mut index = Index::default();
        let ids: Vec<u64> = scopes.iter().map(|scope| index.insert(scope, Arc::new(scope.clone()))).collect();
        for (namespace, name) in [("a", "x"), ("a", "z"), ("b", "x"), ("c", "x")] {
            let mut found: Vec<u64> = index.covering(namespace, name).map(|(id, _)| id).collect();
            found.sort_unstable();
            let expected: Vec<u64> =
                (0..6).filter(|i| covers(&scopes[usize::try_from(*i).unwrap()], namespace, name)).collect();
            assert_eq!(found, expected, "{namespace}/{name}");
        }
        assert_eq!((index.len(), index.iter().count()), (6, 6));
        for (scope, id) in scopes.iter().zip(ids) {
            index.remove(scope, id);
            index.remove(scope, id);
        }
        assert!(index.is_empty() && index.only_all());
    }
}
