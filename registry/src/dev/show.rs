//! The output of `registry dev`.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use super::directory::ClusterDir;
use super::listeners::Listeners;
use super::observe::Row;
use crate::config::{endpoint, is_loopback};

/// The default of `--dir`.
const DEFAULT_DIR: &str = "./.registry-dev";

/// Prints to the terminal, and formats suggested commands for this cluster.
#[derive(Debug)]
pub(super) struct Screen {
    program: String,
    dir: PathBuf,
    is_terminal: bool,
}

impl Screen {
    pub(super) fn new(program: &str, dir: &Path) -> Self {
        Self {
            program: program.to_owned(),
            dir: dir.to_owned(),
            is_terminal: std::io::stdout().is_terminal(),
        }
    }

    /// Prints one line. Write errors are ignored, because there is nowhere to report them.
    pub(super) fn print(&self, line: &str) {
        let clear = if self.is_terminal { "\r\x1b[K" } else { "" };
        let _ = writeln!(std::io::stdout(), "{clear}{line}");
    }

    /// Prints a line that the next one overwrites on a terminal.
    pub(super) fn progress(&self, line: &str) {
        if self.is_terminal {
            let _ = write!(std::io::stdout(), "\r\x1b[K{line}");
            let _ = std::io::stdout().flush();
        } else {
            self.print(line);
        }
    }

    pub(super) fn error(&self, message: &str) {
        let clear = if self.is_terminal { "\r\x1b[K" } else { "" };
        let _ = writeln!(std::io::stderr(), "{clear}error: {message}");
    }

    pub(super) fn warn(&self, message: &str) {
        let _ = writeln!(std::io::stderr(), "warning: {message}");
    }

    /// A `dev` command for this directory, ready to paste.
    pub(super) fn dev(&self, command: &str) -> String {
        let dir = if self.dir == Path::new(DEFAULT_DIR) {
            String::new()
        } else {
            format!(" --dir {}", quoted(&self.dir))
        };
        format!("{} dev{dir} {command}", self.program)
    }

    /// A `ctl` command for this cluster, ready to paste.
    fn ctl(&self, directory: &ClusterDir, command: &str) -> String {
        let endpoints = if directory.has_default_ports() {
            String::new()
        } else {
            let list: Vec<_> = directory.nodes.iter().map(|node| node.client.as_str()).collect();
            format!(" --endpoints {}", list.join(","))
        };
        format!("{} ctl{endpoints} {command}", self.program)
    }

    pub(super) fn table(&self, rows: &[Row]) {
        let head = ["NODE", "CLIENT", "PEER", "HTTP", "PID", "ROLE", "REVISION", "STATE"].map(str::to_owned);
        let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let lines: Vec<[String; 8]> = rows
            .iter()
            .map(|row| {
                [
                    row.node.node_id.clone(),
                    row.node.client.clone(),
                    row.node.peer.clone(),
                    row.node.http.clone(),
                    number(row.pid.map(u64::from)),
                    row.role.clone(),
                    number(row.revision),
                    row.state.clone(),
                ]
            })
            .collect();
        let widths: [usize; 8] = std::array::from_fn(|column| {
            std::iter::once(&head).chain(&lines).map(|line| line[column].len()).max().unwrap_or(0)
        });
        for line in std::iter::once(&head).chain(&lines) {
            let cells: Vec<_> =
                line.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
            self.print(cells.join("  ").trim_end());
        }
    }

    /// Prints example commands to try next.
    pub(super) fn suggest(&self, directory: &ClusterDir, listeners: &[Listeners], detached: bool) {
        self.print("");
        self.print("Try, in another terminal:");
        if let Some(ca_file) = &directory.ca_file {
            self.print(&format!("  export REGISTRY_CA_FILE={}", quoted(ca_file)));
            self.print(&format!("  export REGISTRY_TOKEN_FILE={}", quoted(&directory.token())));
        }
        self.print(&format!(
            "  {}",
            self.ctl(directory, "register orders --host 127.0.0.1 --port 7001 --keep")
        ));
        self.print(&format!("  {}", self.ctl(directory, "watch orders")));
        self.suggest_lookups(directory, listeners);
        self.print(&format!("  {}", self.dev("kill 1")));
        self.print("");
        self.print("Admin commands require the cluster's token:");
        self.print(&format!("  export REGISTRY_ADMIN_TOKEN_FILE={}", quoted(&directory.token())));
        self.print(&format!("  {}", self.ctl(directory, "member list")));
        self.print(&format!("  {}", self.ctl(directory, "settings set default_ttl=30s")));
        self.print("");
        if let Some(line) = listeners.iter().find_map(|node| console(directory, node)) {
            self.print(&line);
        }
        let end = if detached { self.dev("down") } else { "Ctrl-C".to_owned() };
        self.print(&format!("Logs: {}   Stop: {end}", directory.logs().display()));
    }

    /// Prints a `curl` and a `dig` for the first node that serves each protocol.
    fn suggest_lookups(&self, directory: &ClusterDir, listeners: &[Listeners]) {
        let token = quoted(&directory.token());
        if let Some((host, port)) =
            listeners.iter().find_map(|node| node.reach(node.config.consul.listen.as_deref()))
        {
            let url = |scheme| {
                quoted(Path::new(&format!("{scheme}://{}/v1/health/service/orders", endpoint(host, port))))
            };
            self.print(&match directory.ca_file.as_deref().map(quoted) {
                Some(ca) => {
                    format!("  curl --cacert {ca} -H \"X-Consul-Token: $(cat {token})\" {}", url("https"))
                }
                None => format!("  curl {}", url("http")),
            });
        }
        if let Some((host, port)) =
            listeners.iter().find_map(|node| node.reach(node.config.dns.listen.as_deref()))
        {
            if directory.ca_file.is_some() {
                let grant =
                    "policy create dns --subject anonymous --verb read -n default --service-prefix orders";
                self.print(&format!("  {} --admin-token-file {token}", self.ctl(directory, grant)));
            }
            self.print(&format!("  dig @{host} -p {port} orders.service.consul SRV"));
        }
    }
}

fn console(directory: &ClusterDir, node: &Listeners) -> Option<String> {
    let (host, port) = node.reach(node.config.console.listen.as_deref())?;
    let address = endpoint(host, port);
    if directory.ca_file.is_none() {
        return Some(format!("Console: http://{address}/ui/"));
    }
    let scheme = if is_loopback(host) && port == node.config.http_port { "http" } else { "https" };
    Some(format!(
        "Console: {scheme}://{address}/ui/   Sign in with the token in {}",
        quoted(&directory.token())
    ))
}

/// Quotes a path for the shell if necessary.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|char| char.is_ascii_alphanumeric() || "-_./~+:@%".contains(char));
    if is_plain { text } else { format!("'{}'", text.replace('\'', "'\\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_quoted_only_when_necessary() {
        assert_eq!(quoted(Path::new("./.registry-dev")), "./.registry-dev");
        assert_eq!(quoted(Path::new("a b")), "'a b'");
        assert_eq!(quoted(Path::new("it's")), "'it'\\''s'");
    }
}
