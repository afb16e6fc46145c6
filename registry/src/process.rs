//! Operating system resources and the life cycle of the process.

pub(crate) mod bind;
pub(crate) mod budgets;
pub mod crash_point;
pub mod descriptors;
pub mod environment;
pub mod exit;
pub(crate) mod file_work;
pub mod hosts_file;
pub mod memory;
pub mod peer_tls;
pub mod shutdown;
pub mod telemetry;
