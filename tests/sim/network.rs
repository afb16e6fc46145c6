//! Dials and listens on the simulated network. The Raft tests in `registry/tests/raft` also include this
//! file.

use std::io;
use std::net::SocketAddr;

use futures::future::BoxFuture;
use registry::process::environment::{Bind, Listener};
use registry_client::transport::{ByteStream, Dial};

/// Opens streams in the simulated network.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SimulatedDial;

impl Dial for SimulatedDial {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let endpoint = endpoint.to_owned();
        Box::pin(async move {
            let stream = turmoil::net::TcpStream::connect(endpoint).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// Opens listeners in the simulated network.
#[derive(Debug)]
pub(crate) struct SimulatedBind;

impl Bind for SimulatedBind {
    fn bind(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_owned();
        Box::pin(async move {
            let listener = turmoil::net::TcpListener::bind(address).await?;
            Ok(Box::new(Accept(listener)) as Box<dyn Listener>)
        })
    }
}

struct Accept(turmoil::net::TcpListener);

impl Listener for Accept {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async {
            let (stream, from) = self.0.accept().await?;
            Ok((Box::new(stream) as Box<dyn ByteStream>, from))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
