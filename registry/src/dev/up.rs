//! Starts, monitors and stops the nodes.

use std::process::Child;
use std::time::Duration;

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use super::STOP_TIMEOUT;
use super::directory::{ClusterDir, DevNode};
use super::observe;
use super::show::Screen;

/// Even on a loaded machine, a cluster starts in a few seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a foreground `up` checks for exited nodes.
const MONITOR_INTERVAL: Duration = Duration::from_millis(500);

/// Starts all nodes and prints their status. Unless `detach` is set, stops them on Ctrl-C.
pub(super) async fn up(directory: &ClusterDir, detach: bool, screen: &Screen) -> Result<(), String> {
    // Install the handlers before starting a child, so that a signal cannot leave orphans.
    let mut signals = Signals::new()?;
    let (mut children, mut listeners) = (Vec::new(), Vec::new());
    let started = Instant::now();
    let outcome = tokio::select! {
        outcome = async {
            for node in &directory.nodes {
                let (child, enabled) = directory.start(node, screen)?;
                children.push(child);
                listeners.push(enabled);
            }
            wait_until_ready(directory, &directory.nodes, &mut children, screen).await
        } => outcome,
        () = signals.next() => Err("interrupted".to_owned()),
    };
    if let Err(error) = outcome {
        stop_all(directory, screen).await?;
        return Err(error);
    }
    screen.print(&format!(
        "{} nodes are ready after {:.1} s",
        directory.nodes.len(),
        started.elapsed().as_secs_f32()
    ));
    screen.print("");
    screen.table(&observe::all(directory).await?);
    screen.suggest(directory, &listeners, detach);
    if detach {
        return Ok(());
    }
    tokio::select! {
        () = signals.next() => {}
        () = monitor_until_all_exit(directory, children, screen) => {
            screen.print("all nodes stopped");
            return Ok(());
        }
    }
    tokio::select! {
        outcome = stop_all(directory, screen) => outcome,
        () = signals.next() => {
            for (_, process) in directory.running()? {
                process.signal(Signal::KILL)?;
            }
            Err("interrupted again: killed all nodes".to_owned())
        }
    }
}

/// Waits until these nodes are ready, and prints why each is not ready yet.
pub(super) async fn wait_until_ready(
    directory: &ClusterDir,
    nodes: &[DevNode],
    children: &mut [Child],
    screen: &Screen,
) -> Result<(), String> {
    let started = Instant::now();
    let mut shown = String::new();
    loop {
        for (node, child) in nodes.iter().zip(children.iter_mut()) {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(format!("{} exited ({status}): {}", node.node_id, last_line(node)));
            }
        }
        let states = futures::future::join_all(nodes.iter().map(observe::readiness)).await;
        let unready: Vec<String> = nodes
            .iter()
            .zip(&states)
            .filter_map(|(node, state)| Some(format!("{} ({})", node.node_id, state.as_ref().err()?)))
            .collect();
        if unready.is_empty() {
            return Ok(());
        }
        if started.elapsed() > READY_TIMEOUT {
            return Err(format!(
                "not ready after {} s: {}; see {}",
                READY_TIMEOUT.as_secs(),
                unready.join(", "),
                directory.logs().display()
            ));
        }
        let line = format!("waiting for {}", unready.join(", "));
        if line != shown {
            screen.progress(&line);
            shown = line;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Stops every node in `dev.json`, including those started by `dev start`.
pub(super) async fn stop_all(directory: &ClusterDir, screen: &Screen) -> Result<(), String> {
    // Signal all nodes at once, so that none transfers leadership to a node that is about to stop.
    for (_, process) in directory.running()? {
        process.signal(Signal::TERM)?;
    }
    let started = Instant::now();
    let mut shown = 0;
    loop {
        let running = directory.running()?;
        if running.is_empty() {
            screen.print("all nodes stopped");
            return Ok(());
        }
        if started.elapsed() > STOP_TIMEOUT {
            for (node, process) in running {
                process.signal(Signal::KILL)?;
                screen.print(&format!(
                    "{} did not stop within {} s and was killed",
                    node.node_id,
                    STOP_TIMEOUT.as_secs()
                ));
            }
            return Ok(());
        }
        if running.len() != shown {
            shown = running.len();
            screen.progress(&format!("stopping; {shown} still running"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reports nodes that exit, and returns when none is left. Never restarts a node, because that would hide why
/// it exited.
async fn monitor_until_all_exit(directory: &ClusterDir, mut children: Vec<Child>, screen: &Screen) {
    let mut known: Vec<String> = directory.nodes.iter().map(|node| node.node_id.clone()).collect();
    loop {
        sleep(MONITOR_INTERVAL).await;
        // Reap exited children, which would otherwise stay zombies.
        children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
        let Ok(running) = directory.running() else { continue };
        let now: Vec<String> = running.into_iter().map(|(node, _)| node.node_id).collect();
        for node in directory
            .nodes
            .iter()
            .filter(|node| known.contains(&node.node_id) && !now.contains(&node.node_id))
        {
            let start = screen.dev(&format!("start {}", node.number));
            screen.print(&format!("{} exited; restart it with {start}", node.node_id));
        }
        for name in now.iter().filter(|name| !known.contains(name)) {
            screen.print(&format!("{name} restarted"));
        }
        if now.is_empty() {
            return;
        }
        known = now;
    }
}

/// The last line of a node's log, for an error message.
fn last_line(node: &DevNode) -> String {
    let text = std::fs::read(&node.log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text[text.len().saturating_sub(16 << 10)..]).into_owned();
    let line = text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no log output");
    format!("{} (log: {})", line.trim_start_matches("error: "), node.log.display())
}

struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Signals {
    fn new() -> Result<Self, String> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot listen for signals: {error}"));
        Ok(Self { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
