//! Resolves a target, applies the policy and runs the probe.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::policy::known_addresses;
use crate::{Outcome, Policy, Probe, Protocol, Verdict, protocols, tls};

/// Concurrent name lookups. Each occupies a thread and cannot be cancelled.
const MAX_LOOKUPS: usize = 64;
/// Addresses of one name that a probe tries.
const MAX_ADDRESSES: usize = 4;
/// Delay before the next address is tried in parallel (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A connection to a target.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A real or simulated network.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Opens a plain TCP connection.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Resolves a name, by default with the system resolver. Not called for IP addresses.
    fn resolve(&self, host: String) -> BoxFuture<'static, io::Result<Vec<IpAddr>>> {
        Box::pin(
            async move { Ok(tokio::net::lookup_host((host, 0)).await?.map(|found| found.ip()).collect()) },
        )
    }
}

/// Runs probes. Clones share the limit on name lookups.
#[derive(Debug, Clone)]
pub struct Prober {
    policy: Arc<Policy>,
    network: Arc<dyn Network>,
    tls: Arc<tls::Connector>,
    lookups: Arc<Semaphore>,
}

impl Prober {
    /// Creates a prober that trusts the certificates in `ca_file` and the system's roots.
    ///
    /// # Errors
    /// The file is unreadable or contains no valid certificate.
    pub fn new(policy: Policy, network: Arc<dyn Network>, ca_file: Option<&Path>) -> io::Result<Self> {
        let tls = Arc::new(tls::Connector::new(ca_file)?);
        Ok(Self { policy: policy.into(), network, tls, lookups: Semaphore::new(MAX_LOOKUPS).into() })
    }

    /// Refuses a probe that could never be sent. Performs no I/O.
    pub fn admit(&self, probe: &Probe) -> Result<(), String> {
        if probe.port == 0 {
            return Err("the target needs a port".into());
        }
        self.policy.admit(&probe.instance_host, &probe.host).map_err(|denied| denied.to_string())?;
        if let Some(options) = &probe.tls {
            tls::server_name(probe, options)?;
        }
        if let Protocol::Http(request) = &probe.protocol {
            protocols::http_request(probe, request)?;
        }
        Ok(())
    }

    /// Runs a probe within its timeout.
    pub async fn run(&self, probe: &Probe) -> Outcome {
        let deadline = Instant::now() + probe.timeout;
        let addresses = match timeout_at(deadline, self.addresses(probe)).await {
            Ok(Ok(addresses)) => addresses,
            Ok(Err(outcome)) => return outcome,
            Err(_) => return Verdict::Inconclusive.because("name resolution timed out"),
        };
        match timeout_at(deadline, Box::pin(self.exchange(probe, addresses, deadline))).await {
            Ok(Ok(outcome) | Err(outcome)) => outcome,
            Err(_) => Verdict::Unreachable.because(format_args!("no response within {:?}", probe.timeout)),
        }
    }

    /// The probe connects to exactly these addresses, so a later DNS answer cannot bypass the policy.
    async fn addresses(&self, probe: &Probe) -> Result<Vec<IpAddr>, Outcome> {
        let target = self.resolve(&probe.host).await?;
        let selected = if probe.host.eq_ignore_ascii_case(&probe.instance_host) {
            self.policy.select(&target, &target)
        } else {
            self.policy.select(&self.resolve(&probe.instance_host).await?, &target)
        };
        selected.map_err(|denied| Verdict::Forbidden.because(denied))
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, Outcome> {
        if let Some(addresses) = known_addresses(host) {
            return Ok(addresses);
        }
        let permit = self.lookups.clone().acquire_owned().await;
        let lookup = self.network.resolve(host.into());
        // The task keeps the permit after the probe has timed out.
        let task = tokio::spawn(async move {
            let _permit = permit;
            lookup.await
        });
        match task.await {
            Ok(Ok(addresses)) => Ok(addresses),
            Ok(Err(error)) if !is_resolver_failure(&error) => {
                Err(Verdict::Unreachable.because("unknown host name"))
            }
            _ => Err(Verdict::Inconclusive.because("name resolution is unavailable")),
        }
    }

    async fn exchange(
        &self,
        probe: &Probe,
        addresses: Vec<IpAddr>,
        deadline: Instant,
    ) -> Result<Outcome, Outcome> {
        let mut stream = self.connect(addresses, probe.port).await?;
        if let Some(options) = &probe.tls {
            stream = self.tls.connect(probe, options, stream).await?;
        }
        let outcome = match &probe.protocol {
            Protocol::Tcp => Ok(Verdict::Passing.because("TCP connection accepted")),
            Protocol::Http(request) => protocols::http(probe, request, stream, deadline).await,
            Protocol::Grpc { service } => protocols::grpc(probe, service, stream).await,
        };
        outcome.map_err(|_| Verdict::Failed.because("invalid or incomplete response"))
    }

    async fn connect(&self, addresses: Vec<IpAddr>, port: u16) -> Result<Box<dyn Stream>, Outcome> {
        let mut remaining = addresses.into_iter().take(MAX_ADDRESSES);
        let mut attempts = FuturesUnordered::new();
        // A conclusive failure takes precedence: this node may lack one address family.
        let mut failure = Verdict::Inconclusive.because("the registry node cannot open a socket");
        loop {
            attempts.extend(remaining.next().map(|address| self.network.connect((address, port).into())));
            tokio::select! {
                biased;
                attempt = attempts.next() => match attempt {
                    Some(Ok(stream)) => return Ok(stream),
                    Some(Err(error)) if is_local(&error) || failure.verdict == Verdict::Refused => {}
                    Some(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                        failure = Verdict::Refused.because("connection refused");
                    }
                    Some(Err(error)) => failure = Verdict::Unreachable.because(error.kind()),
                    None => return Err(failure),
                },
                () = sleep(NEXT_ADDRESS_AFTER), if remaining.len() > 0 => {}
            }
        }
    }
}

fn is_local(error: &io::Error) -> bool {
    let local =
        [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| local.contains(&errno))
}

/// The standard library exposes EAI_AGAIN only through the message of glibc or musl.
fn is_resolver_failure(error: &io::Error) -> bool {
    let message = error.to_string();
    error.raw_os_error().is_some() || message.contains("Temporary failure") || message.contains("Try again")
}

#[cfg(test)]
#[path = "prober_test.rs"]
mod tests;
