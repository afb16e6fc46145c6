//! The headless peer Service and the client Service.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::names::{CLIENT_PORT, HTTP_PORT, Owner, PEER_PORT};
use crate::crd::cluster::ClientService;

/// Tells meshes and gateways that the port speaks HTTP/2 without TLS.
const GRPC: Option<&str> = Some("kubernetes.io/h2c");

/// The headless Service. It gives each pod a DNS name even before it is ready, because the nodes need those
/// names to bootstrap.
pub fn peers(owner: &Owner) -> Service {
    Service {
        metadata: owner.metadata(owner.peers()),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            cluster_ip: Some("None".into()),
            publish_not_ready_addresses: Some(true),
            selector: Some(owner.pod_labels()),
            ports: Some(vec![
                port("grpc", CLIENT_PORT, GRPC),
                // The operator dials pod IPs, for which Istio uses mTLS only on TCP ports.
                port("peer", PEER_PORT, Some("tcp")),
                port("http", HTTP_PORT, Some("http")),
            ]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// The client Service. It selects all ready pods, including learners, because any node accepts any call.
pub fn clients(owner: &Owner) -> Service {
    clients_with(owner, &ClientService::default())
}

pub(super) fn clients_with(owner: &Owner, settings: &ClientService) -> Service {
    Service {
        metadata: owner.metadata(&owner.name),
        spec: Some(ServiceSpec {
            type_: Some("ClusterIP".into()),
            selector: Some(owner.pod_labels()),
            ip_family_policy: settings.ip_family_policy.map(|policy| policy.as_str().into()),
            ports: Some(vec![port("grpc", CLIENT_PORT, GRPC)]),
            ..ServiceSpec::default()
        }),
        ..Service::default()
    }
}

/// Marks the client port as opaque, so that a mesh proxy does not parse TLS as HTTP/2.
pub(super) fn pass_tls_through(service: &mut Service) {
    let ports = service.spec.iter_mut().flat_map(|spec| spec.ports.iter_mut().flatten());
    for port in ports.filter(|port| port.port == CLIENT_PORT) {
        port.app_protocol = Some("tcp".into());
    }
}

fn port(name: &str, number: i32, protocol: Option<&str>) -> ServicePort {
    ServicePort {
        name: Some(name.into()),
        port: number,
        // Targets the container port with the same name.
        target_port: Some(IntOrString::String(name.into())),
        protocol: Some("TCP".into()),
        app_protocol: protocol.map(str::to_owned),
        ..ServicePort::default()
    }
}
