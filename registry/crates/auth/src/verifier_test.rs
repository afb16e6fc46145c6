//! The verifier against a loopback issuer.

use std::time::Duration;

use jsonwebtoken::Algorithm::{ES256, ES384, HS256, RS256};
use jsonwebtoken::get_current_timestamp;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::discovery::Discovery;
use crate::refresh::MIN_INTERVAL;
use crate::test_issuer::{Issuer, Signer};
use crate::{Config, Validity, Verifier, VerifyError, is_jwt};

async fn until(condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out");
        sleep(Duration::from_millis(10)).await;
    }
}

async fn start(keys: Vec<Value>) -> (Issuer, Verifier) {
    let issuer = Issuer::start(keys).await;
    let verifier = Verifier::start(issuer.config.clone()).unwrap();
    until(async || issuer.config.cache_file.as_ref().unwrap().exists()).await;
    (issuer, verifier)
}

#[tokio::test]
async fn kubernetes_algorithms_verify_and_are_cached() {
    let signers = [Signer::new("a", RS256), Signer::new("b", ES256), Signer::new("c", ES384)];
    let (_issuer, verifier) =
        start(signers.iter().map(Signer::jwk).chain([json!({ "kty": "new" })]).collect()).await;
    for token in signers.iter().map(Signer::token) {
        assert!(is_jwt(&token) && verifier.cached(&token).is_none());
        let account = verifier.verify(&token).await.unwrap();
        assert_eq!(
            (&*account.namespace, &*account.name, account.pod.as_deref()),
            ("shop", "cart", Some("cart-0"))
        );
        assert_eq!(verifier.cached(&token), Some(account));
    }
}

#[tokio::test]
async fn invalid_tokens_are_rejected_with_their_cause() {
    let (signer, symmetric) = (Signer::new("a", ES256), Signer::new("b", HS256));
    let (_issuer, verifier) = start(vec![signer.jwk(), symmetric.jwk()]).await;
    // The header is {"alg":"none","kid":"a"}.
    let unsigned = format!("eyJhbGciOiJub25lIiwia2lkIjoiYSJ9.{}.", signer.token().split('.').nth(1).unwrap());
    for (token, expected) in [
        (signer.token_with("iss", json!("other")), "wrong issuer"),
        (signer.token_with("aud", json!(["other"])), "wrong audience"),
        (signer.token_with("aud", json!([])), "wrong audience"),
        (signer.token_with("iss", Value::Null), "projected token"),
        (signer.token_with("aud", Value::Null), "projected token"),
        (signer.token_with("exp", Value::Null), "projected token"),
        (signer.token_with("exp", json!(get_current_timestamp() - 1)), "expired"),
        (signer.token_with("exp", json!(u64::MAX)), "out of range"),
        (signer.token_with("nbf", json!(get_current_timestamp() + 300)), "not valid yet"),
        (signer.token_with("sub", json!("system:node:a")), "not a ServiceAccount"),
        (signer.token_with("sub", json!("system:serviceaccount:*:a")), "not a ServiceAccount"),
        (signer.token_with("padding", json!("x".repeat(8192))), "8 KiB"),
        (Signer::new("a", ES256).token(), "bad signature"),
        (Signer::new("a", ES384).token(), "algorithm"),
        (symmetric.token(), "algorithm"),
        (unsigned, "malformed"),
        ("ey..".into(), "malformed"),
    ] {
        let error = verifier.verify(&token).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{expected}: {error}");
        assert_eq!(verifier.cached(&token), None);
    }
}

#[tokio::test]
async fn rotation_accepts_the_new_key_and_revokes_cached_tokens() {
    let (old, new) = (Signer::new("old", ES256), Signer::new("new", ES256));
    let (issuer, verifier) = start(vec![old.jwk()]).await;
    let token = old.token();
    let account = verifier.verify(&token).await.unwrap();
    issuer.state().keys = vec![new.jwk()];
    issuer.set_node_token("second");
    until(async || match verifier.verify(&new.token()).await {
        Err(VerifyError::Unavailable) => false,
        result => result.unwrap().name == "cart",
    })
    .await;
    assert_eq!((verifier.validity(&account), verifier.cached(&token)), (Validity::Revoked, None));
    until(async || verifier.verify(&token).await.unwrap_err() == VerifyError::Invalid("unknown signing key"))
        .await;
}

#[tokio::test]
async fn unknown_keys_share_rate_limited_fetches() {
    let started = Instant::now();
    let (issuer, verifier) = start(vec![Signer::new("a", ES256).jwk()]).await;
    let mut calls = JoinSet::new();
    for id in 0..300 {
        let (verifier, token) = (verifier.clone(), Signer::new(&id.to_string(), ES256).token());
        calls.spawn(async move { verifier.verify(&token).await.unwrap_err() });
    }
    assert!(calls.join_all().await.contains(&VerifyError::Unavailable), "waiters are bounded");
    assert!(issuer.state().fetches <= 1 + started.elapsed().as_secs() / MIN_INTERVAL.as_secs());
}

#[tokio::test]
async fn keys_and_grace_survive_a_restart_during_an_outage() {
    let signer = Signer::new("a", ES256);
    let expired_earlier = signer.token_with("exp", json!(get_current_timestamp() - 1));
    let (issuer, _) = start(vec![signer.jwk()]).await;
    issuer.state().down = true;
    let verifier = Verifier::start(issuer.config.clone()).unwrap();
    verifier.verify(&signer.token()).await.unwrap();

    let token = signer.token_with("exp", json!(get_current_timestamp() + 1));
    until(async || {
        verifier.verify(&token).await.is_ok_and(|account| verifier.validity(&account) == Validity::Grace)
    })
    .await;
    assert_eq!(verifier.verify(&expired_earlier).await, Err(VerifyError::Expired));

    let reconfigured =
        Verifier::start(Config { issuer: Some("other".into()), ..issuer.config.clone() }).unwrap();
    assert_eq!(reconfigured.verify(&signer.token()).await, Err(VerifyError::Unavailable));
}

#[tokio::test]
async fn discovery_rejects_untrusted_servers_and_oversized_responses() {
    let (issuer, other) =
        (Issuer::start(vec![json!("x".repeat(300_000))]).await, Issuer::start(vec![]).await);
    for (config, expected) in [
        (Config { ca_file: other.config.ca_file.clone(), ..issuer.config.clone() }, "certificate"),
        (Config { token_file: None, ..issuer.config.clone() }, "401"),
        (issuer.config.clone(), "length limit"),
    ] {
        let error = Discovery::new(&config).unwrap().fetch().await.err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
    let plaintext = Config { discovery_url: "http://issuer.invalid".into(), ..Config::default() };
    assert!(Discovery::new(&plaintext).err().unwrap().contains("https://"));
}
