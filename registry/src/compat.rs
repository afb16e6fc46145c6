//! Public paths and methods of earlier releases. The node itself does not use them.

#![allow(missing_docs, reason = "the items are documented at their current paths")]

mod cluster;
mod methods;
mod service;
mod unwind;

pub use self::cluster::*;
pub use self::service::{request, server};
pub use crate::api::http;
pub use crate::process::{crash_point, descriptors, environment, exit, hosts_file, shutdown, telemetry};
pub use crate::raft::read_index;
