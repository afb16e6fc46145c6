//! Runs external commands and captures their output.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Timeout for any single command, including `helm install --wait`.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    /// Whether it exited with 0.
    pub ok: bool,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Runs a program to completion with `stdin` as its input.
pub async fn run(program: &str, args: &[&str], stdin: &str) -> Output {
    let mut child = Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap_or_else(|error| panic!("{program} does not start: {error}"));
    let mut input = child.stdin.take().expect("piped");
    let written = async {
        // A program that ignores its input may have exited already. Its exit code reports any real failure.
        let _ = input.write_all(stdin.as_bytes()).await;
        drop(input);
    };
    let finished = async { tokio::join!(written, child.wait_with_output()).1 };
    let output = tokio::time::timeout(TIMEOUT, finished)
        .await
        .unwrap_or_else(|_| panic!("{program} {args:?} did not exit within {TIMEOUT:?}"))
        .expect("the output is readable");
    Output {
        ok: output.status.success(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Like [`run`], but asserts success and returns standard output.
pub async fn succeed(program: &str, args: &[&str], stdin: &str) -> String {
    let output = run(program, args, stdin).await;
    assert!(output.ok, "{program} {args:?} failed:\n{}{}", output.stdout, output.stderr);
    output.stdout
}

/// Runs `kubectl` and asserts success.
pub async fn kubectl(args: &[&str]) -> String {
    succeed("kubectl", args, "").await
}

/// Runs `helm` and asserts success.
pub async fn helm(args: &[&str]) -> String {
    succeed("helm", args, "").await
}
