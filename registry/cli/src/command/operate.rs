//! `drain`, `state`, `override`, `protection`

use registry_proto::v1;

use super::discover::MAX_PAGES;
use crate::args::Global;
use crate::args::operate::{
    Drain, EndProtection, ListOverrides, Named, Override, Protection, SetOverride, State,
};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

/// The API's maximum page size.
const OVERRIDES_PER_PAGE: u32 = 1_000;

/// Drains and waits until every watcher has been notified. The exit code reports an incomplete drain.
pub(super) async fn drain(args: &Drain, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let name = args.describe();
    let progress = screen.progress(format!("draining {name}: notifying watchers"));
    let response = client.drain(args.request()).await;
    drop(progress);
    let response = response.map_err(|error| Error::from_call(format!("drain {name}"), &error))?;
    screen.show(&response)?;
    Ok(if response.complete { Exit::Success } else { Exit::Incomplete })
}

/// Sets the state on behalf of the owner.
pub(super) async fn state(args: &State, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let progress = screen.progress("reporting the state");
    let response = client.set_instance_state(args.request()).await;
    drop(progress);
    let failed = |error| Error::from_call(format!("set the state of {}", args.named.describe()), &error);
    screen.show(&response.map_err(failed)?)?;
    Ok(Exit::Success)
}

/// Sets, clears or lists overrides.
pub(super) async fn overrides(args: &Override, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    match args {
        Override::Set(args) => set(args, global, screen).await,
        Override::Clear(named) => clear(named, global, screen).await,
        Override::List(args) => list(args, global, screen).await,
    }
}

async fn set(args: &SetOverride, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let progress = screen.progress("setting the override");
    let response = client.set_instance_override(args.request()).await;
    drop(progress);
    let failed = |error| Error::from_call(format!("override {}", args.named.describe()), &error);
    screen.show(&response.map_err(failed)?)?;
    Ok(Exit::Success)
}

async fn clear(named: &Named, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let request = v1::ClearInstanceOverrideRequest {
        service_name: named.service.clone(),
        namespace: named.namespace.clone(),
        instance_id: named.instance.clone(),
        ..Default::default()
    };
    let progress = screen.progress("clearing the override");
    let response = client.clear_instance_override(request).await;
    drop(progress);
    let failed = |error| Error::from_call(format!("clear the override of {}", named.describe()), &error);
    screen.show(&response.map_err(failed)?)?;
    Ok(Exit::Success)
}

async fn list(args: &ListOverrides, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let (min_revision, min_revision_epoch) = args.freshness.min_revision();
    let mut request = v1::ListInstanceOverridesRequest {
        service_name: args.service.clone().unwrap_or_default(),
        namespace: args.namespace.clone(),
        consistency: args.freshness.level().into(),
        max_staleness: args.freshness.max_staleness(),
        min_revision,
        min_revision_epoch,
        all_namespaces: args.all_namespaces,
        page_size: OVERRIDES_PER_PAGE,
        page_token: String::new(),
    };
    let failed = |error| Error::from_call("list overrides", &error);
    let progress = screen.progress("listing overrides");
    let mut response = client.list_instance_overrides(request.clone()).await.map_err(failed)?;
    for _ in 1..MAX_PAGES {
        if response.next_page_token.is_empty() {
            break;
        }
        request.page_token = std::mem::take(&mut response.next_page_token);
        let mut page = client.list_instance_overrides(request.clone()).await.map_err(failed)?;
        response.overrides.append(&mut page.overrides);
        response = v1::ListInstanceOverridesResponse { overrides: response.overrides, ..page };
    }
    drop(progress);
    screen.show(&response)?;
    Ok(Exit::Success)
}

/// Runs a `protection` subcommand.
pub(super) async fn protection(args: &Protection, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    match args {
        Protection::End(args) => end(args, global, screen).await,
    }
}

async fn end(args: &EndProtection, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let progress = screen.progress("ending protection");
    let response = client.end_protection(args.request()).await;
    drop(progress);
    let failed = |error| Error::from_call(format!("end the protection of {}", args.describe()), &error);
    screen.show(&response.map_err(failed)?)?;
    Ok(Exit::Success)
}
