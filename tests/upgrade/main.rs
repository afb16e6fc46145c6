//! Compatibility with released versions. The ignored tests need released binaries; `tests/upgrade/run` builds
//! them and runs everything.

mod access;
mod checks;
mod failover;
mod finalize;
mod fixtures;
mod release;
mod restore;
mod rolling;
#[allow(dead_code, reason = "shared with the fault tests")]
#[path = "../faults/run.rs"]
mod run;
mod support;
