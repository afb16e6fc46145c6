//! Input that is common in other registries and their clients.

use registry_proto::v1::{self, ErrorReason};
use tonic::codec::CompressionEncoding::Gzip;

use crate::nodes::{Nodes, discover, reason, registration, with_retries};

#[tokio::test(flavor = "multi_thread")]
async fn qualified_names_long_tags_and_multiline_metadata_round_trip() {
    let nodes = Nodes::start().await;
    let node = nodes.follower().await;
    for name in
        ["providers:com.example.shop.CartService:1.0.0:blue", "providers:a.B::", "DEFAULT_GROUP@@cart"]
    {
        let request = v1::ServiceRegisterRequest {
            service_name: name.into(),
            tags: vec!["t".repeat(1_024)],
            metadata: [("description".into(), "cart\tservice\n".into())].into(),
            ..registration(1)
        };
        nodes.register(node, request.clone()).await.unwrap();
        let mut query = v1::ServiceDiscoveryRequest { service_name: name.into(), ..discover() };
        let filter = query.filter.get_or_insert_default();
        (filter.tags, filter.metadata) = (request.tags.clone(), request.metadata.clone());
        let found = nodes.discover(node, query).await.unwrap().instances.remove(0);
        assert_eq!((found.tags, found.metadata), (request.tags, request.metadata));
    }
    let query = v1::ListServicesRequest { name_prefix: "providers:".into(), ..Default::default() };
    let listed = with_retries(async || nodes.discovery(node).list_services(query.clone()).await).await;
    assert_eq!(listed.unwrap().services.len(), 2);

    let look_alike =
        v1::ServiceRegisterRequest { service_name: "cart\u{2010}service".into(), ..registration(1) };
    let status = nodes.register(node, look_alike).await.unwrap_err();
    assert!(status.message().contains("U+2010"), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn equivalent_host_spellings_name_one_instance() {
    let nodes = Nodes::start().await;
    let count = async || nodes.discover(0, discover()).await.unwrap().instances.len();
    for [first, second, third] in [
        ["2001:db8:0:0:0:0:0:1", "[2001:DB8::1]", "2001:db8::1"],
        ["Cart.Example.com", "cart.example.com.", "CART.EXAMPLE.COM."],
    ] {
        for host in [first, second] {
            nodes
                .register(0, v1::ServiceRegisterRequest { host: host.into(), ..registration(80) })
                .await
                .unwrap();
        }
        assert_eq!(count().await, 1, "{first}");
        let (service_name, host) = ("orders".to_owned(), third.to_owned());
        let heartbeat = v1::HeartbeatRequest {
            service_name: service_name.clone(),
            host: host.clone(),
            port: 80,
            ..Default::default()
        };
        with_retries(async || nodes.registry(0).heartbeat(heartbeat.clone()).await).await.unwrap();
        let removal = v1::ServiceDeregisterRequest { service_name, host, port: 80, ..Default::default() };
        nodes.deregister(0, removal).await.unwrap();
        assert_eq!(count().await, 0, "{first}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gzip_requests_are_accepted_up_to_the_decompressed_size_limit() {
    let nodes = Nodes::start().await;
    let registry = || nodes.registry(0).send_compressed(Gzip);
    with_retries(async || registry().register(registration(1)).await).await.unwrap();
    let found =
        with_retries(async || nodes.discovery(0).send_compressed(Gzip).discover(discover()).await).await;
    assert_eq!(found.unwrap().instances.len(), 1);

    let oversized = v1::ServiceRegisterRequest { zone: "x".repeat(2 << 20), ..registration(2) };
    let status = registry().register(oversized).await.unwrap_err();
    assert!(status.message().contains("cannot be decompressed: size limit"), "{status:?}");
    assert_eq!(reason(Err::<(), _>(status)), ErrorReason::InvalidField);
}
