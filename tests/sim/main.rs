//! Deterministic simulation of complete nodes, the client library and admin calls. It controls time, network,
//! disks and randomness, and derives all faults from a seed.
//!
//! ```console
//! SIM_SEED=7 cargo test --workspace --test sim invariants_hold -- --ignored --nocapture           # replay one seed
//! SIM_MINUTES=60 cargo test --profile campaign --workspace --test sim invariants_hold -- --ignored --nocapture    # new seeds for an hour
//! ```
//! The same seed gives the same run, except for the order of events within one millisecond. The checkers of
//! `registry_tests::check` verify each run's history.

mod campaign;
mod checks;
mod coverage;
mod environment;
mod failover;
mod fault;
mod firewall;
mod hosts;
// Release builds have no bug hooks.
#[cfg(debug_assertions)]
mod injected_bugs;
mod log;
mod nemesis;
mod network;
mod observer;
mod plan;
mod report;
mod run;
mod scenario;
mod witness;

use tikv_jemallocator::Jemalloc;

/// The node's own allocator, which makes a run a quarter faster.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;
