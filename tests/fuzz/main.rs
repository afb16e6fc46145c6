//! Everything that decodes bytes from outside is given bytes that nobody meant to write: it refuses them, or what it
//! accepts makes sense. No panic, no endless loop, no memory out of proportion.
//!
//! Each target runs the inputs of `corpus/`, then some thousand changed ones. `FUZZ_SECONDS=60` goes on for so long,
//! `FUZZ_SEED` repeats a run; an input that fails is written beside the corpus, to be kept there once its bug is
//! fixed. `REWRITE=1` makes the inputs anew that [`seeds`] makes. For libFuzzer see `cargo-fuzz/Cargo.toml`.

mod driver;
mod mutate;
mod seeds;
// By its path, so that `cargo-fuzz/` finds the files beside it in the same way.
#[path = "targets.rs"]
mod targets;
mod wire;

use peak_alloc::PeakAlloc;

/// Tells what an input makes a target allocate.
#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

macro_rules! targets {
    ($($name:ident),*) => {
        $(#[test]
        fn $name() {
            driver::run(stringify!($name));
        })*

        #[test]
        fn every_target_runs() {
            assert_eq!(targets::TARGETS.map(|target| target.name), [$(stringify!($name)),*]);
        }
    };
}

targets!(
    backup,
    client_request,
    node_request,
    log_segments,
    log_entry,
    snapshot,
    configuration,
    consul_body,
    consul_url,
    consul_filter,
    dns_query
);
