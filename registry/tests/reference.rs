//! Checks `docs/reference/configuration.md` against the binary. `UPDATE_DOCS=1` rewrites the page.

#![cfg(test)]

use std::fs;
use std::process::Command;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");

fn registry(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_registry")).env_clear().args(arguments).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn configuration_reference_is_current() {
    let page = fs::read_to_string(PAGE).unwrap();
    let (introduction, _) = page.split_once("-->\n").unwrap();

    let (example, _) = introduction.split_once("```yaml").unwrap().1.split_once("```").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, example).unwrap();
    assert_eq!(registry(&["config", "check", "--config", file.path().to_str().unwrap()]).lines().count(), 3);

    let mut expected =
        format!("{introduction}-->\n{}\n## Command line\n", registry::config::markdown_reference());
    for command in [
        "",
        " serve",
        " config",
        " config check",
        " dev",
        " dev up",
        " tls init",
        " tls renew",
        " tls client",
        " restore",
        " recover",
    ] {
        let arguments: Vec<_> = command.split_whitespace().chain(["-h"]).collect();
        expected += &format!("\n### `registry{command}`\n\n```text\n{}```\n", registry(&arguments));
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PAGE, expected).unwrap();
    } else {
        assert!(page == expected, "{PAGE} is out of date; rerun with UPDATE_DOCS=1");
    }
}
