//! `discover`, `services`

use registry_client::Client;
use registry_proto::v1;

use crate::args::{Discover, Global, Services};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

/// The API's maximum page size.
pub(super) const SERVICES_PER_PAGE: u32 = 1_000;

/// Bounds a command if a server never stops paging. It exceeds what the default quotas (100,000 services or
/// instances) can fill.
pub(super) const MAX_PAGES: usize = 1_000;

/// Shows the instances of a service. Exits with "not found" if the service is unknown.
pub(super) async fn discover(args: &Discover, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let response = instances(&client, args, screen).await?;
    let known = response.status() != v1::ServiceStatus::Unknown;
    screen.show(&response)?;
    if !known
        && screen.is_human_readable()
        && let Some(hint) = super::suggest::service(&client, &args.namespace, &args.service).await
    {
        screen.remark(&hint);
    }
    Ok(if known { Exit::Success } else { Exit::NotFound })
}

/// Reads every page of the matching instances.
pub(super) async fn instances(
    client: &Client,
    args: &Discover,
    screen: &Screen,
) -> Result<v1::ServiceDiscoveryResponse, Error> {
    let (min_revision, min_revision_epoch) = args.freshness.min_revision();
    let mut request = v1::ServiceDiscoveryRequest {
        service_name: args.service.clone(),
        namespace: args.namespace.clone(),
        consistency: args.freshness.level().into(),
        max_staleness: args.freshness.max_staleness(),
        min_revision,
        min_revision_epoch,
        filter: args.filter.message(),
        ..Default::default()
    };
    let failed = |error| Error::from_call(format!("discover {}", args.service), &error);
    let progress = screen.progress(format!("looking up {}", args.service));
    let mut response = client.discover(request.clone()).await.map_err(failed)?;
    for _ in 1..MAX_PAGES {
        if response.next_page_token.is_empty() {
            break;
        }
        request.page_token = std::mem::take(&mut response.next_page_token);
        let mut page = client.discover(request.clone()).await.map_err(failed)?;
        response.instances.append(&mut page.instances);
        response = v1::ServiceDiscoveryResponse { instances: response.instances, ..page };
    }
    drop(progress);
    Ok(response)
}

/// Lists services.
pub(super) async fn services(args: &Services, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let (min_revision, min_revision_epoch) = args.freshness.min_revision();
    let mut request = v1::ListServicesRequest {
        name_prefix: args.prefix.clone(),
        namespace: args.namespace.clone(),
        all_namespaces: args.all_namespaces,
        consistency: args.freshness.level().into(),
        max_staleness: args.freshness.max_staleness(),
        min_revision,
        min_revision_epoch,
        page_size: SERVICES_PER_PAGE,
        page_token: String::new(),
    };
    let failed = |error| Error::from_call("list services", &error);
    let progress = screen.progress("listing services");
    let mut response = client.list_services(request.clone()).await.map_err(failed)?;
    for _ in 1..MAX_PAGES {
        if response.next_page_token.is_empty() {
            break;
        }
        request.page_token = std::mem::take(&mut response.next_page_token);
        let mut page = client.list_services(request.clone()).await.map_err(failed)?;
        response.services.append(&mut page.services);
        response = v1::ListServicesResponse { services: response.services, ..page };
    }
    drop(progress);
    screen.show(&response)?;
    Ok(Exit::Success)
}
