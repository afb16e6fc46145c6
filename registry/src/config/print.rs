//! Renders the settings as a commented file and as reference tables.

use std::fmt::Write as _;

use super::keys::{KEYS, Kind, format_value};

const NODES: &str = r#"# Registry cluster configuration (YAML or JSON). All nodes can share one file:
#   registry serve --config FILE --node NODE_ID
# Only cluster.nodes is required; the other values are the defaults.
# Flags override environment variables, which override this file.

cluster:
  nodes:
    - {node_id: registry-node-1, host: 127.0.0.1, client_port: 8080, raft_port: 9080}
    - {node_id: registry-node-2, host: 127.0.0.1, client_port: 8081, raft_port: 9081}
    - {node_id: registry-node-3, host: 127.0.0.1, client_port: 8082, raft_port: 9082}
"#;

const BOOTSTRAP_NOTE: &str =
    "\n# Read only at bootstrap. Change these later with `registryctl settings set`.\n";

/// Renders a configuration file with every setting's default, bounds, description and environment variable.
pub fn print_default() -> String {
    let mut text = NODES.to_owned();
    let mut open: Vec<&str> = Vec::new();
    for key in KEYS {
        let mut parts: Vec<&str> = key.path.split('.').collect();
        let name = parts.pop().unwrap_or(key.path);
        let shared_depth = open.iter().zip(&parts).take_while(|(open, part)| open == part).count();
        if open.first() != parts.first() {
            text.push_str(if parts.first() == Some(&"cluster_settings") { BOOTSTRAP_NOTE } else { "\n" });
        }
        for (depth, part) in parts.iter().enumerate().skip(shared_depth) {
            let _ = writeln!(text, "{}{part}:", "  ".repeat(depth));
        }
        let indent = "  ".repeat(parts.len());
        let _ = writeln!(text, "{indent}# {}", key.help);
        let _ = writeln!(text, "{indent}# Values: {}. Environment: {}", values(key.kind), key.variable());
        if key.default.is_empty() {
            let _ = writeln!(text, "{indent}# {name}:");
        } else {
            let _ = writeln!(text, "{indent}{name}: {}", key.default);
        }
        open = parts;
    }
    text
}

/// The settings as Markdown tables, for `docs/reference/configuration.md`.
pub fn markdown_reference() -> String {
    let mut text = String::new();
    for (title, replicated) in [("Node settings", false), ("Cluster settings", true)] {
        let _ = writeln!(text, "\n## {title}\n\n| Key | Default | Values | Description |\n|---|---|---|---|");
        for key in KEYS.iter().filter(|key| key.is_cluster_setting() == replicated) {
            let _ =
                writeln!(text, "| `{}` | {} | {} | {} |", key.path, key.default, values(key.kind), key.help);
        }
    }
    text
}

fn values(kind: Kind) -> String {
    match kind {
        Kind::Time { min, max } | Kind::Size { min, max } | Kind::Count { min, max } => {
            format!("{} to {}", format_value(kind, min), format_value(kind, max))
        }
        Kind::Choice(words) | Kind::CaselessChoice(words) => words.join(", "),
        Kind::Switch => "true, false".to_owned(),
        Kind::Address => "PORT or HOST:PORT".to_owned(),
        Kind::List => "list, or comma-separated string".to_owned(),
        Kind::Text => "string".to_owned(),
    }
}
