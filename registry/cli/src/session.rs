//! The client that a command uses, made from the global flags.

use registry_client::transport::{Channel, ConnectionOptions};
use registry_client::{CallOptions, Client};

use crate::args::Global;
use crate::error::Error;
use crate::output::Screen;

mod transport;

pub(crate) use transport::Transport;

/// Which nodes a command talks to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Those named by `--endpoints`: whoever names a node wants its answer.
    Named,
    /// All members of the cluster: what lasts should outlive the node named.
    Members,
}

/// The client endpoints that a command starts with.
pub(crate) fn endpoints(global: &Global, reach: Reach) -> Vec<String> {
    match &global.kubernetes {
        Some(cluster) => cluster.endpoints(reach),
        None => global.endpoints.iter().map(|endpoint| endpoint.address.clone()).collect(),
    }
}

/// Connecting through a tunnel includes starting kubectl, which can take seconds.
fn tunnel_options(global: &Global) -> ConnectionOptions {
    ConnectionOptions { connect_timeout: global.timeout, ..ConnectionOptions::default() }
}

/// A client that is connected to one node. Fails immediately if all nodes refuse the connection.
pub(crate) async fn connected(global: &Global, reach: Reach, screen: &Screen) -> Result<Client, Error> {
    Transport::for_client(global).await?.connected(global, reach, screen).await
}

impl Transport {
    /// A channel to one endpoint. Connects on first use.
    pub(crate) fn channel(&self, global: &Global, endpoint: &str) -> Channel {
        let options = global.kubernetes.as_ref().map(|_| tunnel_options(global)).unwrap_or_default();
        Channel::new(self.dial.clone(), endpoint, options)
    }

    /// A client that is not connected yet. Connects when a call needs it.
    pub(crate) fn client(&self, global: &Global, reach: Reach) -> Result<Client, Error> {
        let builder = Client::builder().seeds(endpoints(global, reach)).dial(self.dial.clone());
        let builder = match &global.kubernetes {
            Some(_) => builder.connection(tunnel_options(global)).discover_members(false),
            None => builder.discover_members(reach == Reach::Members),
        };
        builder
            .deadline(global.timeout)
            // Stale reads show what the node knows, not what an earlier answer made the client wait for.
            .call_options(CallOptions::new().any_revision())
            .build()
            .map_err(|error| Error::of_call("connect to the registry", &error))
    }

    /// See [`connected`].
    pub(crate) async fn connected(
        &self,
        global: &Global,
        reach: Reach,
        screen: &Screen,
    ) -> Result<Client, Error> {
        let client = self.client(global, reach)?;
        let _progress = screen.progress(format!("connecting to {}", endpoints(global, reach).join(", ")));
        client.connected().await.map_err(|error| {
            let error = Error::of_call("connect to the registry", &error);
            match global.kubernetes {
                Some(_) => error
                    .with_hint("check that the pods are running and that you may create pods/portforward"),
                None => error,
            }
        })?;
        Ok(client)
    }
}
