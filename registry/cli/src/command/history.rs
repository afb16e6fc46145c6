//! `history`

use registry_proto::v1;

use crate::args::{Global, History};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

pub(super) async fn history(args: History, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let action = format!("get the history of {}", args.service);
    let consistency = if args.stale { v1::Consistency::Stale } else { v1::Consistency::Linearizable };
    let request = v1::ListChangesRequest {
        service_name: args.service,
        namespace: args.namespace.unwrap_or_default(),
        instance_id: args.id.unwrap_or_default(),
        limit: args.limit,
        consistency: consistency.into(),
    };
    screen.show(&client.list_changes(request).await.map_err(|error| Error::from_call(action, &error))?)?;
    Ok(Exit::Success)
}
