//! Installs and runs third-party programs.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use registry_tests::ports::free_port;
use registry_tests::repository::root;
use registry_tests::wait::WAIT_TIMEOUT;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

/// The stdout of a command that must succeed.
pub async fn output(command: &mut Command) -> String {
    let output =
        command.kill_on_drop(true).output().await.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}: {}\n{stdout}\n{stderr}", output.status);
    stdout.trim().to_owned()
}

pub async fn from_conda(name: &str) -> PathBuf {
    Path::new(&output(Command::new(root().join("tests/interop/tool")).arg(name)).await).join(name)
}

pub async fn from_debian(package: &str, name: &str) -> PathBuf {
    output(Command::new(root().join("tests/interop/debian-tool")).args([package, name])).await.into()
}

pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

/// A background process. It is killed on drop, and its log is printed if the test fails.
pub struct Program {
    child: Child,
    log: NamedTempFile,
}

impl Program {
    /// Starts with only `PATH` in the environment, so that proxy and `CONSUL_*` variables cannot redirect it.
    pub fn start(command: &mut Command) -> Self {
        let log = NamedTempFile::new().unwrap();
        let handle = || log.as_file().try_clone().unwrap();
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command.stdin(Stdio::null()).stdout(handle()).stderr(handle()).kill_on_drop(true);
        Self { child: command.spawn().unwrap(), log }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub async fn terminate(&mut self) -> ExitStatus {
        let pid = Pid::from_raw(self.child.id().unwrap().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        tokio::time::timeout(WAIT_TIMEOUT, self.child.wait()).await.expect("a graceful shutdown").unwrap()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("--- client log ---\n{}", self.log());
        }
    }
}
