//! The TCP readiness probe.

use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Short compared with a program's startup, yet cheap when connections are refused.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// On one machine, a connection is accepted or refused immediately.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether `HOST:PORT` accepts a connection.
pub(super) async fn accepts(address: &str) -> bool {
    let Ok(Ok(stream)) = timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await else { return false };
    // Without a listener, the kernel may pick the target port as the source port and connect the socket to
    // itself.
    let is_self_connection =
        stream.local_addr().is_ok_and(|own| stream.peer_addr().is_ok_and(|peer| own == peer));
    if is_self_connection {
        // A normal close would leave the port in TIME_WAIT and unavailable to the program for a minute.
        let _ = stream.set_zero_linger();
    }
    !is_self_connection
}

/// Waits until `HOST:PORT` accepts a connection, without a timeout.
pub(super) async fn wait_until_accepting(address: &str) {
    while !accepts(address).await {
        sleep(PROBE_INTERVAL).await;
    }
}
