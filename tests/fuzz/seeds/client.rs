//! Client requests.

use prost_types::Duration;
use registry_proto::v1;

use super::{Seed, request};

const SERVICE: &str = "registry.v1.RegistryService";

fn seconds(seconds: i64) -> Option<Duration> {
    Some(Duration { seconds, nanos: 0 })
}

fn id(serial: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId { client: "client-3".into(), serial, done_below: 1 })
}

pub(super) fn registration(service: &str, host: &str) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        service_name: service.into(),
        host: host.into(),
        port: 80,
        ..Default::default()
    }
}

fn full_registration() -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        namespace: "default".into(),
        instance_id: "10.0.0.1:80".into(),
        incarnation: 1,
        request_id: id(1),
        ttl: seconds(20),
        state: v1::InstanceState::Up.into(),
        weight: Some(50),
        zone: "z".into(),
        metadata: [("a", "1"), ("b", "zwei")].map(|(key, value)| (key.into(), value.into())).into(),
        tags: vec!["fast".into(), "blue".into()],
        ports: [("metrics".to_owned(), v1::Port { port: 9_100 })].into(),
        ..registration("web", "10.0.0.1")
    }
}

/// At least one request for every method.
pub(super) fn requests() -> Vec<Seed> {
    [writes(), overrides(), renewals(), reads()].concat()
}

fn writes() -> Vec<Seed> {
    let batch = v1::BatchRegisterRequest {
        registrations: vec![registration("web", "10.0.0.5"), registration("new", "::1")],
        ttl: seconds(30),
        request_id: id(1),
        ..Default::default()
    };
    let joining = v1::ServiceRegisterRequest { lease_id: 73, ..registration("web", "10.0.0.9") };
    let deregister = v1::ServiceDeregisterRequest {
        service_name: "web".into(),
        instance_id: "10.0.0.1:80".into(),
        request_id: id(1),
        by_operator: true,
        ..Default::default()
    };
    let state = v1::SetInstanceStateRequest {
        service_name: "api".into(),
        host: "10.0.0.2".into(),
        port: 80,
        state: v1::InstanceState::Down.into(),
        ..Default::default()
    };
    let drain =
        v1::DrainRequest { lease_id: 73, timeout: seconds(5), request_id: id(1), ..Default::default() };
    vec![
        request(SERVICE, "Register", &registration("web", "10.0.0.1")),
        request(SERVICE, "Register.full", &full_registration()),
        request(SERVICE, "Register.joining", &joining),
        request(SERVICE, "BatchRegister", &batch),
        request(SERVICE, "Deregister", &deregister),
        request(
            SERVICE,
            "Deregister.lease",
            &v1::ServiceDeregisterRequest { lease_id: 71, ..Default::default() },
        ),
        request(SERVICE, "SetInstanceState", &state),
        request(SERVICE, "Drain", &drain),
    ]
}

fn overrides() -> Vec<Seed> {
    let wanted = v1::InstanceOverride {
        state: v1::InstanceState::Draining.into(),
        weight: Some(7),
        comment: "canary".into(),
        actor: "ann".into(),
        ..Default::default()
    };
    let set = v1::SetInstanceOverrideRequest {
        service_name: "web".into(),
        instance_id: "10.0.0.1:80".into(),
        request_id: id(1),
        operator_override: Some(wanted),
        ttl: seconds(60),
        ..Default::default()
    };
    let clear = v1::ClearInstanceOverrideRequest {
        service_name: "web".into(),
        instance_id: "10.0.0.1:80".into(),
        ..Default::default()
    };
    let list = v1::ListInstanceOverridesRequest {
        namespace: "default".into(),
        consistency: v1::Consistency::Stale.into(),
        max_staleness: seconds(5),
        page_size: 10,
        ..Default::default()
    };
    vec![
        request(SERVICE, "SetInstanceOverride", &set),
        request(SERVICE, "ClearInstanceOverride", &clear),
        request(SERVICE, "ListInstanceOverrides", &list),
        request(
            SERVICE,
            "EndProtection",
            &v1::EndProtectionRequest { service_name: "pay".into(), ..Default::default() },
        ),
    ]
}

fn renewals() -> Vec<Seed> {
    let heartbeat = v1::HeartbeatRequest {
        service_name: "web".into(),
        host: "::1".into(),
        port: 80,
        ..Default::default()
    };
    vec![
        request(SERVICE, "Heartbeat", &heartbeat),
        request(SERVICE, "Heartbeat.lease", &v1::HeartbeatRequest { lease_id: 70, ..Default::default() }),
        request(SERVICE, "KeepAlive", &v1::KeepAliveRequest { sequence: 1, lease_ids: vec![70, 71, 72] }),
    ]
}

fn reads() -> Vec<Seed> {
    const DISCOVERY: &str = "registry.v1.DiscoveryService";
    let rule = |op: v1::MetadataOperator, values: &[&str]| v1::MetadataRule {
        key: "a".into(),
        op: op.into(),
        values: values.iter().map(ToString::to_string).collect(),
    };
    let filter = v1::InstanceFilter {
        states: vec![v1::InstanceState::Up.into()],
        zones: vec!["z".into()],
        tags: vec!["blue".into()],
        metadata: [("b".into(), "zwei".into())].into(),
        metadata_rules: vec![
            rule(v1::MetadataOperator::In, &["1", "2"]),
            rule(v1::MetadataOperator::Exists, &[]),
        ],
        instance_ids: vec!["10.0.0.1:80".into()],
        exclude_protected: true,
    };
    let discover = v1::ServiceDiscoveryRequest {
        service_name: "web".into(),
        consistency: v1::Consistency::LinearizableOrStale.into(),
        min_revision: 5,
        min_revision_epoch: 7,
        filter: Some(filter),
        if_changed_since: Some(v1::Position { epoch: 7, revision: 5 }),
        page_size: 100,
        ..Default::default()
    };
    let list =
        v1::ListServicesRequest { name_prefix: "w".into(), all_namespaces: true, ..Default::default() };
    let watch = v1::WatchRequest {
        service_name: "web".into(),
        resume: Some(v1::Position { epoch: 7, revision: 5 }),
        changes_only: true,
        bookmark_interval: seconds(1),
        ..Default::default()
    };
    vec![
        request(DISCOVERY, "Discover", &discover),
        request(DISCOVERY, "ListServices", &list),
        request(DISCOVERY, "Watch", &watch),
        request("registry.v1.ClusterService", "ClusterStatus", &v1::ClusterStatusRequest { local: true }),
    ]
}
