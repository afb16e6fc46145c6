//! A model of a watch client.

use std::collections::BTreeMap;

use prost::Message;
use registry_proto::v1;
use registry_state::State;

use super::super::*;
use crate::model::convert::Scope;

/// Builds a client's view from watch messages and asserts every rule that a client can observe.
#[derive(Default)]
pub(super) struct Reader {
    pub(super) view: BTreeMap<(String, String, String), u64>,
    pub(super) collected: Vec<v1::Instance>,
    /// Whether `collected` replaces the view at the next SYNCED.
    pub(super) replaces: bool,
    /// The events of an incomplete revision.
    pub(super) partial: Vec<v1::InstanceEvent>,
    pub(super) revision: u64,
    pub(super) synced: bool,
    pub(super) kinds: Vec<WatchKind>,
    pub(super) has_header: bool,
}

type Key = (String, String, String);

fn key(instance: &v1::Instance) -> Key {
    (instance.namespace.clone(), instance.service_name.clone(), instance.instance_id.clone())
}

impl Reader {
    pub(super) fn read(&mut self, message: WatchResponse) {
        // Decode as a client does: the raw message has the wire format of the public one.
        let message = v1::WatchResponse::decode(&message.encode_to_vec()[..]).unwrap();
        assert!(message.encoded_len() <= 1 << 20, "{} bytes", message.encoded_len());
        let kind = message.kind();
        self.kinds.push(kind);
        let needs_header = matches!(kind, WatchKind::Synced | WatchKind::Bookmark) || !self.has_header;
        assert!(!needs_header || message.header.is_some(), "{kind:?} without header");
        self.has_header = true;
        if message.revision > 0 {
            assert!(message.revision >= self.revision, "{} after {}", message.revision, self.revision);
        }
        match kind {
            WatchKind::Snapshot => {
                self.replaces = true;
                self.collected.extend(message.instances);
            }
            WatchKind::Compacted => (self.replaces, self.synced) = (true, false),
            WatchKind::EpochChanged => (self.replaces, self.synced, self.revision) = (true, false, 0),
            WatchKind::Synced => {
                if std::mem::take(&mut self.replaces) {
                    self.view = self.collected.drain(..).map(|i| (key(&i), i.revision)).collect();
                }
                self.synced = true;
                self.revision = message.revision;
            }
            WatchKind::Changes => self.apply(&message),
            WatchKind::Bookmark => self.revision = message.revision,
            WatchKind::Resync | WatchKind::Closing => assert!(message.retry_after.is_some()),
            WatchKind::Unspecified => panic!("unspecified message kind"),
        }
    }

    fn apply(&mut self, message: &v1::WatchResponse) {
        for changes in &message.changes {
            assert!(changes.revision > self.revision, "revision {} was repeated", changes.revision);
            self.partial.extend(changes.events.iter().cloned());
            if changes.more {
                continue;
            }
            for event in self.partial.drain(..) {
                let instance = event.instance.clone().unwrap();
                match event.kind() {
                    v1::EventKind::Added => {
                        assert_eq!(self.view.insert(key(&instance), instance.revision), None);
                    }
                    v1::EventKind::Updated => {
                        let before = self.view.insert(key(&instance), instance.revision);
                        assert_eq!(before, event.previous.map(|previous| previous.revision));
                    }
                    v1::EventKind::Removed => {
                        assert_eq!(self.view.remove(&key(&instance)), Some(instance.revision));
                    }
                    v1::EventKind::Unspecified => panic!("unspecified event kind"),
                }
            }
            self.revision = changes.revision;
        }
        if self.partial.is_empty() {
            assert_eq!(message.revision, self.revision, "the resume position is the last complete revision");
        }
    }

    /// Asserts that the view matches `state` within `scope`.
    pub(super) fn assert_matches(&self, state: &State, scope: &Scope) {
        let expected: BTreeMap<Key, u64> = state
            .services_from(None)
            .filter(|service| covers(scope, &service.key().namespace, &service.key().name))
            .flat_map(|service| service.instances())
            .map(|record| {
                let service = &record.service;
                let key =
                    (service.namespace.to_string(), service.name.to_string(), record.instance_id.to_string());
                (key, record.revision)
            })
            .collect();
        assert_eq!(self.view, expected, "at revision {}", self.revision);
    }
}
