//! The source of every binary in this package. Each runs the fuzz target with its own name.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

#[path = "../targets.rs"]
mod targets;

static TARGET: LazyLock<targets::Target> = LazyLock::new(|| {
    let name = env!("CARGO_BIN_NAME");
    targets::TARGETS.into_iter().find(|target| target.name == name).expect("a target of this name")
});

fuzz_target!(|input: &[u8]| {
    (TARGET.run)(input);
});
