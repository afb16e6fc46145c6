//! Whole nodes in a simulation that owns time, network, disks and chance: the programs of a real cluster, its
//! client library and administration, under faults that follow from one number.
//!
//! ```console
//! SIM_SEED=7 cargo test --workspace --test sim no_promise -- --ignored --nocapture           # that run again, with its log
//! SIM_MINUTES=60 cargo test --profile campaign --workspace --test sim no_promise -- --ignored --nocapture    # new seeds for an hour
//! ```
//! The same seed gives the same run; only what happens within one millisecond may come in another order. What a run saw is
//! judged by `registry_tests::check`, one kind of promise a file.

mod campaign;
mod checks;
mod failover;
mod fault;
mod firewall;
mod hosts;
mod log;
mod marks;
mod nemesis;
mod network;
// A release has no bugs of this kind.
#[cfg(debug_assertions)]
mod on_purpose;
mod plan;
mod report;
mod run;
mod scenario;
mod scout;
mod witness;
mod world;

use tikv_jemallocator::Jemalloc;

/// That of the node. A run takes a quarter less time with it.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;
