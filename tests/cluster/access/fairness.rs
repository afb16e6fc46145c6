//! Namespace quotas and rate limits.

use std::time::Duration;

use registry_tests::api::reason;
use tonic_types::StatusExt;

use super::*;

#[tokio::test]
async fn quotas_limit_only_their_namespace() {
    let fixture = Fixture::single().await;
    let user = fixture.user("user", &["read,register *"]).await;
    let quota = json!({ "namespace": "shop", "instances": 1, "bytes": 1000, "watches": 1 });
    fixture.admin("SetQuota", json!({ "quota": quota })).await;
    fixture.register("shop/cart").await;
    let watch = user.established("Watch", json!({ "namespace": "shop" })).await;

    let large = with(instance("shop/cart"), json!({ "metadata": { "key": "v".repeat(2000) } }));
    for (method, request, quota) in [
        ("Register", instance("shop/second"), "namespace_instances"),
        ("Register", large, "namespace_bytes"),
        ("Watch", service("shop/cart"), "namespace_watches"),
    ] {
        let info = user.call(method, request.clone()).await.unwrap_err().get_details_error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.metadata["quota"].as_str()), ("QUOTA_EXCEEDED", quota));
        assert_eq!(user.outcome(method, with(request, json!({ "namespace": "bank" }))).await, OK);
    }
    drop(watch);
    wait::until("a closed watch to free its slot", WAIT_TIMEOUT, || user.call("Watch", service("shop/cart")))
        .await;
}

#[tokio::test]
async fn rate_limit_spares_renewals_and_other_principals() {
    let fixture = Fixture::start(1, json!({ "rate_limit": 1, "rate_burst": 2 })).await;
    let (noisy, quiet) =
        (fixture.user("noisy", &["admin shop"]).await, fixture.user("quiet", &["read shop"]).await);
    let lease = fixture.register("shop/cart").await;
    for (method, request) in [("Discover", service("shop/cart")), ("Register", instance("shop/new"))] {
        let refused = || async { noisy.call(method, request.clone()).await.err().ok_or("not limited") };
        let error = wait::until("the rate limit", WAIT_TIMEOUT, refused).await;
        assert_eq!(reason(&error), "RATE_LIMITED");
        let delay = error.get_details_retry_info().unwrap().retry_delay.unwrap();
        assert!(Duration::ZERO < delay && delay <= Duration::from_secs(1), "{delay:?}");
    }
    assert_eq!(quiet.outcome("Discover", service("shop/cart")).await, OK);
    let superuser = fixture.caller(0, Some(ADMIN_TOKEN));
    for _ in 0..5 {
        assert_eq!(noisy.outcome("Heartbeat", json!({ "leaseId": lease })).await, OK);
        assert_eq!(noisy.call("KeepAlive", json!({ "leaseIds": [lease] })).await.unwrap()["renewed"], 1);
        assert_eq!(superuser.outcome("Discover", service("shop/cart")).await, OK);
    }
    wait::until("the bucket to refill", WAIT_TIMEOUT, || noisy.call("Discover", service("shop/cart"))).await;
}
