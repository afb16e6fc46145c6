//! A server and a client for the sync tests. Both respond to a connection on port 7000 and close it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use registry_client::{CacheOptions, Client};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// Responds with the pod name, and knows nothing about the registry. Exits at once on SIGTERM.
pub async fn serve() {
    let name = std::env::var("HOSTNAME").expect("the pod name");
    tokio::spawn(respond(move || name.clone()));
    signal(SignalKind::terminate()).expect("a signal handler").recv().await;
}

/// Calls the instances of `service` and the address `other` without retries. Responds with the count of each
/// response and error.
pub async fn balance(namespace: &str, service: &str, other: &str) {
    let client = Client::builder().env().build().expect("a configured client");
    let cache = client.cache_with(CacheOptions::new(service).namespace(namespace));
    while cache.pick().is_none() || call(other).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    let counts = Arc::new(Mutex::new(BTreeMap::<String, u64>::new()));
    let reported = counts.clone();
    tokio::spawn(respond(move || json!(*reported.lock().unwrap()).to_string()));
    loop {
        let picked = match cache.pick() {
            Some(instance) => call(&format!("{}:{}", instance.host, instance.port)).await,
            None => Err("no instance is up".into()),
        };
        for result in [picked, call(other).await] {
            let outcome = result.unwrap_or_else(|error| format!("error: {error}"));
            *counts.lock().unwrap().entry(outcome).or_default() += 1;
        }
        sleep(Duration::from_millis(25)).await;
    }
}

async fn respond(response: impl Fn() -> String) {
    let listener = TcpListener::bind("0.0.0.0:7000").await.expect("port 7000 is free");
    while let Ok((mut peer, _)) = listener.accept().await {
        let _ = peer.write_all(response().as_bytes()).await;
    }
}

async fn call(address: &str) -> Result<String, String> {
    let mut response = String::new();
    let exchange = async { TcpStream::connect(address).await?.read_to_string(&mut response).await };
    match timeout(Duration::from_secs(10), exchange).await {
        Ok(Ok(1..)) => Ok(response),
        failure => Err(format!("{address}: {failure:?}")),
    }
}
