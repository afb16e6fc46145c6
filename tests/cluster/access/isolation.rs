//! Namespace isolation: indirect ways to read or change another namespace must fail.

use std::time::Duration;

use registry_proto::codec::Codec;
use tonic_types::StatusExt;

use super::*;

const WORKLOAD: &[&str] = &["read,register shop"];

#[tokio::test]
async fn lease_id_grants_nothing() {
    let fixture = Fixture::single().await;
    let shop = fixture.user("shop", WORKLOAD).await;
    let batch =
        json!({ "registrations": [instance("shop/shared"), instance("bank/shared")], "ttl": "3600s" });
    let shared = fixture.admin("BatchRegister", batch).await["leaseId"].take();
    let (own, foreign) = (fixture.register("shop/cart").await, fixture.register("bank/vault").await);

    let renewal = shop.call("KeepAlive", json!({ "leaseIds": [own, foreign, 7] })).await.unwrap();
    assert_eq!(renewal["renewed"], 1);
    let expired = json!({ "leaseId": "7", "reason": "ERROR_REASON_LEASE_EXPIRED" });
    assert_eq!(
        renewal["failures"],
        json!([expired, { "leaseId": foreign, "reason": "ERROR_REASON_PERMISSION_DENIED" }])
    );
    assert_eq!(shop.outcome("Heartbeat", instance("shop/shared")).await, DENIED);
    assert_eq!(shop.outcome("Heartbeat", json!({ "leaseId": 7 })).await, "LEASE_EXPIRED");

    for (method, request) in [
        ("Register", instance("shop/joining")),
        ("BatchRegister", json!({ "registrations": [instance("shop/joining")] })),
        ("Heartbeat", json!({})),
        ("SetInstanceState", json!({ "state": "INSTANCE_STATE_DOWN" })),
        ("Drain", json!({})),
        ("Deregister", json!({})),
    ] {
        for (lease, expected) in [(&foreign, DENIED), (&shared, DENIED), (&own, OK)] {
            let request = with(request.clone(), json!({ "leaseId": lease }));
            assert_eq!(shop.outcome(method, request).await, expected, "{method}");
        }
    }
    assert_eq!(fixture.admin("Discover", service("bank/vault")).await["counts"]["up"], 1);
}

#[tokio::test]
async fn batch_with_a_forbidden_entry_changes_nothing() {
    let fixture = Fixture::single().await;
    let shop = fixture.user("shop", WORKLOAD).await;
    for forbidden in ["bank/vault", "/default-namespace"] {
        let batch = json!({ "registrations": [instance("shop/cart"), instance(forbidden)] });
        assert_eq!(shop.outcome("BatchRegister", batch).await, DENIED);
    }
    assert!(fixture.admin("ListServices", json!({ "allNamespaces": true })).await["services"].is_null());
}

#[tokio::test]
async fn reader_learns_no_lease_id_and_cannot_take_over() {
    let fixture = Fixture::single().await;
    let reader = fixture.user("shop", &["register shop", "read bank"]).await;
    let lease = fixture.register("bank/vault").await;
    for method in ["Discover", "Watch", "ListChanges"] {
        let response = reader.call(method, service("bank/vault")).await.unwrap().to_string();
        assert!(response.contains("h:1") && !response.contains(lease.as_str().unwrap()), "{response}");
    }
    let found = reader.call("Discover", service("bank/vault")).await.unwrap();
    for incarnation in [&json!(0), &json!(99), &found["instances"][0]["incarnation"]] {
        let request = with(instance("bank/vault"), json!({ "incarnation": incarnation }));
        assert_eq!(reader.outcome("Register", request.clone()).await, DENIED);
        assert_eq!(reader.outcome("Heartbeat", request).await, DENIED);
    }
}

#[tokio::test]
async fn by_operator_needs_the_operate_verb() {
    let fixture = Fixture::single().await;
    let (owner, operator) =
        (fixture.user("shop", WORKLOAD).await, fixture.user("ops", &["operate shop"]).await);
    fixture.register("shop/cart").await;
    let request = with(instance("shop/cart"), json!({ "byOperator": true }));
    for method in ["Drain", "Deregister"] {
        assert_eq!(owner.outcome(method, request.clone()).await, DENIED);
        assert_eq!(operator.outcome(method, request.clone()).await, OK);
    }
    assert_eq!(operator.outcome("EndProtection", json!({ "allNamespaces": true })).await, DENIED);
}

