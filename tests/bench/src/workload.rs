//! Workloads. Each one checks the responses, and fails instead of reporting a rate of errors.

pub mod failover;
pub mod fill;
pub mod hold;
pub mod rate;
pub mod watch;
