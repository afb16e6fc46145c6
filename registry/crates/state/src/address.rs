//! Equivalent spellings of an instance's address ([`Feature::EquivalentHosts`]).
//!
//! The default instance ID is `HOST:PORT`. An instance keeps the spelling that it was first stored under,
//! and other spellings resolve to that ID, like names in a case-preserving file system. An exact match
//! always wins, so every stored ID stays valid. An ID that is not the instance's own address is opaque.

use std::borrow::Cow;
use std::net::Ipv6Addr;
use std::sync::Arc;

use smol_str::SmolStr;

use crate::command::*;
use crate::feature::Feature;
use crate::ids::{InstanceKey, ServiceKey};
use crate::instance::InstanceRecord;
use crate::state::State;

/// The canonical spelling of a host: lowercase for a DNS name, RFC 5952 for an IPv6 address, and dotted
/// decimal for an IPv4-mapped one. `host` has no brackets and no trailing dot.
pub fn canonical_host(host: &str) -> Cow<'_, str> {
    match host.parse::<Ipv6Addr>() {
        Ok(address) => address.to_canonical().to_string().into(),
        Err(_) if host.bytes().any(|byte| byte.is_ascii_uppercase()) => host.to_ascii_lowercase().into(),
        Err(_) => host.into(),
    }
}

/// The canonical spelling of an ID of the form `HOST:PORT` or `[HOST]:PORT`. Other IDs are unchanged.
pub fn canonical_instance_id(id: &str) -> Cow<'_, str> {
    let canonical = || {
        let (host, port) = id.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        let (canonical, port) = (canonical_host(host), port.parse().ok()?);
        (canonical != host && instance_id_of(host, port) == id).then(|| instance_id_of(&canonical, port))
    };
    canonical().map_or(Cow::Borrowed(id), Cow::Owned)
}

fn is_address(id: &str, host: &str, port: u32) -> bool {
    canonical_instance_id(id) == instance_id_of(&canonical_host(host), port)
}

impl Registration {
    /// Whether the instance ID is a spelling of the registration's own address.
    pub(crate) fn has_address_id(&self) -> bool {
        self.agent.is_none() && is_address(&self.instance_id, &self.host, self.port)
    }
}

/// An entry of [`State::spellings`]: the canonical key and the stored ID.
pub(crate) type Spelling = (InstanceKey, SmolStr);

/// The index entry for a stored ID, or `None` if the ID is canonical.
pub(crate) fn spelling(service: &Arc<ServiceKey>, id: &SmolStr) -> Option<Spelling> {
    let canonical = canonical_instance_id(id);
    (canonical != id.as_str()).then(|| {
        (InstanceKey { service: service.clone(), instance_id: SmolStr::new(&canonical) }, id.clone())
    })
}

impl State {
    /// Like [`instance`](Self::instance), but also accepts an equivalent spelling of the instance's address
    /// if the feature level allows it.
    pub fn find_instance(&self, namespace: &str, service: &str, id: &str) -> Option<&Arc<InstanceRecord>> {
        self.instance(namespace, service, self.stored_id(namespace, service, id).as_deref().unwrap_or(id))
    }

    /// Updates the index after an instance or override was stored or removed under `id`.
    pub(crate) fn index_spelling(&mut self, service: &Arc<ServiceKey>, id: &SmolStr) {
        let Some(entry) = spelling(service, id) else { return };
        let key = InstanceKey { service: service.clone(), instance_id: id.clone() };
        if self.registered(&key).is_some() || self.overrides.contains_key(&key) {
            self.spellings.insert(entry);
        } else {
            self.spellings.remove(&entry);
        }
    }

