//! Skews the wall clock of a node without affecting its monotonic clock.
//!
//! Uses Debian's libfaketime, which intercepts the C library's time functions.

use std::path::{Path, PathBuf};

use crate::node::Node;

/// The wall clock of one node.
#[derive(Debug)]
pub struct WallClock {
    /// Read by libfaketime once a second.
    file: PathBuf,
}

impl WallClock {
    /// Gives each node its own clock, initially correct. Call it before they start. Panics without
    /// libfaketime.
    pub fn attach(nodes: &mut [Node]) -> Vec<Self> {
        let library = &library();
        let attach = |node: &mut Node| {
            let clock = Self { file: node.log.with_extension("clock") };
            clock.set(0);
            clock.environment(library).into_iter().for_each(|(key, value)| node.set_env(key, value));
            clock
        };
        nodes.iter_mut().map(attach).collect()
    }

    /// Sets the offset from the real time in seconds. The node sees it within a second.
    pub fn set(&self, seconds: i64) {
        // Write and rename, so that the node never reads a partial file.
        let new = self.file.with_extension("new");
        std::fs::write(&new, format!("{seconds:+}\n")).expect("the directory is writable");
        std::fs::rename(&new, &self.file).expect("the directory is writable");
    }

    fn environment(&self, library: &Path) -> [(&'static str, String); 6] {
        [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            // Share no state with other processes, and leave file timestamps alone.
            ("FAKETIME_DISABLE_SHM", "1".into()),
            ("NO_FAKE_STAT", "1".into()),
        ]
    }
}

/// The path of the thread-safe build of libfaketime.
fn library() -> PathBuf {
    let path = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    assert!(Path::new(&path).exists(), "{path} is missing: install the Debian package libfaketime");
    path.into()
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, SystemTime, UNIX_EPOCH};

    use super::*;

    #[test]
    #[ignore = "needs libfaketime"]
    fn program_sees_the_skewed_time() {
        let library = &library();
        let directory = tempfile::tempdir().unwrap();
        let clock = WallClock { file: directory.path().join("clock") };
        for offset in [-3_600, 3_600] {
            clock.set(offset);
            let output = Command::new("date").arg("+%s").envs(clock.environment(library)).output().unwrap();
            let seen: i64 = String::from_utf8(output.stdout).unwrap().trim().parse().unwrap();
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
            let off = seen - i64::try_from(now.as_secs()).unwrap() - offset;
            assert!(off.unsigned_abs() < Duration::from_secs(60).as_secs(), "it is {off} s off");
        }
    }
}
