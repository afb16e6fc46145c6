//! Style rules that can be checked automatically.

use registry_tests::repository::{root, rust_sources};

/// Maximum length of a file, excluding its inline unit tests.
const FILE_LINES: usize = 450;

/// Maximum length of a function. `LONG_FUNCTION_FILE` is exempt: it has one `match` with a message for each
/// error reason.
const FUNCTION_LINES: usize = 75;
const LONG_FUNCTION_FILE: &str = "registry/src/error/message.rs";

/// The lines before the inline test module. A `#[cfg(test)] mod name;` declaration does not count as one.
fn without_tests(text: &str) -> Vec<&str> {
    let lines: Vec<&str> = text.lines().collect();
    let inline = |at: usize| {
        let module = lines[at + 1..].iter().find(|line| !line.starts_with("#["));
        lines[at].starts_with("#[cfg(test)]") && module.is_some_and(|line| line.ends_with('{'))
    };
    let end = (0..lines.len()).find(|at| inline(*at)).unwrap_or(lines.len());
    lines[..end].to_vec()
}

fn is_test_code(name: &str) -> bool {
    name.starts_with("tests/")
        || name.contains("/tests/")
        || name.ends_with("_test.rs")
        || name.ends_with("tests.rs")
}

#[test]
fn files_are_short_enough_to_read() {
    let mut long = Vec::new();
    for (name, text) in rust_sources() {
        let lines = without_tests(&text).len();
        if lines > FILE_LINES && !is_test_code(&name) {
            long.push(format!("{name}: {lines} lines, the limit is {FILE_LINES}"));
        }
    }
    assert!(long.is_empty(), "split these by subject:\n{}", long.join("\n"));
}

#[test]
fn functions_are_short_enough_to_read() {
    let mut long = Vec::new();
    for (name, text) in
        rust_sources().into_iter().filter(|(name, _)| !is_test_code(name) && name != LONG_FUNCTION_FILE)
    {
        let mut open: Option<(usize, usize, String)> = None;
        for (number, line) in without_tests(&text).iter().enumerate() {
            let indent = line.len() - line.trim_start().len();
            let code = line.trim_start();
            let head = code
                .trim_start_matches("pub ")
                .trim_start_matches("pub(crate) ")
                .trim_start_matches("pub(super) ");
            let head = head.trim_start_matches("const ").trim_start_matches("async ");
            if open.is_none() && head.starts_with("fn ") && !code.ends_with([';', '}']) {
                open = Some((number, indent, code.to_owned()));
            } else if let Some((start, depth, function)) = &open
                && indent == *depth
                && code.starts_with('}')
            {
                let lines = number - start + 1;
                if lines > FUNCTION_LINES {
                    long.push(format!("{name}:{}: {lines} lines: {function}", start + 1));
                }
                open = None;
            }
        }
    }
    assert!(long.is_empty(), "longer than {FUNCTION_LINES} lines:\n{}", long.join("\n"));
}

#[test]
fn nothing_is_left_unfinished() {
    let marks = ["TO", "FIX"].map(|half| format!("{half}{}", if half == "TO" { "DO" } else { "ME" }));
    let macros = ["todo", "unimplemented"].map(|name| format!("{name}!("));
    let mut found = Vec::new();
    for (name, text) in rust_sources() {
        for (number, line) in text.lines().enumerate() {
            let unfinished = macros.iter().chain(&marks).any(|mark| line.contains(mark.as_str()));
            if unfinished || line.trim_start().starts_with("#[ignore]") {
                found.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    assert!(found.is_empty(), "unfinished, or ignored without a reason:\n{}", found.join("\n"));
}

#[test]
fn no_module_uses_mod_rs() {
    let modules: Vec<String> =
        rust_sources().into_iter().map(|(name, _)| name).filter(|name| name.ends_with("/mod.rs")).collect();
    assert!(modules.is_empty(), "foo.rs and foo/, not foo/mod.rs: {modules:?}");
}

#[test]
fn transport_crates_have_one_version() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).expect("Cargo.lock is readable");
    for name in ["tonic", "prost", "hyper", "h2", "rustls", "tokio", "openraft"] {
        let entry = format!("name = \"{name}\"");
        assert_eq!(lock.lines().filter(|line| *line == entry).count(), 1, "versions of {name} in Cargo.lock");
    }
}
