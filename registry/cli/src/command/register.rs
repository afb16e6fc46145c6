//! `register` (once), `heartbeat`, `deregister`

use registry_proto::v1;

use crate::args::instance::{InstanceOrLease, instance_id};
use crate::args::{Deregister, Global, Register};
use crate::error::Error;
use crate::exit::Exit;
use crate::output::Screen;
use crate::session::{self, NodeScope};

/// Builds the request for `register`, with or without `--keep`.
pub(super) fn request(args: &Register) -> v1::ServiceRegisterRequest {
    let mut request = args.content.request(&args.service, &args.host, args.port);
    request.lease_id = args.lease.map_or(0, |lease| lease.0);
    request.state = args.state.map_or(v1::InstanceState::Unspecified, Into::into).into();
    request.checks = args.checks.all();
    request
}

/// `SERVICE/INSTANCE`, for messages.
pub(super) fn name(request: &v1::ServiceRegisterRequest) -> String {
    match request.instance_id.as_str() {
        "" => format!("{}/{}", request.service_name, instance_id(&request.host, request.port)),
        id => format!("{}/{id}", request.service_name),
    }
}

/// Registers once, without renewing the lease.
pub(super) async fn register(args: &Register, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let request = request(args);
    let has_checks = !request.checks.is_empty();
    let action = format!("register {}", name(&request));
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let progress = screen.progress("registering");
    let response = client.register(request).await.map_err(|error| Error::from_call(action, &error))?;
    drop(progress);
    screen.show(&response)?;
    match &response.instance {
        Some(instance) if has_checks && instance.checks.is_empty() => {
            screen.warn("warning: the server predates health checks and ignored them");
        }
        Some(_)
            if has_checks
                && args.content.ttl.is_none()
                && args.lease.is_none()
                && screen.is_human_readable() =>
        {
            screen.remark("checks do not renew the lease; use --ttl 0 to rely on checks alone");
        }
        _ => {}
    }
    Ok(Exit::Success)
}

/// Renews a lease once.
pub(super) async fn heartbeat(
    target: &InstanceOrLease,
    global: &Global,
    screen: &Screen,
) -> Result<Exit, Error> {
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let request = v1::HeartbeatRequest {
        service_name: target.service.clone().unwrap_or_default(),
        host: target.host.clone().unwrap_or_default(),
        port: target.port.unwrap_or_default(),
        namespace: target.namespace.clone(),
        instance_id: target.id.clone().unwrap_or_default(),
        incarnation: target.incarnation.unwrap_or_default(),
        lease_id: target.lease.map_or(0, |lease| lease.0),
    };
    let progress = screen.progress("renewing");
    let response = client
        .heartbeat(request)
        .await
        .map_err(|error| Error::from_call(format!("renew {}", target.describe()), &error))?;
    drop(progress);
    screen.show(&response)?;
    Ok(Exit::Success)
}

/// Removes an instance, or all instances of a lease.
pub(super) async fn deregister(args: &Deregister, global: &Global, screen: &Screen) -> Result<Exit, Error> {
    let target = &args.target;
    let client = session::connected(global, NodeScope::Endpoints, screen).await?;
    let request = v1::ServiceDeregisterRequest {
        service_name: target.service.clone().unwrap_or_default(),
        host: target.host.clone().unwrap_or_default(),
        port: target.port.unwrap_or_default(),
        namespace: target.namespace.clone(),
        instance_id: target.id.clone().unwrap_or_default(),
        incarnation: target.incarnation.unwrap_or_default(),
        lease_id: target.lease.map_or(0, |lease| lease.0),
        request_id: None,
        by_operator: args.by_operator,
    };
    let progress = screen.progress("deregistering");
    let response = client
        .deregister(request)
        .await
        .map_err(|error| Error::from_call(format!("deregister {}", target.describe()), &error))?;
    drop(progress);
    screen.show(&response)?;
    Ok(Exit::Success)
}
