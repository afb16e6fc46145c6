//! Runs the binaries against a mock registry in the test process.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod admin;
mod commands;
mod input;
mod keep;
mod mock;
mod mock_admin;
mod operate;
mod plugin;
mod program;
mod run;
mod watch;
