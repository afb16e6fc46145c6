//! Detects when the process is close to its memory limit.
//!
//! Quotas bound the replicated state. This check protects a node whose quotas are too high for its memory:
//! all replicas would otherwise be killed together, and again when they replay the log.

use std::fs::read_to_string;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The share of the limit at which growth stops. The rest is for requests in flight and estimation errors.
const THRESHOLD_PERCENT: u64 = 85;

/// How long a sample of the memory usage is reused.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// cgroup v1 reports the absence of a limit as a number above this one.
const UNLIMITED: u64 = 1 << 62;

/// A limit on the anonymous resident memory of this process.
#[derive(Debug)]
pub struct MemoryLimit {
    bytes: u64,
    sample: Mutex<Sample>,
}

#[derive(Debug, Default)]
struct Sample {
    used: u64,
    taken_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl MemoryLimit {
    /// A limit of `bytes`.
    pub fn new(bytes: u64) -> Self {
        Self { bytes, sample: Mutex::default() }
    }

    /// Applies the `limits.memory_bytes` setting: unset means the cgroup's limit, and 0 means none.
    pub fn configured(bytes: Option<u64>) -> Option<Self> {
        bytes.or_else(cgroup_limit).filter(|bytes| *bytes > 0).map(Self::new)
    }

    /// The limit in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the memory in use leaves too little for a second copy of the state, which a follower holds while
    /// it installs a snapshot.
    pub fn is_near(&self, state_bytes: u64) -> bool {
        let mut sample = self.sample.lock();
        let now = Instant::now();
        if sample.taken_at.is_none_or(|at| now >= at + SAMPLE_INTERVAL) {
            sample.used = anonymous_bytes().unwrap_or(0);
            sample.taken_at = Some(now);
        }
        let used = sample.used;
        let is_near = used + state_bytes > self.bytes / 100 * THRESHOLD_PERCENT;
        if is_near && sample.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            sample.warned_at = Some(now);
            tracing::warn!(
                used,
                state_bytes,
                limit = self.bytes,
                "close to the memory limit; refusing registrations"
            );
        }
        is_near
    }
}

/// The lowest memory limit of this process's cgroup and its ancestors, in bytes.
fn cgroup_limit() -> Option<u64> {
    lowest_limit(Path::new("/sys/fs/cgroup"), &read_to_string("/proc/self/cgroup").ok()?)
}

fn lowest_limit(mount: &Path, memberships: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let file = match controllers {
            "" => "memory.max",
            "memory" => "memory.limit_in_bytes",
            _ => return None,
        };
        // In a container the mount point, which is the last ancestor, may itself be the process's cgroup.
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let values =
            groups.filter_map(|group| read_to_string(mount.join(controllers).join(group).join(file)).ok());
        values.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    memberships.lines().filter_map(limit_of).filter(|limit| *limit < UNLIMITED).min()
}

/// Resident memory that the kernel cannot reclaim by dropping file pages.
pub fn anonymous_bytes() -> Option<u64> {
    let status = read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, value) in files {
            let path = mount.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{value}\n")).unwrap();
        }
        lowest_limit(mount.path(), memberships)
    }

    #[test]
    fn finds_the_lowest_limit_in_both_cgroup_versions() {
        assert_eq!(limit("0::/\n", &[("memory.max", "512")]), Some(512));
        assert_eq!(limit("0::/a/b\n", &[("a/b/memory.max", "900"), ("a/memory.max", "700")]), Some(700));
        assert_eq!(limit("0::/a\n", &[("a/memory.max", "max")]), None);
        let v1 = "5:cpu:/pod\n4:memory:/pod\n0::/\n";
        assert_eq!(limit(v1, &[("memory/memory.limit_in_bytes", "256")]), Some(256));
        assert_eq!(limit(v1, &[("memory/pod/memory.limit_in_bytes", "9223372036854771712")]), None);
    }

    #[test]
    fn compares_usage_with_the_limit() {
        assert!(MemoryLimit::new(4_096).is_near(0));
        assert!(!MemoryLimit::new(1 << 50).is_near(0));
        assert!(MemoryLimit::new(1 << 50).is_near(1 << 50), "a second copy of the state must fit");
    }
}
