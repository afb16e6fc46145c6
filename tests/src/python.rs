//! Runs Python with grpcio, for tests of clients in another language.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The interpreter named by `REGISTRY_TEST_PYTHON`, or `python3`.
///
/// # Panics
/// If it cannot import `grpc_tools`.
pub fn python() -> PathBuf {
    let python = PathBuf::from(std::env::var_os("REGISTRY_TEST_PYTHON").unwrap_or("python3".into()));
    let import = Command::new(&python).args(["-c", "import grpc_tools"]).output();
    assert!(
        import.is_ok_and(|output| output.status.success()),
        "{} cannot import grpc_tools: install grpcio-tools, or set REGISTRY_TEST_PYTHON",
        python.display()
    );
    python
}

/// Runs Python, and panics with its output if it fails.
pub fn run(python: &Path, configure: impl FnOnce(&mut Command)) -> Output {
    let mut command = Command::new(python);
    configure(&mut command);
    let output = command.output().expect("python starts");
    assert!(
        output.status.success(),
        "{command:?}: {}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    output
}