#[tokio::test]
async fn request_ids_are_private_to_a_principal() {
    let fixture = Fixture::single().await;
    let (first, second) = (fixture.user("first", WORKLOAD).await, fixture.user("second", WORKLOAD).await);
    let request = |name, serial: u64| {
        with(instance(name), json!({ "requestId": { "client": "c", "serial": serial, "doneBelow": serial } }))
    };
    let original = first.call("Register", request("shop/cart", 1)).await.unwrap();
    assert_eq!(second.outcome("Register", request("shop/other", 9)).await, "SESSION_UNKNOWN");
    let retry = first.call("Register", request("shop/cart", 1)).await.unwrap();
    assert_eq!((&retry["header"]["replayed"], &retry["leaseId"]), (&json!(true), &original["leaseId"]));
    let copy = second.call("Register", request("shop/cart", 1)).await.unwrap();
    assert_ne!(copy["leaseId"], original["leaseId"]);

    fixture.grant("token:second", &["register bank"]).await;
    assert_eq!(second.outcome("Register", request("shop/cart", 1)).await, DENIED);
}

#[tokio::test]
async fn lists_and_watches_must_fit_within_one_rule() {
    let fixture = Fixture::single().await;
    let reader = fixture.user("reader", &["read shop", "read */public-"]).await;
    for name in ["bank/public-rates", "bank/vault"] {
        fixture.register(name).await;
    }
    for method in ["ListServices", "ListInstanceOverrides", "Watch"] {
        assert_eq!(reader.outcome(method, json!({ "namespace": "shop" })).await, OK);
        for scope in [json!({ "namespace": "bank" }), json!({ "allNamespaces": true }), json!({})] {
            assert_eq!(reader.outcome(method, scope).await, DENIED, "{method}");
        }
    }
    let list = |prefix| json!({ "allNamespaces": true, "namePrefix": prefix });
    assert_eq!(reader.outcome("ListServices", list("public")).await, DENIED);
    let listed = reader.call("ListServices", list("public-")).await.unwrap().to_string();
    assert!(listed.contains("public-rates") && !listed.contains("vault"), "{listed}");
}

#[tokio::test]
async fn page_tokens_stay_within_the_authorized_scope() {
    let fixture = Fixture::single().await;
    let shop = fixture.user("shop", WORKLOAD).await;
    for name in ["bank/a", "bank/b", "shop/a", "shop/b"] {
        fixture.register(name).await;
        fixture.admin("SetInstanceOverride", override_of(name)).await;
    }
    let page =
        |namespace, token: &Value| json!({ "namespace": namespace, "pageSize": 1, "pageToken": token });
    for (method, items) in [("ListServices", "services"), ("ListInstanceOverrides", "overrides")] {
        let foreign = fixture.admin(method, page("bank", &Value::Null)).await["nextPageToken"].take();
        assert_eq!(shop.outcome(method, page("bank", &foreign)).await, DENIED);
        assert_eq!(shop.outcome(method, page("shop", &foreign)).await, "INVALID_FIELD");

        // An empty page would reveal that `bank` has entries after the edited key.
        let first = shop.call(method, page("shop", &Value::Null)).await.unwrap();
        let edited = json!(first["nextPageToken"].as_str().unwrap().replace("/shop/a", "/bank/0"));
        assert_eq!(shop.call(method, page("shop", &edited)).await.unwrap()[items], first[items]);
    }
}

#[tokio::test]
async fn cached_pages_and_errors_reveal_nothing() {
    let fixture = Fixture::single().await;
    let (shop, anonymous) = (fixture.user("shop", WORKLOAD).await, fixture.caller(0, None));
    let absent = shop.call("Discover", service("bank/vault")).await.unwrap_err();
    let lease = fixture.register("bank/vault").await;
    fixture.admin("Discover", service("bank/vault")).await;
    let cached = shop.call("Discover", service("bank/vault")).await.unwrap_err();
    assert_eq!((absent.code(), absent.message()), (cached.code(), cached.message()));

    let by_lease = shop.call("Deregister", json!({ "leaseId": lease })).await.unwrap_err();
    assert!(!by_lease.message().contains("bank"), "{by_lease}");
    let malformed = anonymous.call("Register", json!({})).await.unwrap_err();
    assert_eq!(malformed.code(), tonic::Code::Unauthenticated);
    for error in [cached, by_lease, malformed] {
        let metadata = error.get_details_error_info().unwrap().metadata;
        assert!(metadata.keys().all(|key| key == "retry" || key == "cause"), "{metadata:?}");
    }
    assert!(anonymous.call("WhoAmI", json!({})).await.unwrap()["header"].is_null());
}

