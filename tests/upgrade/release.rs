//! The releases listed in `.ci/release/history`.

use std::path::PathBuf;

#[derive(Debug, Clone, Copy)]
pub struct Release {
    pub commit: &'static str,
    /// The highest feature level that its binaries support.
    pub level: u32,
}

impl Release {
    /// Oldest first.
    pub fn all() -> impl Iterator<Item = Self> {
        include_str!("../../.ci/release/history").lines().map(|line| {
            let fields: Vec<_> = line.split(' ').collect();
            Self { commit: fields[0], level: fields[2].parse().unwrap() }
        })
    }

    /// The first release has no backups, no fast failover and no feature level above 1.
    pub fn first() -> Self {
        Self::all().next().unwrap()
    }

    /// The directory of its binaries.
    pub fn binaries(self) -> PathBuf {
        std::env::var_os(format!("REGISTRY_RELEASE_{}", self.commit)).expect("use tests/upgrade/run").into()
    }
}
