//! `kubectl registry ui`

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::process::Command;

use super::run::signals::Signals;
use crate::args::Global;
use crate::args::plugin::Ui;
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::Transport;

mod proxy;
mod upstream;

use proxy::Proxy;
use upstream::Upstream;

const ACTION: &str = "open the console";

/// Serves the console on a loopback port until a signal arrives.
pub(super) async fn ui(args: &Ui, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let Some(cluster) = &global.kubernetes else {
        let hint = "run `kubectl registry ui`, or browse to /ui/ on a node's console.listen address";
        return Err(Error::new(Exit::Usage, ACTION, "this command belongs to the kubectl plugin", hint));
    };
    let endpoints = cluster.console_endpoints();
    if endpoints.is_empty() {
        let hint = "set spec.console.enabled in the RegistryCluster and wait for the pods to restart";
        return Err(Error::new(Exit::Refused, ACTION, "the console is not enabled", hint));
    }
    let upstream = Upstream::new(Transport::for_client(global).await?.dial, endpoints, global.timeout);
    upstream.warm_up().await.map_err(|error| {
        let hint = "check that the pods are running and that you may create pods/portforward";
        Error::new(Exit::Unavailable, ACTION, error.to_string(), hint)
    })?;
    let cannot_listen = |error| {
        let message = format!("cannot listen on port {}: {error}", args.port);
        Error::new(Exit::Failure, ACTION, message, "choose another --port")
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, args.port)).await.map_err(cannot_listen)?;
    let proxy = Arc::new(Proxy::new(listener.local_addr().map_err(cannot_listen)?, upstream));

    let mut signals = Signals::new()?;
    screen.write(&format!("{}\n", proxy.url()))?;
    screen.remark("this URL acts with your credentials; press Ctrl-C to stop");
    if !args.no_browser
        && let Err(error) = open_browser(&proxy.single_use_url())
    {
        screen.remark(&format!("cannot start a browser ({error}); open the URL yourself"));
    }
    tokio::select! {
        result = axum::serve(listener, proxy.router()) => result.map_err(cannot_listen)?,
        _ = signals.next() => {}
    }
    Ok(Exit::Success)
}

/// Starts the browser in its own process group, so that Ctrl-C does not close it.
fn open_browser(url: &str) -> std::io::Result<()> {
    let default = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let program = std::env::var_os("BROWSER").filter(|program| !program.is_empty());
    let mut command = Command::new(program.unwrap_or_else(|| default.into()));
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    command.spawn().map(drop)
}
