//! `registry dev`: a local development cluster.
//!
//! Each node is a separate process, as in production. The cluster directory contains the configuration, data,
//! logs and `dev.json`, which records the running processes.

mod directory;
mod listeners;
mod observe;
mod process;
mod restore;
mod show;
mod up;

#[cfg(test)]
mod dev_test;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::config::parse_host;
use directory::{ClusterDir, Topology};
use show::Screen;

/// `registry dev`
#[derive(Debug, Args)]
pub struct Dev {
    /// Directory for the cluster's configuration, data and logs
    #[arg(
        long,
        global = true,
        default_value = "./.registry-dev",
        env = "REGISTRY_DEV_DIR",
        value_name = "DIR"
    )]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a cluster, reusing existing data; Ctrl-C stops it
    Up(Up),
    /// Stop all nodes
    Down,
    /// Show the status of each node
    Status,
    /// Simulate a crash by sending SIGKILL to a node
    Kill {
        /// Node number, starting at 1
        number: usize,
    },
    /// Start a stopped node
    Start {
        /// Node number, starting at 1
        number: usize,
    },
}

/// `registry dev up`
#[derive(Debug, Args)]
struct Up {
    /// Number of nodes [default: 3, or the size of the existing cluster]
    #[arg(long, value_parser = clap::builder::PossibleValuesParser::new(["1", "3", "5", "7"]))]
    nodes: Option<String>,
    /// Delete the existing cluster's data, logs and configuration first
    #[arg(long)]
    fresh: bool,
    /// Run in the background once all nodes are ready; stop with `registry dev down`
    #[arg(long)]
    detach: bool,
    /// Create the cluster in Strict mode, with a generated CA
    #[arg(long)]
    secure: bool,
    /// Address to listen on [default: 127.0.0.1]
    #[arg(long, value_name = "HOST", value_parser = |text: &str| parse_host(text).map(str::to_owned))]
    host: Option<String>,
    /// First client port; Consul, DNS, peer and HTTP ports are 420, 520, 1000 and 1100 higher [default: 8080]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=64_000))]
    base_port: Option<u16>,
    #[command(flatten)]
    restore: restore::RestoreOptions,
}

/// Time between SIGTERM and SIGKILL. A graceful shutdown without linger takes at most 10 s to drain and 8 s
/// for the other steps.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the command on its own Tokio runtime. `program` is `argv[0]`, for the commands that it suggests.
pub fn run(dev: Dev, program: &str) -> ExitCode {
    let screen = Screen::new(program, &dev.dir);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(execute(dev, &screen)),
        Err(error) => Err(format!("cannot start: {error}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            screen.error(&message);
            ExitCode::FAILURE
        }
    }
}

/// Each error is one line that tells the user what to do.
async fn execute(dev: Dev, screen: &Screen) -> Result<(), String> {
    match dev.command {
        Command::Up(options) => {
            let topology = Topology {
                nodes: options.nodes.and_then(|nodes| nodes.parse().ok()),
                host: options.host,
                base_port: options.base_port,
                secure: options.secure,
            };
            options.restore.check(&dev.dir, options.fresh).await?;
            let directory = ClusterDir::create(&dev.dir, &topology, options.fresh)?;
            options.restore.apply(&directory, screen).await?;
            up::up(&directory, options.detach, screen).await
        }
        Command::Down => {
            let directory = ClusterDir::open(&dev.dir)?;
            let running = directory.running()?;
            if running.is_empty() {
                screen.print("no nodes are running");
                return Ok(());
            }
            up::stop_all(&directory, screen).await
        }
        Command::Status => {
            let directory = ClusterDir::open(&dev.dir)?;
            screen.table(&observe::all(&directory).await?);
            Ok(())
        }
        Command::Kill { number } => {
            let directory = ClusterDir::open(&dev.dir)?;
            let node = directory.node(number)?;
            directory.kill(&node)?;
            screen.print(&format!(
                "{} was killed; restart it with {}",
                node.node_id,
                screen.dev(&format!("start {number}"))
            ));
            Ok(())
        }
        Command::Start { number } => {
            let directory = ClusterDir::open(&dev.dir)?;
            let node = directory.node(number)?;
            let (mut child, _) = directory.start(&node, screen)?;
            screen.print(&format!("{} is starting", node.node_id));
            let (running, majority) = (directory.running()?.len(), directory.nodes.len() / 2 + 1);
            if running < majority {
                let missing = majority - running;
                screen.print(&format!("a quorum needs {majority} nodes; start {missing} more"));
                return Ok(());
            }
            up::wait_until_ready(
                &directory,
                std::slice::from_ref(&node),
                std::slice::from_mut(&mut child),
                screen,
            )
            .await?;
            screen.print(&format!("{} is ready", node.node_id));
            Ok(())
        }
    }
}
