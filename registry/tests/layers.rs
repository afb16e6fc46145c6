//! Enforces the direction of imports between the node's top-level modules.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::path::{Path, PathBuf};

/// From bottom to top. A module may import only from earlier rows.
const LAYERS: [&[&str]; 11] = [
    &["error"],
    &["model"],
    &["config"],
    &["certificates", "metrics", "process"],
    &["raft"],
    &["cluster", "lease", "watch"],
    &["checks"],
    &["recovery", "service"],
    &["api"],
    &["dev", "node"],
    &["compat", "lib", "main"],
];

fn layer(module: &str) -> Option<usize> {
    LAYERS.iter().position(|row| row.contains(&module))
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Returns the lines that import from the same or a higher layer. Compatibility paths and grouped imports
/// (`crate::{..}`) belong to no layer, so they are violations too.
fn violations<'a>(path: &str, source: &'a str) -> Vec<&'a str> {
    let own = path.split(['/', '.']).next().unwrap();
    assert!(layer(own).is_some(), "add {own} to LAYERS");
    let roots = ["crate::".to_owned(), "super::".repeat(path.split('/').count())];
    let is_forbidden = |rest: &str| {
        let target = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
        target != own && (layer(target).is_none() || layer(target) >= layer(own))
    };
    let product = source.split("\nmod tests {").next().unwrap();
    let code = product.lines().filter(|line| !line.trim_start().starts_with("//"));
    code.filter(|line| roots.iter().any(|root| line.split(root).skip(1).any(is_forbidden))).collect()
}

#[test]
fn imports_point_downward() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = Vec::new();
    for file in files(&root) {
        let path = file.strip_prefix(&root).unwrap().to_str().unwrap();
        if path.ends_with(".rs") && !["_test", "tests.rs", "testbed"].iter().any(|mark| path.contains(mark)) {
            let source = std::fs::read_to_string(&file).unwrap();
            found.extend(violations(path, &source).iter().map(|line| format!("{path}: {line}")));
        }
    }
    assert!(found.is_empty(), "imports against the layering:\n{}", found.join("\n"));
}

#[test]
fn upward_sideways_and_compatibility_imports_are_detected() {
    for line in ["use crate::api::grpc;", "use super::super::watch::Hub;", "crate::server::routes()"] {
        assert_eq!(violations("lease/table.rs", line), [line]);
    }
    assert!(violations("lease/table.rs", "use crate::raft::Consensus;\nuse super::Leases;").is_empty());
}
