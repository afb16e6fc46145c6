//! Tests of the log's public API, almost all on the simulated disk.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking, its helpers too")]

mod basics;
mod corruption;
mod crash;
mod failure;
mod model;
mod space;
mod support;
mod threads;
