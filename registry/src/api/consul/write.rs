//! The agent's write endpoints. All of them are idempotent.

use http::StatusCode;
use registry_consul::{AgentWrite, request};
use registry_proto::v1;
use registry_state::{Target, check_reason};

use super::{Call, Failure, Result};
use crate::error::Error;
use crate::service::write::{AgentKey, Write};

/// A closure that addresses a native request to the instance that an ID resolves to.
macro_rules! addressed {
    ($request:ident { $($field:ident: $value:expr),* $(,)? }) => {
        |target: Target| v1::$request {
            namespace: target.namespace,
            service_name: target.service_name,
            instance_id: target.instance_id,
            incarnation: target.incarnation,
            $($field: $value,)*
            ..Default::default()
        }
    };
}

pub(super) async fn apply(call: &Call<'_>, write: AgentWrite, body: &[u8]) -> Result<()> {
    let query = &call.query;
    let namespace = &query.namespace;
    match write {
        AgentWrite::Register => {
            let request = &request::service(body, query, call.source, &call.agent())?;
            let attempt =
                |context| async move { call.api.service.register_as_agent(&context, request.clone()).await };
            call.retry(attempt).await?;
            Ok(())
        }
        // Clients deregister twice, so an unknown ID is not an error.
        AgentWrite::Deregister(id) => {
            let build = addressed!(ServiceDeregisterRequest {});
            submit(call, namespace, AgentKey::Service(&id), build).await.map(drop)
        }
        AgentWrite::DeregisterCheck(id) => {
            let build = addressed!(DeleteCheckRequest { check_id: id.clone() });
            submit(call, namespace, AgentKey::Check(&id), build).await.map(drop)
        }
        AgentWrite::Maintenance(id) => {
            let enable =
                query.enable.ok_or_else(|| Failure::new(StatusCode::BAD_REQUEST, "enable: is required"))?;
            let note = if enable { query.note.as_str() } else { "" };
            let build = addressed!(SetMaintenanceRequest { enabled: enable, reason: check_reason(note) });
            let found = submit(call, namespace, AgentKey::Service(&id), build).await?;
            found.ok_or_else(|| Failure::unknown(call, "service ID", &id))
        }
        AgentWrite::RegisterCheck => {
            let check = request::check(body, query)?;
            let build = addressed!(PutCheckRequest { check: Some(check.definition.clone()) });
            let found = submit(call, &check.namespace, AgentKey::Service(&check.service_id), build).await?;
            found.ok_or_else(|| Failure::unknown(call, "service ID", &check.service_id))
        }
        AgentWrite::Report(id, status) => {
            let (status, output) = match status {
                Some(status) => (status, query.note.clone()),
                None => request::report(body)?,
            };
            let build = addressed!(ReportCheckRequest {
                check_id: id.clone(),
                status: status.into(),
                reason: check_reason(&output),
            });
            let found = submit(call, namespace, AgentKey::Check(&id), build).await?;
            found.ok_or_else(|| Failure::unknown(call, "check ID", &id))
        }
    }
}

/// Returns `None` if the caller has no service or check with this ID.
async fn submit<W: Write>(
    call: &Call<'_>,
    namespace: &str,
    key: AgentKey<'_>,
    build: impl Fn(Target) -> W,
) -> Result<Option<()>> {
    let (service, agent, build) = (&call.api.service, &call.agent(), &build);
    let attempt =
        |context| async move { service.write_as_agent(&context, namespace, agent, key, build).await };
    match call.retry(attempt).await {
        Ok(_) => Ok(Some(())),
        Err(error) if matches!(error.kind(), Error::InstanceNotFound(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
