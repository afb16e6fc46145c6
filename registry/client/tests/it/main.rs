//! Tests the client against an in-process mock registry.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod cache;
mod calls;
mod mock;
mod net;
mod pool;
mod registration;
mod restore;
mod security;
mod transport;
mod watch;
