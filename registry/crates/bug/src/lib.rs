//! Deliberate bugs that each disable one safeguard, to verify that a test detects it.
//!
//! Code guards a safeguard with `bug("name")`, and `tests/bugs.rs` lists the test that must fail for each
//! name. An environment variable, read once, selects the bug. This needs no rebuild per bug, and works the
//! same way in unit tests, in the pure crates (which have no composition root) and in real processes.
//!
//! Without debug assertions, [`bug`] is the constant `false`, so the compiler removes these branches and
//! their names.

/// The environment variable that selects a bug.
pub const VARIABLE: &str = "REGISTRY_BUG";

/// Whether the named bug is enabled.
#[cfg(debug_assertions)]
pub fn bug(name: &str) -> bool {
    static SELECTED: std::sync::OnceLock<Option<String>> = std::sync::OnceLock::new();
    SELECTED.get_or_init(|| std::env::var(VARIABLE).ok()).as_deref() == Some(name)
}

/// Always false in release builds.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn bug(_name: &str) -> bool {
    false
}
