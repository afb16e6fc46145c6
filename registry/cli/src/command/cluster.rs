//! `status`, `members`

use registry_proto::v1;

use crate::args::{Global, Status};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::output::view::Members;
use crate::session::{self, NodeScope};

/// Shows leader, quorum, counts and members.
pub(super) async fn status(args: &Status, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    screen.show(&fetch_status(args, global, screen).await?)?;
    Ok(Exit::Success)
}

/// Shows the members.
pub(super) async fn members(args: &Status, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    screen.show(&Members(fetch_status(args, global, screen).await?))?;
    Ok(Exit::Success)
}

pub(super) async fn fetch_status(
    args: &Status,
    global: &Global,
    screen: &Screen,
) -> Result<v1::ClusterStatusResponse, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let _progress = screen.progress("getting the cluster status");
    client
        .cluster_status(v1::ClusterStatusRequest { local: args.local })
        .await
        .map_err(|error| Error::from_call("get the cluster status", &error))
}
