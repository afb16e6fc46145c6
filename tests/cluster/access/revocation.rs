//! Open streams end when their credentials or permissions do.

use std::time::Instant;

use registry_tests::api::reason;
use tonic_types::StatusExt;

use super::caller::failure;
use super::*;

#[tokio::test]
async fn revocation_ends_streams_on_every_node() {
    let fixture = Fixture::start(3, json!({})).await;
    let renewal = json!({ "leaseIds": [fixture.register("shop/cart").await] });
    let mut streams = Vec::new();
    for (token, expected) in [
        (fixture.token("revoked", &["admin shop"]).await, UNAUTHENTICATED),
        (fixture.token("demoted", &["admin shop"]).await, DENIED),
        (ADMIN_TOKEN.to_owned(), UNAUTHENTICATED),
    ] {
        for node in 0..3 {
            for (method, request) in [("Watch", service("shop/cart")), ("KeepAlive", renewal.clone())] {
                let caller = fixture.caller(node, Some(&token));
                streams.push((caller.established(method, request).await, expected, caller));
            }
        }
    }
    let bystander = fixture.user("bystander", &["admin shop"]).await;
    let mut unaffected = bystander.established("Watch", service("shop/cart")).await;

    let start = Instant::now();
    fixture.admin("RevokeToken", json!({ "name": "revoked" })).await;
    fixture.admin("DeletePolicy", json!({ "name": "token:demoted" })).await;
    fixture.cluster.pki().write("admin.token", "rotated");
    for (stream, expected, _connection) in streams {
        assert_eq!(reason(&failure(stream).await), expected);
    }
    println!("all streams ended after {:?}", start.elapsed());

    bystander.call("Deregister", instance("shop/cart")).await.unwrap();
    while unaffected.message().await.unwrap().unwrap()["kind"] != "WATCH_KIND_CHANGES" {}
}

#[tokio::test]
async fn expiry_ends_a_stream() {
    let fixture = Fixture::single().await;
    fixture.grant("authenticated", &["read shop"]).await;
    let (stream, _connection) = wait::until("a watch", WAIT_TIMEOUT, || async {
        let request = json!({ "name": format!("t{}", rand::random::<u32>()), "ttl": "1s" });
        let caller = fixture.caller(0, fixture.admin("CreateToken", request).await["secret"].as_str());
        caller.open("Watch", &service("shop/cart")).await.map(|stream| (stream, caller))
    })
    .await;
    let info = failure(stream).await.get_details_error_info().unwrap();
    assert_eq!((info.reason.as_str(), info.metadata["cause"].as_str()), (UNAUTHENTICATED, "expired"));
}

#[tokio::test]
async fn narrowed_policy_stops_renewals_of_a_cached_lease() {
    let fixture = Fixture::single().await;
    let owner = fixture.user("owner", &["register shop", "register bank"]).await;
    let leases =
        json!({ "leaseIds": [fixture.register("shop/cart").await, fixture.register("bank/vault").await] });
    assert_eq!(owner.call("KeepAlive", leases.clone()).await.unwrap()["renewed"], 2);
    fixture.grant("token:owner", &["register shop"]).await;
    assert_eq!(owner.call("KeepAlive", leases).await.unwrap()["renewed"], 1);
}
