//! Named points at which tests abort the operator, to check that the next process finishes the work.
//!
//! Crash points are disabled in builds without debug assertions, regardless of the environment. With a marker
//! file, a crash point fires only once, so that the restarted process gets past it.

use std::path::PathBuf;
use std::sync::Arc;

/// The environment variable that names the crash point.
pub const VARIABLE: &str = "REGISTRY_OPERATOR_CRASH_AT";

/// The environment variable that names the marker file. The file outlives the container but not the pod.
pub const MARKER_VARIABLE: &str = "REGISTRY_OPERATOR_CRASH_MARKER";

/// The crash point that is armed in this process, if any.
#[derive(Debug, Clone, Default)]
pub struct CrashPoint {
    name: Option<Arc<str>>,
    marker: Option<Arc<PathBuf>>,
}

impl CrashPoint {
    /// Arms the named crash point, only once if `marker` is given. Has no effect without debug assertions.
    pub fn at(name: &str, marker: Option<PathBuf>) -> Self {
        Self { name: cfg!(debug_assertions).then(|| name.into()), marker: marker.map(Arc::new) }
    }

    /// Reads the configuration from [`VARIABLE`] and [`MARKER_VARIABLE`].
    pub fn from_environment() -> Self {
        let marker = std::env::var_os(MARKER_VARIABLE).map(PathBuf::from);
        std::env::var(VARIABLE)
            .ok()
            .filter(|name| !name.is_empty())
            .map(|name| Self::at(&name, marker))
            .unwrap_or_default()
    }

    /// Aborts the process, as `kill -9` would, if `place` is the armed crash point.
    pub fn pass(&self, place: &str) {
        if self.should_crash(place) {
            tracing::warn!(place, "crash point");
            std::process::abort();
        }
    }

    /// Also writes the marker, which disarms the crash point.
    fn should_crash(&self, place: &str) -> bool {
        if self.name.as_deref() != Some(place) {
            return false;
        }
        match self.marker.as_deref() {
            None => true,
            // If the marker cannot be written, skip the crash rather than crash forever.
            Some(marker) => !marker.exists() && std::fs::write(marker, place).is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_armed_point_crashes() {
        CrashPoint::default().pass("a");
        CrashPoint::at("a", None).pass("b");
        assert!(CrashPoint::at("a", None).should_crash("a"));
    }

    #[test]
    fn marker_limits_a_point_to_one_crash() {
        let directory = tempfile::tempdir().unwrap();
        let point = || CrashPoint::at("a", Some(directory.path().join("marker")));
        assert!(point().should_crash("a"));
        assert!(!point().should_crash("a"));
        assert!(!CrashPoint::at("a", Some(directory.path().join("missing/marker"))).should_crash("a"));
    }
}
