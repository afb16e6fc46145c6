//! All objects of a cluster, as pure functions of its spec and of little else: nothing here asks anybody.
//!
//! They are applied with force by one field manager, but never over an object that the cluster does not own.

pub mod access;
pub(crate) mod argo_cd;
pub mod budget;
pub mod config_map;
pub(crate) mod jobs;
pub(crate) mod listeners;
mod memory;
mod mesh;
pub mod names;
mod pod;
mod profile;
pub(crate) mod security;
pub mod services;
pub mod settings;
pub mod spec_hash;
pub mod stateful_set;
#[cfg(test)]
mod testing;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;

pub use names::Owner;
pub use profile::{Profile, TemplateVersion};
pub use settings::settings;
pub use stateful_set::Shape;

use crate::crd::RegistryClusterSpec;
use crate::security::Stage;

/// What the operator was started with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// DNS domain of the Kubernetes cluster, such as `cluster.local`.
    pub cluster_domain: String,
    /// Image for clusters that name none.
    pub node_image: String,
    /// Namespace of the operator: only it may reach the peer port from outside.
    pub operator_namespace: String,
    /// Whether an admission controller assigns user and group IDs, as on OpenShift.
    pub platform_assigns_ids: bool,
}

/// The objects that are applied whenever they differ. Not among them: the disruption budget, which follows the
/// voters ([`budget::budget`]), the Secret, which is made once ([`access::admin_token`]), and the Services of
/// optional listeners.
#[derive(Clone, Debug, PartialEq)]
pub struct Objects {
    /// Account of the pods.
    pub service_account: ServiceAccount,
    /// Configuration of the nodes.
    pub config_map: ConfigMap,
    /// A DNS name for each pod.
    pub peers: Service,
    /// For clients.
    pub clients: Service,
    /// Who may reach the pods; `None`: there must be none.
    pub network_policy: Option<NetworkPolicy>,
    /// The pods.
    pub stateful_set: StatefulSet,
}

/// All objects that follow from the spec.
pub fn objects(owner: &Owner, spec: &RegistryClusterSpec, defaults: &Defaults, shape: &Shape) -> Objects {
    let effective = shape.profile.apply(spec);
    let mut objects = Objects {
        service_account: access::service_account(owner),
        config_map: config_map::config_map(owner, &effective, &defaults.cluster_domain),
        peers: services::peers(owner),
        clients: services::clients_with(owner, &spec.service),
        network_policy: access::network_policy(owner, &effective, &defaults.operator_namespace),
        stateful_set: stateful_set::stateful_set(owner, spec, shape),
    };
    if shape.profile.stage != Stage::Disabled {
        services::pass_tls_through(&mut objects.peers);
        services::pass_tls_through(&mut objects.clients);
        objects.network_policy.iter_mut().for_each(access::allow_api_server);
    }
    objects
}

#[cfg(test)]
mod compatibility_test;
#[cfg(test)]
mod listeners_test;
#[cfg(test)]
mod platform_test;
#[cfg(test)]
mod tests;
