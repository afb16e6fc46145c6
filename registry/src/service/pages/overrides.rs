//! Pages of overrides.

use registry_proto::v1;
use registry_state::{InstanceKey, OverrideView, State};

use crate::model::convert::{self, OverridesQuery, Scope};
use crate::model::page::PageToken;

/// One page of overrides.
pub(crate) fn list_overrides(
    query: &OverridesQuery,
    state: &State,
    header: v1::ResponseHeader,
) -> v1::ListInstanceOverridesResponse {
    let first = match &query.scope {
        Scope::All => None,
        Scope::Namespace(namespace) => Some(InstanceKey::new(namespace, "", "")),
        Scope::Service { namespace, service_name } => Some(InstanceKey::new(namespace, service_name, "")),
    };
    let after = query.after.as_ref().and_then(|token| key_of(&token.last));
    // Starting before the scope would let an edited token reveal whether other namespaces have overrides.
    let mut rest = state
        .overrides_from(first.as_ref().max(after.as_ref()))
        .skip_while(|entry| after.as_ref() == Some(entry.key))
        .take_while(|entry| covers(&query.scope, entry));
    let overrides: Vec<_> = rest.by_ref().take(query.page_size).map(|entry| override_entry(&entry)).collect();
    let more = rest.next().is_some();
    let next_page_token = match overrides.last() {
        Some(last) if more => PageToken {
            question: query.question,
            epoch: header.epoch,
            revision: header.revision,
            last: vec![last.namespace.clone(), last.service_name.clone(), last.instance_id.clone()],
        }
        .to_string(),
        _ => String::new(),
    };
    v1::ListInstanceOverridesResponse { header: Some(header), overrides, next_page_token }
}

fn key_of(parts: &[String]) -> Option<InstanceKey> {
    let [namespace, service, instance_id] = parts else { return None };
    Some(InstanceKey::new(namespace, service, instance_id))
}

fn covers(scope: &Scope, entry: &OverrideView<'_>) -> bool {
    let service = &entry.key.service;
    match scope {
        Scope::All => true,
        Scope::Namespace(namespace) => service.namespace == *namespace,
        Scope::Service { namespace, service_name } => {
            service.namespace == *namespace && service.name == *service_name
        }
    }
}

fn override_entry(entry: &OverrideView<'_>) -> v1::OverrideEntry {
    v1::OverrideEntry {
        namespace: entry.key.service.namespace.to_string(),
        service_name: entry.key.service.name.to_string(),
        instance_id: entry.key.instance_id.to_string(),
        operator_override: Some(convert::operator_override(entry.operator_override)),
        registered: entry.registered,
    }
}
