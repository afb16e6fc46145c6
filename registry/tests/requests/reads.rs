//! Reads at every consistency level, with and without a quorum.

use std::time::Duration;

use registry_proto::v1::{self, ErrorReason};
use tokio::time::{Instant, sleep};

use crate::nodes::{Nodes, discover, reason, registration, stale, until};

#[tokio::test(flavor = "multi_thread")]
async fn stale_read_with_min_revision_sees_the_write_on_any_node() {
    let nodes = Nodes::start().await;
    for round in 0..30_u32 {
        let index = usize::try_from(round % 3).unwrap();
        let written = nodes.register(index, registration(7_000 + round)).await.unwrap();
        let header = written.header.unwrap();
        let request = v1::ServiceDiscoveryRequest {
            min_revision: header.revision,
            min_revision_epoch: header.epoch,
            ..stale()
        };
        let found = nodes.discover((index + 1) % 3, request).await.unwrap();
        assert!(found.instances.len() > usize::try_from(round).unwrap());
        let read_header = found.header.unwrap();
        assert!(read_header.revision >= header.revision);
        assert!(read_header.staleness.is_some() && !read_header.staleness_unknown);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn future_revision_and_foreign_epoch_are_rejected() {
    let nodes = Nodes::start().await;
    for index in 0..3 {
        for read in [discover(), stale()] {
            let future = v1::ServiceDiscoveryRequest { min_revision: 1 << 40, ..read.clone() };
            assert_eq!(reason(nodes.discover(index, future).await), ErrorReason::FutureRevision);
            let foreign = v1::ServiceDiscoveryRequest { min_revision_epoch: 1, ..read };
            assert_eq!(reason(nodes.discover(index, foreign).await), ErrorReason::EpochChanged);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_cluster_status() {
    let nodes = Nodes::start().await;
    for index in 0..3 {
        let status = until("a healthy cluster", async || {
            let leader = nodes.leader().await;
            let request = v1::ClusterStatusRequest::default();
            let status = nodes.cluster(index).cluster_status(request).await.unwrap().into_inner();
            let all_healthy =
                status.members.iter().all(|member| member.health() == v1::MemberHealth::Healthy);
            // The leader may have changed in the meantime.
            let agreed = status.leader_id == format!("node-{leader}")
                && status.header.as_ref().unwrap().leader_endpoint == nodes.endpoint(leader);
            let is_converged = all_healthy && agreed && status.source() == v1::StatusSource::Leader;
            if is_converged { Ok(status) } else { Err(format!("{status:?}")) }
        })
        .await;
        let quorum = status.quorum.unwrap();
        assert_eq!((quorum.available, quorum.voters, quorum.reachable), (true, 3, 3));
        assert_eq!(status.header.unwrap().node_id, format!("node-{index}"));
        assert!(status.members.is_sorted_by_key(|member| member.node_id.clone()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_stale_reads_succeed_without_a_quorum() {
    let mut nodes = Nodes::start().await;
    nodes.register(0, registration(7_000)).await.unwrap();
    for index in 0..3 {
        // Every node has applied the write before two are killed.
        nodes.discover(index, discover()).await.unwrap();
    }
    nodes.kill(1);
    nodes.kill(2);

    let started = Instant::now();
    let read = nodes.discovery(0).discover(discover()).await;
    assert_eq!(reason(read), ErrorReason::NoQuorum);
    assert!(started.elapsed() < Duration::from_secs(10), "the read fails by its deadline");

    // A write may be proposed while this node still believes that it is the leader.
    until("no quorum", async || match reason(nodes.registry(0).register(registration(7_001)).await) {
        ErrorReason::NoQuorum => Ok(()),
        other @ (ErrorReason::OutcomeUnknown | ErrorReason::NotLeader) => Err(other),
        other => panic!("{other:?}"),
    })
    .await;

    let age = |found: &v1::ServiceDiscoveryResponse| {
        Duration::try_from(found.header.clone().unwrap().staleness.unwrap()).unwrap()
    };
    let first = nodes.discovery(0).discover(stale()).await.unwrap().into_inner();
    assert_eq!(first.instances.len(), 1);
    sleep(Duration::from_millis(50)).await;
    let second = nodes.discovery(0).discover(stale()).await.unwrap().into_inner();
    assert!(age(&second) >= age(&first) + Duration::from_millis(50), "the age grows");

    let bounded = v1::ServiceDiscoveryRequest {
        max_staleness: Some(prost_types::Duration { seconds: 0, nanos: 1_000_000 }),
        ..stale()
    };
    assert_eq!(reason(nodes.discovery(0).discover(bounded).await), ErrorReason::TooStale);
    let either = v1::ServiceDiscoveryRequest {
        consistency: v1::Consistency::LinearizableOrStale as i32,
        ..discover()
    };
    let either = nodes.discovery(0).discover(either).await.unwrap().into_inner();
    assert!(either.header.unwrap().staleness.is_some());

    let request = v1::ClusterStatusRequest::default();
    let status = nodes.cluster(0).cluster_status(request).await.unwrap().into_inner();
    assert_eq!(status.source(), v1::StatusSource::Node);
    assert!(!status.quorum.unwrap().available);
}

#[tokio::test(flavor = "multi_thread")]
async fn reflection_and_health_services_are_served() {
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
    use tonic_reflection::pb::v1::{ServerReflectionRequest, ServerReflectionResponse};

    let nodes = Nodes::start().await;
    let reflection_request =
        |message| ServerReflectionRequest { host: String::new(), message_request: Some(message) };
    let requests = tokio_stream::iter([
        reflection_request(MessageRequest::ListServices(String::new())),
        reflection_request(MessageRequest::FileContainingSymbol("registry.v1.RegistryService".into())),
    ]);
    let responses = ServerReflectionClient::new(nodes.channel(0)).server_reflection_info(requests).await;
    let mut responses = responses.unwrap().into_inner();
    let mut next = async || -> ServerReflectionResponse { responses.message().await.unwrap().unwrap() };
    let Some(MessageResponse::ListServicesResponse(services)) = next().await.message_response else {
        panic!("expected a list of services");
    };
    let names: Vec<_> = services.service.into_iter().map(|service| service.name).collect();
    for name in ["registry.v1.RegistryService", "registry.v1.DiscoveryService", "registry.v1.ClusterService"]
    {
        assert!(names.iter().any(|found| found == name), "{names:?}");
    }
    assert!(names.iter().all(|name| !name.starts_with("registry.internal")), "{names:?}");
    assert!(matches!(next().await.message_response, Some(MessageResponse::FileDescriptorResponse(_))));

    for service in ["", "registry.v1.DiscoveryService"] {
        until("health", async || {
            let mut health = tonic_health::pb::health_client::HealthClient::new(nodes.channel(0));
            let request = tonic_health::pb::HealthCheckRequest { service: service.into() };
            let response = health.check(request).await.unwrap().into_inner();
            let is_serving = response.status == tonic_health::ServingStatus::Serving as i32;
            if is_serving { Ok(()) } else { Err((service, response)) }
        })
        .await;
    }
}
