//! Runs the `console` blocks of the tutorial and the README in a shell, and checks their output.
//!
//! Each command must succeed, and each line shown below it must appear, possibly from a background job.
//! `…` matches any text. Each test substitutes its own loopback address for 127.0.0.1.

use std::fs::File;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use registry_tests::binaries::binaries;
use registry_tests::repository::root;
use registry_tests::slots::{Reservation, Share};
use registry_tests::{python, wait};
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::markdown::{captures, regex};

const LOCALHOST: &str = "127.0.0.1";

struct Shell {
    bash: Child,
    directory: TempDir,
    host: String,
    _turn: Reservation,
}

impl Shell {
    async fn start(last_octet: u8, python: Option<PathBuf>) -> Self {
        let programs = [Some(&binaries().registry), python.as_ref()];
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = programs.into_iter().filter_map(|program| program?.parent().map(Path::to_owned));
        let path = std::env::join_paths(path.chain(std::env::split_paths(&inherited))).unwrap();
        let turn = Reservation::take(Share::Half).await;

        let directory = tempfile::tempdir().unwrap();
        for name in ["docs", "proto"] {
            std::os::unix::fs::symlink(root().join(name), directory.path().join(name)).unwrap();
        }
        let output = File::create(directory.path().join("output")).unwrap();
        // A clean environment keeps the caller's REGISTRY_* and proxy variables out.
        let bash = Command::new("bash")
            .current_dir(&directory)
            .env_clear()
            .env("PATH", path)
            .process_group(0)
            .stdin(Stdio::piped())
            .stderr(output.try_clone().unwrap())
            .stdout(output)
            .spawn()
            .expect("bash starts");
        let host = format!("127.249.{}.{last_octet}", std::process::id() % 256);
        Self { bash, directory, host, _turn: turn }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("output")).unwrap()
    }

    async fn run(&mut self, command: &str, expected: &str) {
        let start = self.output().len();
        let local =
            command.replace("dev up", &format!("dev up --host {LOCALHOST}")).replace(LOCALHOST, &self.host);
        writeln!(self.bash.stdin.as_ref().unwrap(), "{local}\necho \"exit status $?\"").unwrap();
        for line in ["exit status 0"].into_iter().chain(expected.lines()) {
            let words: Vec<_> = line.split_whitespace().map(regex::escape).collect();
            let pattern = regex(&format!(r"(?m)^{}\s*$", words.join(" +").replace('…', ".*")));
            wait::until(&format!("`{command}` to print `{line}`"), wait::WAIT_TIMEOUT, || async {
                let printed = self.output()[start..].replace(&self.host, LOCALHOST);
                if pattern.is_match(&printed) { Ok(()) } else { Err(printed) }
            })
            .await;
        }
    }

    async fn follow(&mut self, page: &str) {
        let blocks = captures(&regex("(?s)```console(\n.*?)\n```"), page).concat().replace("\\\n", "");
        assert!(blocks.starts_with("\n$ "), "the page has no commands");
        for step in blocks.split("\n$ ").skip(1) {
            let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
            self.run(command, expected).await;
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::TERM);
        let _ = self.bash.wait();
        let cluster = self.directory.path().join(".registry-dev");
        let _ = Command::new(&binaries().registry).args(["dev", "down", "--dir"]).arg(cluster).output();
    }
}

fn page(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap()
}

#[tokio::test]
async fn readme_commands_work() {
    let mut shell = Shell::start(1, None).await;
    shell.run("registry dev up --detach", "").await;
    shell.follow(&page("README.md")).await;
}

#[tokio::test]
async fn tutorial_commands_work_without_python() {
    let tutorial = page("docs/tutorial.md");
    let sections: String = tutorial.split("\n## ").filter(|section| !section.contains("python3")).collect();
    Shell::start(2, None).await.follow(&sections).await;
}

#[tokio::test]
#[ignore = "needs curl, and Python with grpcio-tools"]
async fn all_tutorial_commands_work() {
    Shell::start(3, Some(python::python())).await.follow(&page("docs/tutorial.md")).await;
}
