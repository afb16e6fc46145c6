//! Ports for programs that a test starts.

use std::net::Ipv4Addr;

use tokio::net::TcpSocket;

/// Reserves a loopback port, so that the kernel does not assign it elsewhere before the test's program binds
/// it.
pub fn free_port() -> u16 {
    let reservation = TcpSocket::new_v4().expect("a socket");
    // This socket never listens, so a server that also sets `SO_REUSEADDR` can bind the same port.
    reservation.set_reuseaddr(true).expect("SO_REUSEADDR is supported");
    reservation.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    let port = reservation.local_addr().expect("the socket is bound").port();
    // Keep the reservation until this process exits.
    std::mem::forget(reservation);
    port
}
