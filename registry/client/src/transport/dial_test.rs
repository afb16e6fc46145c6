//! Dialing over loopback with a fake resolver.

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::*;

/// The addresses that the fake resolver returns, and its lookup count.
#[derive(Debug, Default)]
struct Names {
    addresses: Mutex<Vec<SocketAddr>>,
    lookups: AtomicUsize,
    /// If set, each lookup waits for a notification.
    gate: Option<Notify>,
}

impl Names {
    fn set(&self, addresses: &[SocketAddr]) {
        *self.addresses.lock() = addresses.to_vec();
    }
}

/// A resolver backed by shared [`Names`].
#[derive(Debug, Clone)]
struct FakeResolver(Arc<Names>);

impl Resolve for FakeResolver {
    fn resolve(&self, _: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let names = self.0.clone();
        Box::pin(async move {
            names.lookups.fetch_add(1, Ordering::Relaxed);
            if let Some(gate) = &names.gate {
                gate.notified().await;
            }
            let addresses = names.addresses.lock().clone();
            if addresses.is_empty() {
                return Err(io::Error::new(io::ErrorKind::NotFound, "no such name"));
            }
            Ok(addresses)
        })
    }
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// An address that refuses connections.
async fn refusing() -> SocketAddr {
    listener().await.1
}

#[tokio::test]
async fn every_dial_resolves_the_name_again() {
    let names = Arc::new(Names::default());
    let dial = TcpDial::new(Arc::new(FakeResolver(names.clone())));
    let error = dial.dial("pod:1").await.err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::NotFound, "a failure is reported but not cached");
    let (first, address) = listener().await;
    names.set(&[address]);
    let (_, accepted) = tokio::join!(dial.dial("pod:1"), first.accept());
    accepted.unwrap();
    let (second, address) = listener().await;
    names.set(&[address]);
    let (stream, accepted) = tokio::join!(dial.dial("pod:1"), second.accept());
    stream.unwrap();
    accepted.unwrap();
    assert_eq!(names.lookups.load(Ordering::Relaxed), 3);
}

#[tokio::test]
async fn all_addresses_of_a_name_are_tried() {
    let names = Arc::new(Names::default());
    let dial = TcpDial::new(Arc::new(FakeResolver(names.clone())));
    let (_good, address) = listener().await;
    // 192.0.2.0/24 is reserved for documentation, so the address is silent or unreachable.
    let silent = SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 9));
    for _ in 0..4 {
        names.set(&[refusing().await, silent, address]);
        let started = Instant::now();
        dial.dial("pod:1").await.unwrap();
        // Waiting for the silent address would take minutes.
        assert!(started.elapsed() < Duration::from_secs(20), "{:?}", started.elapsed());
    }
}

#[tokio::test]
async fn cancelled_dials_share_one_lookup_with_the_next_dial() {
    let names = Arc::new(Names { gate: Some(Notify::new()), ..Names::default() });
    let dial = TcpDial::new(Arc::new(FakeResolver(names.clone())));
    let (_listener, address) = listener().await;
    names.set(&[address]);
    for _ in 0..20 {
        assert!(timeout(Duration::from_millis(5), dial.dial("pod:1")).await.is_err());
    }
    assert_eq!(names.lookups.load(Ordering::Relaxed), 1, "twenty dials share one lookup");
    names.gate.as_ref().unwrap().notify_one();
    dial.dial("pod:1").await.unwrap();
    assert_eq!(names.lookups.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn lookups_of_different_names_run_concurrently() {
    let names = Arc::new(Names { gate: Some(Notify::new()), ..Names::default() });
    let dial = TcpDial::new(Arc::new(FakeResolver(names.clone())));
    for name in ["a:1", "b:1"] {
        assert!(timeout(Duration::from_millis(5), dial.dial(name)).await.is_err());
    }
    assert_eq!(names.lookups.load(Ordering::Relaxed), 2);
}
