//! Selects the instances that a DNS name refers to.

use std::collections::HashSet;
use std::net::IpAddr;
use std::time::Duration;

use rand::seq::IndexedRandom as _;
use registry_dns::{Endpoint, Selector};
use registry_state::{CheckStatus, InstanceRecord, InstanceState, ServiceKey};
use smol_str::SmolStr;

use crate::service::{Catalog, Footprint, List, Service, SharedEncoding, Topic};

/// Selecting from at most this many instances is faster than finding a shared selection.
const UNSHARED_INSTANCES: usize = 64;

/// A UDP worker serves no other query while it waits.
const PATIENCE: Duration = Duration::from_millis(50);

/// The usable instances of one name.
pub(super) enum Endpoints {
    Direct(List),
    Shared(SharedEncoding<Selected>),
}

/// The host, port and weight of each distinct record, in one group per record type.
pub(super) struct Selected([Vec<(SmolStr, u16, u16)>; 3]);

impl Selected {
    fn new(list: &List, selector: &Selector, has_ports: bool) -> Self {
        let (mut groups, mut seen) = (<[Vec<_>; 3]>::default(), HashSet::new());
        for Endpoint { host, port, weight } in
            list.instances().filter_map(|instance| endpoint(instance, selector))
        {
            let address = host.parse::<IpAddr>().map(|address| address.to_canonical()).map_err(|_| host);
            let (group, identity) = match address {
                _ if has_ports => (0, (Err(host), port)),
                Ok(IpAddr::V4(_)) => (0, (address, 0)),
                Ok(IpAddr::V6(_)) => (1, (address, 0)),
                Err(_) => (2, (address, 0)),
            };
            if seen.insert(identity) {
                groups[group].push((host.into(), port, weight));
            }
        }
        Self(groups)
    }
}

impl Footprint for Selected {
    fn footprint(&self) -> usize {
        self.0.iter().flatten().map(|entry| size_of_val(entry) + entry.0.len()).sum()
    }
}

impl Endpoints {
    pub(super) async fn find(
        service: &Service,
        catalog: &Catalog,
        selector: &Selector,
        has_ports: bool,
    ) -> Self {
        let list = catalog.list(Topic::Service(ServiceKey::new(&selector.namespace, &selector.service)));
        if list.size() <= UNSHARED_INSTANCES {
            return Self::Direct(list);
        }
        let owned = selector.clone();
        let select = move |list: &List| Selected::new(list, &owned, has_ports);
        let shared =
            service.encode_list(&list, (&selector.tag, &selector.port, has_ports), PATIENCE, select).await;
        shared.map_or(Self::Direct(list), Self::Shared)
    }

    /// All endpoints, or a random sample with up to `count` of each record type.
    pub(super) fn sample(&self, selector: &Selector, count: usize) -> Vec<Endpoint<'_>> {
        match self {
            Self::Direct(list) => {
                list.instances().filter_map(|instance| endpoint(instance, selector)).collect()
            }
            Self::Shared(shared) => {
                let kinds = shared.value().0.iter().flat_map(|kind| kind.sample(&mut rand::rng(), count));
                kinds.map(|(host, port, weight)| Endpoint { host, port: *port, weight: *weight }).collect()
            }
        }
    }
}

fn endpoint<'a>(instance: &'a InstanceRecord, selector: &Selector) -> Option<Endpoint<'a>> {
    let has_tag = |wanted| instance.ordered_tags().any(|tag| tag.eq_ignore_ascii_case(wanted));
    if instance.state() != InstanceState::Up
        || instance.weight() == 0
        || !selector.tag.as_deref().is_none_or(has_tag)
    {
        return None;
    }
    let content = &instance.content;
    let port = match &selector.port {
        Some(wanted) => content.ports.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1,
        None => content.port,
    };
    let is_overridden = instance.operator_override.as_ref().is_some_and(|set| set.weight.is_some());
    let weight = match instance.agent() {
        Some(agent) if !is_overridden && instance.check_status() == CheckStatus::Warning => {
            agent.warning_weight.try_into().unwrap_or(u16::MAX)
        }
        _ => instance.weight(),
    };
    Some(Endpoint { host: &content.host, port, weight })
}
