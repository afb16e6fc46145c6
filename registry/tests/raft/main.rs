//! Raft nodes in one process, connected over loopback, without the rest of the server.

#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stderr, reason = "a test fails by panicking")]

mod cluster;
mod consensus;
mod doubles;
mod membership;
#[path = "../../../tests/sim/network.rs"]
mod network;
mod partition;
mod rounds;
mod single_node;
mod snapshots;
