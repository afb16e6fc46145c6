//! The lifetime and sharing of a channel's connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use registry_client::transport::{ByteStream, Channel, ConnectionOptions, Dial};
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;

use crate::net::{DialMode, Net};

#[test]
fn connection_outlives_the_runtime_of_its_caller() {
    let (long_lived, short_lived) = (Runtime::new().unwrap(), Runtime::new().unwrap());
    let net = Net::default();
    net.add("a:1", Routes::default());
    let options = ConnectionOptions::default();
    let channel = Channel::on(Some(long_lived.handle().clone()), Arc::new(net), "a:1", options);
    let first = short_lived.block_on(channel.connection()).unwrap();
    drop(short_lived);
    let later = long_lived.block_on(channel.connection()).unwrap();
    assert!(later.is_same(&first), "the first connection is still open");
}

/// A network whose dials take longer than the callers' timeout.
#[derive(Debug)]
struct SlowNet {
    net: Net,
    dials: AtomicUsize,
}

impl Dial for SlowNet {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        self.dials.fetch_add(1, Ordering::Relaxed);
        let dialing = self.net.dial(endpoint);
        Box::pin(async move {
            sleep(Duration::from_millis(200)).await;
            dialing.await
        })
    }
}

#[tokio::test]
async fn cancelled_dial_continues_for_the_next_call() {
    let net = Net::default();
    net.add("a:1", Routes::default());
    let slow = Arc::new(SlowNet { net, dials: AtomicUsize::new(0) });
    let channel = Channel::new(slow.clone(), "a:1", ConnectionOptions::default());
    let mut calls = 0;
    while timeout(Duration::from_millis(50), channel.connection()).await.is_err() {
        calls += 1;
        assert!(calls < 100, "no call ever gets a connection");
    }
    assert!(calls > 0);
    assert_eq!(slow.dials.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn unobserved_dial_failure_does_not_fail_the_next_call() {
    let net = Net::default();
    net.add("a:1", Routes::default());
    net.kill("a:1");
    let slow = Arc::new(SlowNet { net: net.clone(), dials: AtomicUsize::new(0) });
    let channel = Channel::new(slow.clone(), "a:1", ConnectionOptions::default());
    assert!(timeout(Duration::from_millis(50), channel.connection()).await.is_err());
    // Wait for the dial to fail.
    sleep(Duration::from_millis(400)).await;
    net.set("a:1", DialMode::Up);
    channel.connection().await.unwrap();
}
