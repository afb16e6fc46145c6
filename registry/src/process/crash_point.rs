//! Crash injection for recovery tests. Disabled in builds without debug assertions.

use std::sync::Arc;

/// The environment variable that selects a crash point.
pub const VARIABLE: &str = "REGISTRY_CRASH_POINT";

/// The enabled crash point, if any.
#[derive(Debug, Clone, Default)]
pub struct CrashPoint {
    name: Option<Arc<str>>,
}

impl CrashPoint {
    /// Enables the named crash point in debug builds.
    pub fn at(name: &str) -> Self {
        Self { name: cfg!(debug_assertions).then(|| name.into()) }
    }

    /// Aborts the process if this crash point is enabled.
    pub fn pass(&self, place: &str) {
        self.pass_if(place, || true);
    }

    /// Like [`pass`](Self::pass), with a condition that is evaluated only if the crash point is enabled.
    pub fn pass_if(&self, place: &str, condition: impl FnOnce() -> bool) {
        if self.name.as_deref() == Some(place) && condition() {
            tracing::warn!(place, "crash point");
            std::process::abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_enabled_crash_point_aborts() {
        CrashPoint::default().pass("a");
        CrashPoint::at("a").pass("b");
        CrashPoint::at("a").pass_if("a", || false);
    }
}
