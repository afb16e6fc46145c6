//! Restricts the connections of a link to the pods of its cluster.
//!
//! A client follows the addresses that members advertise, and a tenant controls the members and Services of its
//! own cluster. It could otherwise redirect the operator to a cluster whose NetworkPolicy excludes the tenant.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::{self, BoxFuture};
use k8s_openapi::api::core::v1::Pod;
use registry_client::transport::{ByteStream, Dial, TcpDial};

use crate::desired::Owner;
use crate::desired::names::{CLIENT_PORT, PEER_PORT};
use crate::stores::Seen;

#[derive(Debug)]
pub(super) struct PodDial {
    pub owner: Owner,
    pub pods: Seen<Pod>,
}

impl Dial for PodDial {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        match resolve(&self.owner, endpoint, |name| self.pods.get(&self.owner.namespace, name)) {
            Some(address) => TcpDial::default().dial(&address.to_string()),
            None => Box::pin(future::err(io::Error::other("not a running pod of this cluster"))),
        }
    }
}

/// Resolves `POD.DOMAIN:PORT` by the pod name alone.
fn resolve(owner: &Owner, endpoint: &str, get: impl Fn(&str) -> Option<Arc<Pod>>) -> Option<SocketAddr> {
    let (host, port) = endpoint.rsplit_once(':')?;
    let port =
        port.parse::<u16>().ok().filter(|port| [CLIENT_PORT, PEER_PORT].contains(&i32::from(*port)))?;
    let pod = get(&owner.pod(owner.ordinal(host.split('.').next()?)?))?;
    // A finished pod still shows its address, which may have been reassigned.
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running"))?;
    Some(SocketAddr::new(status.pod_ip.as_ref()?.parse().ok()?, port))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn endpoints_resolve_only_to_running_pods_of_the_cluster() {
        let owner = Owner { name: "demo".into(), namespace: "shop".into(), uid: String::new() };
        for (endpoint, phase, expected) in [
            ("demo-0.demo-peers.shop.svc:8080", "Running", Some("[fd00::1]:8080")),
            ("demo-0.demo-peers.other.svc:9080", "Running", Some("[fd00::1]:9080")),
            ("demo-0.demo-peers.shop.svc:8080", "Succeeded", None),
            ("demo-0.demo-peers.shop.svc:22", "Running", None),
            ("other-0.other-peers.shop.svc:8080", "Running", None),
            ("10.0.0.1:8080", "Running", None),
        ] {
            let pod = json!({ "status": { "phase": phase, "podIP": "fd00::1" } });
            let address =
                resolve(&owner, endpoint, |_| serde_json::from_value(pod.clone()).map(Arc::new).ok());
            assert_eq!(address.map(|it| it.to_string()).as_deref(), expected, "{endpoint}");
        }
    }
}
