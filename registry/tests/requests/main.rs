//! Request tests against three complete nodes in one process, over real connections.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr,
    reason = "test helpers fail by panicking"
)]

mod bad_input;
mod compat;
mod limits;
mod nodes;
mod ordinary_input;
mod reads;
mod writes;
