//! Injectable clocks, networking and randomness.
//!
//! The composition root passes an [`Environment`] to every component, so that a simulation can replace all
//! three. Timers use `tokio::time`, which the simulation controls directly.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use registry_client::transport::{ByteStream, Dial, Resolve, SystemResolver, TcpDial};

use super::bind::TcpBind;
use super::crash_point::CrashPoint;

/// A node's clocks, network and randomness, shared by all clones.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The clocks that `tokio::time` lacks.
    pub clock: Arc<dyn Clock>,
    /// Opens streams to other nodes.
    pub dial: Arc<dyn Dial>,
    /// Opens listeners.
    pub bind: Arc<dyn Bind>,
    /// The source of unpredictable random numbers.
    pub random: Arc<dyn Random>,
    /// The crash point that a test has enabled.
    pub crash: CrashPoint,
}

impl Environment {
    /// The operating system's environment.
    pub fn system() -> Self {
        Self::with_names(Arc::new(SystemResolver))
    }

    /// The operating system's environment with a custom resolver.
    pub fn with_names(resolver: Arc<dyn Resolve>) -> Self {
        Self {
            clock: Arc::new(SystemClock),
            dial: Arc::new(TcpDial::new(resolver)),
            bind: Arc::new(TcpBind),
            random: Arc::new(SystemRandom),
            crash: CrashPoint::default(),
        }
    }
}

/// Clocks other than the monotonic clock of `tokio::time`.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// The time since boot, including time spent suspended (CLOCK_BOOTTIME).
    fn boot(&self) -> Duration;
    /// The wall clock in Unix milliseconds. Consensus and lease timing must not depend on it.
    fn unix_ms(&self) -> u64;
}

/// Opens listeners.
pub trait Bind: fmt::Debug + Send + Sync + 'static {
    /// Binds `HOST:PORT`; port 0 selects a free port.
    fn bind(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

/// Accepts byte streams.
pub trait Listener: Send + 'static {
    /// Returns the next connection and its remote address.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>>;
    /// The bound address.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// Unpredictable random values for lease IDs, epochs and disk IDs.
pub trait Random: fmt::Debug + Send + Sync + 'static {
    /// 64 random bits, never 0.
    fn nonzero_u64(&self) -> u64;
    /// A random UUID in hyphenated form.
    fn uuid(&self) -> String;
}

#[derive(Debug)]
struct SystemClock;

impl Clock for SystemClock {
    fn boot(&self) -> Duration {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
    }

    fn unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

#[derive(Debug)]
struct SystemRandom;

impl Random for SystemRandom {
    fn nonzero_u64(&self) -> u64 {
        rand::random_range(1..=u64::MAX)
    }

    fn uuid(&self) -> String {
        uuid::Uuid::new_v4().to_string()
    }
}