    /// The different spelling under which `id` is stored, if any. Instances take precedence over overrides
    /// that have no instance.
    fn stored_id(&self, namespace: &str, service: &str, id: &str) -> Option<String> {
        if !Feature::EquivalentHosts.is_enabled_at(self.feature_level) {
            return None;
        }
        let canonical = canonical_instance_id(id);
        let instance = |id: &str| self.instance(namespace, service, id);
        if (canonical == id && self.spellings.is_empty()) || instance(id).is_some() {
            return None;
        }
        let key = InstanceKey::new(namespace, service, &canonical);
        let candidates = || {
            let indexed = self.spellings.range((key.clone(), SmolStr::default())..);
            let indexed = indexed.take_while(|entry| entry.0 == key).map(|entry| entry.1.as_str());
            [id, &*canonical].into_iter().chain(indexed)
        };
        let has_instance = |id: &&str| {
            instance(id).is_some_and(|found| is_address(id, &found.content.host, found.content.port.into()))
        };
        let has_only_override =
            |id: &&str| self.override_of(namespace, service, id).is_some_and(|found| !found.registered);
        let stored = candidates().find(has_instance).or_else(|| candidates().find(has_only_override))?;
        (stored != id).then(|| stored.to_owned())
    }

    /// Replaces each instance ID in the command by its stored spelling.
    pub(crate) fn with_stored_ids<'a>(&self, command: &'a Command) -> Cow<'a, Command> {
        let mut resolved = Cow::Borrowed(command);
        let mut replace = |position: usize, stored: Option<String>| {
            if let Some(stored) = stored
                && let Some(id) = instance_id_mut(&mut resolved.to_mut().operation, position)
            {
                *id = stored;
            }
        };
        let of_registration = |r: &Registration| {
            self.stored_id(&r.namespace, &r.service_name, &r.instance_id).filter(|_| r.has_address_id())
        };
        match &command.operation {
            Operation::Register(Register { registration: Some(r), .. }) => replace(0, of_registration(r)),
            Operation::BatchRegister(batch) => {
                for (position, r) in batch.registrations.iter().enumerate() {
                    replace(position, of_registration(r));
                }
            }
            // Level 1 may have stored an override and an instance under different spellings.
            Operation::ClearOverride(ClearOverride { target: Some(t) })
                if self.override_of(&t.namespace, &t.service_name, &t.instance_id).is_some() => {}
            Operation::Deregister(Deregister { target: Some(t), .. })
            | Operation::SetState(SetState { target: Some(t), .. })
            | Operation::Drain(Drain { target: Some(t), .. })
            | Operation::OperatorDrain(OperatorDrain { target: Some(t), .. })
            | Operation::SetOverride(SetOverride { target: Some(t), .. })
            | Operation::ClearOverride(ClearOverride { target: Some(t) }) => {
                replace(0, self.stored_id(&t.namespace, &t.service_name, &t.instance_id));
            }
            _ => {}
        }
        resolved
    }
}

fn instance_id_mut(operation: &mut Operation, position: usize) -> Option<&mut String> {
    Some(match operation {
        Operation::Register(register) => &mut register.registration.as_mut()?.instance_id,
        Operation::BatchRegister(batch) => &mut batch.registrations.get_mut(position)?.instance_id,
        Operation::Deregister(Deregister { target, .. })
        | Operation::SetState(SetState { target, .. })
        | Operation::Drain(Drain { target, .. })
        | Operation::OperatorDrain(OperatorDrain { target, .. })
        | Operation::SetOverride(SetOverride { target, .. })
        | Operation::ClearOverride(ClearOverride { target }) => &mut target.as_mut()?.instance_id,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas must agree on these results, whichever standard library they were built with.
    #[test]
    fn canonical_ids_are_stable() {
        for (id, canonical) in [
            ("Cart.Example.COM:80", "cart.example.com:80"),
            ("[2001:0DB8:0:0:0:0:0:1]:80", "[2001:db8::1]:80"),
            ("[1:0:0:2:0:0:3:4]:80", "[1::2:0:0:3:4]:80"),
            ("[::FFFF:a00:1]:80", "10.0.0.1:80"),
        ] {
            assert_eq!(canonical_instance_id(id), canonical);
            assert_eq!(canonical_instance_id(canonical), canonical);
        }
        for opaque in ["Worker", "Worker:A", "Worker:080", "[Worker]:80", "A:B:80", ":", ""] {
            assert_eq!(canonical_instance_id(opaque), opaque);
        }
    }
}
