use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::process::environment::Environment;

#[derive(Default)]
struct Fake(AtomicBool);

impl Health for Fake {
    fn readiness(&self) -> Result<(), String> {
        if self.0.load(Ordering::SeqCst) { Ok(()) } else { Err("waiting for b".to_owned()) }
    }

    fn metrics(&self) -> String {
        "# EOF\n".to_owned()
    }
}

async fn get(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

#[tokio::test]
async fn liveness_is_independent_and_readiness_gives_a_reason() {
    let listener = Environment::system().bind.bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap();
    let health = Arc::new(Fake::default());
    let server = tokio::spawn(serve(listener, health.clone()));

    assert!(get(address, "/livez").await.starts_with("HTTP/1.1 200"));
    let unready = get(address, "/readyz").await;
    assert!(unready.starts_with("HTTP/1.1 503") && unready.ends_with("waiting for b\n"), "{unready}");
    health.0.store(true, Ordering::SeqCst);
    assert!(get(address, "/readyz").await.starts_with("HTTP/1.1 200"));
    let metrics = get(address, "/metrics").await;
    assert!(metrics.contains("application/openmetrics-text") && metrics.ends_with("# EOF\n"), "{metrics}");
    assert!(get(address, "/other").await.starts_with("HTTP/1.1 404"));
    server.abort();
}

#[tokio::test]
async fn per_address_limit_does_not_affect_other_addresses() {
    let listener = Environment::system().bind.bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap();
    let server = tokio::spawn(serve(listener, Arc::new(Fake::default())));
    let mut idle = Vec::new();
    for _ in 0..MAX_CONNECTIONS_PER_ADDRESS {
        idle.push(TcpStream::connect(address).await.unwrap());
    }
    let mut refused = TcpStream::connect(address).await.unwrap();
    assert_eq!(refused.read(&mut [0]).await.unwrap_or(0), 0, "the connection is closed immediately");

    let other = tokio::net::TcpSocket::new_v4().unwrap();
    other.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut probe = other.connect(address).await.unwrap();
    probe.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut text = String::new();
    probe.read_to_string(&mut text).await.unwrap();
    assert!(text.starts_with("HTTP/1.1 200"), "{text}");
    server.abort();
}

#[tokio::test(start_paused = true)]
async fn idle_connection_times_out() {
    let (mut client, stream) = tokio::io::duplex(64);
    let slot = ConnectionSlots::new(1, 1).take([127, 0, 0, 1].into()).unwrap();
    let mut connection = TimedConnection {
        stream: Box::new(stream),
        expiry: Box::pin(sleep(CONNECTION_LIFETIME)),
        _slot: slot,
    };
    client.write_all(b"GET").await.unwrap();
    assert_eq!(connection.read(&mut [0; 8]).await.unwrap(), 3);
    let started = Instant::now();
    assert_eq!(connection.read(&mut [0; 8]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert!(started.elapsed() <= CONNECTION_LIFETIME + Duration::from_millis(1));
}
