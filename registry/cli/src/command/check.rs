//! `check`, `maintenance`

use registry_proto::v1::{self, CheckStatus};

use crate::args::check::{Add, Check, List, Maintenance, Report, Target};
use crate::args::read::Filter;
use crate::args::{Discover, Global};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::view::Checks;
use crate::output::{Screen, human};
use crate::session::{self, NodeScope};

/// A request of `CheckService`, all of which name their instance with the same fields.
macro_rules! request {
    ($target:expr, $type:ident { $($fields:tt)* }) => {
        v1::$type {
            service_name: $target.named.service,
            namespace: $target.named.namespace,
            instance_id: $target.named.instance,
            incarnation: $target.incarnation.unwrap_or_default(),
            $($fields)*,
            ..Default::default()
        }
    };
}

pub(super) async fn check(command: Check, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    match command {
        Check::List(args) => list(args, global, screen).await?,
        Check::Add(args) => add(*args, global, screen).await?,
        Check::Remove { target, check } => remove(target, check, global, screen).await?,
        Check::Pass(args) => report(args, CheckStatus::Passing, global, screen).await?,
        Check::Warn(args) => report(args, CheckStatus::Warning, global, screen).await?,
        Check::Fail(args) => report(args, CheckStatus::Critical, global, screen).await?,
    }
    Ok(Exit::Success)
}

async fn list(args: List, global: &Global, screen: &Screen) -> Result<(), Error> {
    let List { service, instance, namespace, status, freshness } = args;
    let action = format!("list the checks of {service}");
    let filter = Filter { id: Vec::from_iter(instance.clone()), ..Filter::default() };
    let query = Discover { service, namespace: namespace.unwrap_or_default(), filter, freshness };
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let mut response = super::discover::instances(&client, &query, screen).await?;
    if response.status() == v1::ServiceStatus::Unknown {
        let hint = super::suggest::service(&client, &query.namespace, &query.service).await;
        return Err(Error::new(Exit::NotFound, action, "service not found", hint.unwrap_or_default()));
    }
    if instance.is_some() && response.instances.is_empty() {
        return Err(Error::new(
            Exit::NotFound,
            action,
            "instance not found",
            "`discover` lists the instance IDs",
        ));
    }
    let wanted: Vec<_> = status.into_iter().map(CheckStatus::from).collect();
    response.instances.retain_mut(|instance| {
        instance.checks.retain(|check| wanted.is_empty() || wanted.contains(&check.status()));
        !instance.checks.is_empty()
    });
    screen.show(&Checks(response))
}

async fn add(args: Add, global: &Global, screen: &Screen) -> Result<(), Error> {
    let name = args.target.named.describe();
    let action = format!("add a check to {name}");
    let Ok([mut check]) = <[_; 1]>::try_from(args.definitions.all()) else {
        let message = "expected exactly one of --check-http, --check-tcp, --check-grpc and --check-ttl";
        return Err(Error::new(Exit::Usage, action, message, ""));
    };
    check.check_id = args.check.unwrap_or_default();
    let request = request!(args.target, PutCheckRequest { check: Some(check) });
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let response = client.put_check(request).await.map_err(|error| Error::from_call(action, &error))?;
    let change = if response.changed { "set the check on" } else { "the check already exists on" };
    screen.show_change("registry.v1.PutCheckResponse", &response, change, &name)
}

async fn remove(target: Target, check_id: String, global: &Global, screen: &Screen) -> Result<(), Error> {
    let name = target.named.describe();
    let failed = |error| Error::from_call(format!("remove a check from {name}"), &error);
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let response =
        client.delete_check(request!(target, DeleteCheckRequest { check_id })).await.map_err(failed)?;
    let change = if response.changed { "removed the check from" } else { "no such check on" };
    screen.show_change("registry.v1.DeleteCheckResponse", &response, change, &name)
}

async fn report(args: Report, status: CheckStatus, global: &Global, screen: &Screen) -> Result<(), Error> {
    let name = args.target.named.describe();
    let (check_id, reason) = (args.check.unwrap_or_default(), args.reason.unwrap_or_default());
    let request = request!(args.target, ReportCheckRequest { check_id, reason, status: status.into() });
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let response = client.report_check(request).await.map_err(|error| {
        let error = Error::from_call(format!("report a check of {name}"), &error);
        match error.exit {
            Exit::NotFound => error.with_hint("`check list` shows the instance and check IDs"),
            _ => error,
        }
    })?;
    let change = format!("reported {} for", human::check_status(status).0);
    screen.show_change("registry.v1.ReportCheckResponse", &response, &change, &name)
}

pub(super) async fn maintenance(
    command: Maintenance,
    global: &Global,
    screen: &Screen,
) -> Result<Exit, Error> {
    let (target, enabled, reason) = match command {
        Maintenance::Start { target, reason } => (target, true, reason.unwrap_or_default()),
        Maintenance::End(target) => (target, false, String::new()),
    };
    let name = target.named.describe();
    let failed = |error| Error::from_call(format!("change the maintenance of {name}"), &error);
    let request = request!(target, SetMaintenanceRequest { enabled, reason });
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let response = client.set_maintenance(request).await.map_err(failed)?;
    let change = match (enabled, response.changed) {
        (true, true) => "started maintenance of",
        (true, false) => "already in maintenance:",
        (false, true) => "ended maintenance of",
        (false, false) => "not in maintenance:",
    };
    screen.show_change("registry.v1.SetMaintenanceResponse", &response, change, &name)?;
    Ok(Exit::Success)
}