#[tokio::test]
async fn cluster_status_counts_need_read_on_all_namespaces() {
    let fixture = Fixture::single().await;
    fixture.register("bank/vault").await;
    for (name, rule, count) in [("shop", "read shop", Value::Null), ("all", "read *", json!(1))] {
        let status = fixture.user(name, &[rule]).await.call("ClusterStatus", json!({})).await.unwrap();
        assert!(status["members"][0]["clientEndpoint"].is_string());
        assert_eq!(
            [&status["instances"]["total"], &status["serviceCount"], &status["leaseCount"]],
            [&count; 3]
        );
    }
}

#[tokio::test]
async fn anonymous_health_and_reflection_show_only_the_public_api() {
    /// `list_services` of a reflection request, and the encoded list in its response.
    #[derive(prost::Message)]
    struct Reflection {
        #[prost(bytes = "vec", tag = "6")]
        services: Vec<u8>,
        #[prost(string, tag = "7")]
        list_services: String,
    }
    let fixture = Fixture::single().await;
    let mut grpc = tonic::client::Grpc::new(fixture.caller(0, None).client);
    grpc.ready().await.unwrap();
    let path = "/grpc.health.v1.Health/Check".parse().unwrap();
    grpc.unary(tonic::Request::new(()), path, Codec::<(), ()>::default()).await.unwrap();

    grpc.ready().await.unwrap();
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo".parse().unwrap();
    let request = tonic::Request::new(Reflection { list_services: "*".into(), ..Default::default() });
    let response = grpc.unary(request, path, Codec::<Reflection, Reflection>::default()).await.unwrap();
    let services = String::from_utf8_lossy(&response.get_ref().services);
    assert!(services.contains("registry.v1.AccessService") && !services.contains("internal"), "{services}");
}

#[tokio::test]
async fn lagging_follower_catches_up_before_it_decides() {
    let cluster = Cluster::start(Options { secure: true, partition: true, ..Options::mostly_idle() }).await;
    let (leader, follower) = (cluster.leader().await, cluster.followers().await[0]);
    let fixture = Fixture { cluster };
    let network = fixture.cluster.partition.as_ref().unwrap();
    network.delay(leader, follower, Duration::from_millis(120)..Duration::from_millis(121));
    let stale_read = |name| with(service(name), json!({ "consistency": "CONSISTENCY_STALE" }));

    let shop = fixture.caller(follower, Some(&fixture.token("shop", WORKLOAD).await));
    assert_eq!(shop.outcome("Discover", stale_read("shop/cart")).await, OK, "new token");
    fixture.grant("token:shop", &["read,register shop", "read bank"]).await;
    assert_eq!(shop.outcome("Discover", stale_read("bank/vault")).await, OK, "new policy");
    let lease = fixture.register("bank/vault").await;
    assert_eq!(shop.outcome("Deregister", json!({ "leaseId": lease })).await, DENIED, "new lease");
    for (name, renewed) in [("bank/loans", Value::Null), ("shop/cart", json!(1))] {
        let request = json!({ "leaseIds": [fixture.register(name).await] });
        let response = wait::until("a renewal", WAIT_TIMEOUT, || async {
            let response = shop.call("KeepAlive", request.clone()).await.unwrap();
            if response["error"].is_null() { Ok(response) } else { Err(response) }
        });
        assert_eq!(response.await["renewed"], renewed, "{name}");
    }
    fixture.grant("token:shop", WORKLOAD).await;
    assert_eq!(shop.outcome("Discover", service("bank/vault")).await, DENIED, "removed rule");

    network.isolate(follower);
    assert_eq!(shop.outcome("Discover", stale_read("shop/cart")).await, OK);
    let late = fixture.caller(follower, Some(&fixture.token("late", WORKLOAD).await));
    let error = late.once("Discover", &stale_read("shop/cart")).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::Unavailable, "{error}");
}
