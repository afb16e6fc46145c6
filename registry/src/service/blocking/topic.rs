//! The parts of the state that a read can wait for.

use registry_state::{Event, Revision, ServiceKey, State};
use smol_str::{SmolStr, StrExt};

/// A caller that is more than this many events behind gets a response without a full search of the history.
const SEARCHED_EVENTS: usize = 4_096;

/// The subject of a read that can block.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Topic {
    /// The instances of the services whose names differ from this one only in case.
    Service(ServiceKey),
    /// The service names and tags of a namespace, but not the health of its instances.
    Names(SmolStr),
    /// All instances of a namespace.
    Namespace(SmolStr),
}

impl Topic {
    /// The namespace.
    pub fn namespace(&self) -> &str {
        match self {
            Self::Service(ServiceKey { namespace, .. })
            | Self::Names(namespace)
            | Self::Namespace(namespace) => namespace,
        }
    }

    /// Whether the topic may have changed after `revision`.
    pub fn has_changed(&self, state: &State, revision: Revision) -> bool {
        if let Self::Service(key) = self {
            let services = state.services_ignoring_case(&key.namespace, &key.name);
            // A service is forgotten only when its last change leaves the history.
            return services.map(|service| service.revision()).max().unwrap_or(state.history_floor())
                > revision;
        }
        let Ok(history) = state.history_since(revision) else { return true };
        let mut events = history.flat_map(|changes| &changes.events).enumerate();
        events
            .any(|(at, event)| at == SEARCHED_EVENTS || Self::affected_by(event).any(|topic| topic == *self))
    }

    /// The spelling that [`Topic::affected_by`] uses.
    pub(super) fn folded(&self) -> Self {
        match self {
            Self::Service(key) => Self::folded_service(key),
            other => other.clone(),
        }
    }

    pub(super) fn affected_by(event: &Event) -> impl Iterator<Item = Self> {
        let (new, key) = (&event.instance, &event.instance.service);
        // Dormant instances are not listed, unless an override says otherwise.
        let changes_names = event.previous.as_ref().is_none_or(|old| {
            old.is_dormant() || new.is_dormant() || old.ordered_tags().ne(new.ordered_tags())
        });
        let names = changes_names.then(|| Self::Names(key.namespace.clone()));
        [Self::folded_service(key), Self::Namespace(key.namespace.clone())].into_iter().chain(names)
    }

    fn folded_service(key: &ServiceKey) -> Self {
        Self::Service(ServiceKey {
            namespace: key.namespace.clone(),
            name: key.name.to_ascii_lowercase_smolstr(),
        })
    }
}
