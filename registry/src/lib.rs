//! One node of the registry.
//!
//! The modules are layers, listed from top to bottom. A module imports only from the rows below its own.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`node`], [`dev`] | The composition root; the local development cluster |
//! | [`api`] | Listeners and protocol adapters |
//! | [`service`], [`recovery`] | Transport-neutral request handling; offline restore and recovery |
//! | `checks` | The leader's health check timers and probes |
//! | [`cluster`], [`lease`], [`watch`] | Membership, lease expiry and change delivery |
//! | [`raft`] | Replication, storage and peer connections |
//! | [`certificates`], `fairness`, [`metrics`], [`process`] | `registry tls`, pacing and budgets, instrumentation and operating system resources |
//! | [`config`] | Node configuration |
//! | [`model`] | Request validation and conversion to the types of `registry-state` |
//! | [`error`], `thread_safe` | Typed errors and their wire encoding; a compile-time aid |

pub mod api;
pub mod certificates;
mod checks;
pub mod cluster;
pub mod config;
pub mod dev;
pub mod error;
mod fairness;
pub mod lease;
pub mod metrics;
pub mod model;
pub mod node;
pub mod process;
pub mod raft;
pub mod recovery;
pub mod service;
mod thread_safe;
pub mod watch;

mod compat;
#[doc(hidden)]
pub use compat::*;

#[cfg(test)]
mod testbed;
