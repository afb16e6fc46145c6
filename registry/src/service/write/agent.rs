//! Writes that identify an instance by its agent and a Consul ID.
//!
//! The node resolves the ID before it authorizes the write. The write names the result, so the state machine
//! rejects it with STALE_INCARNATION if the ID has since passed to another instance. Callers may then retry.

use std::sync::Arc;

use registry_proto::internal::AgentRegisterRequest;
use registry_proto::v1;
use registry_state::limits::DEFAULT_NAMESPACE;
use registry_state::{InstanceRecord, Target};

use super::{Write, method_name};
use crate::error::{Error, RequestError};
use crate::service::access::Action;
use crate::service::{Context, Service, prepare, submit};

/// An ID that is unique within an agent and a namespace.
#[derive(Debug, Clone, Copy)]
pub enum AgentKey<'a> {
    /// A service ID.
    Service(&'a str),
    /// A check ID.
    Check(&'a str),
}

impl Service {
    /// Registers an agent's service. Moving its ID from another service needs permission for both services.
    pub async fn register_as_agent(
        &self,
        context: &Context,
        request: AgentRegisterRequest,
    ) -> Result<v1::ServiceRegisterResponse, RequestError> {
        let names = request.registration.as_ref().map(|r| (r.namespace.clone(), r.service_name.clone()));
        let (namespace, service_name) = names.unwrap_or_default();
        let (agent, id) = (request.agent.clone(), request.service_id.clone());
        let build = |found: Option<Arc<InstanceRecord>>| {
            let current = found.map(|record| record.service.name.to_string());
            let moved_from = current.filter(|name| *name != service_name).unwrap_or_default();
            Some(AgentRegisterRequest { moved_from, ..request })
        };
        self.write_resolved(context, &namespace, &agent, AgentKey::Service(&id), build).await
    }

    /// Applies the write that `build` makes for an agent's instance. The write must name the whole target,
    /// including the incarnation. An unknown ID fails with INSTANCE_NOT_FOUND.
    pub async fn write_as_agent<W: Write>(
        &self,
        context: &Context,
        namespace: &str,
        agent: &str,
        key: AgentKey<'_>,
        build: impl FnOnce(Target) -> W,
    ) -> Result<W::Response, RequestError> {
        let target = |record: Arc<InstanceRecord>| Target {
            namespace: record.service.namespace.to_string(),
            service_name: record.service.name.to_string(),
            instance_id: record.instance_id.to_string(),
            incarnation: record.incarnation,
            lease_id: 0,
        };
        self.write_resolved(context, namespace, agent, key, |found| found.map(target).map(build)).await
    }

    async fn write_resolved<W: Write>(
        &self,
        context: &Context,
        namespace: &str,
        agent: &str,
        key: AgentKey<'_>,
        build: impl FnOnce(Option<Arc<InstanceRecord>>) -> Option<W>,
    ) -> Result<W::Response, RequestError> {
        let namespace = if namespace.is_empty() { DEFAULT_NAMESPACE } else { namespace };
        let call = &self.call(context, method_name(W::METHOD)).await;
        self.handle(call, |backend| async move {
            call.authorize(Action::ResolveId(namespace)).await?;
            let (found, kind, id) = {
                let _permit = backend.admission.write(W::CLASS, 0)?;
                let (_, published) = backend.rounds.linearize(context.caller.deadline).await?;
                let state = &published.state;
                match key {
                    AgentKey::Service(id) => {
                        (state.agent_instance(namespace, agent, id).cloned(), "service", id)
                    }
                    AgentKey::Check(id) => (state.agent_check(namespace, agent, id).cloned(), "check", id),
                }
            };
            let Some(request) = build(found) else {
                call.limit_rate(Action::ResolveId(namespace))?;
                return Err(Error::InstanceNotFound(format!("{kind} ID {id:?}")));
            };
            let mut written = submit::<W>(call, backend, prepare(call, request).await?).await?;
            let header = backend.head.written(&written);
            W::set_header(&mut written.response, header);
            Ok(written.response)
        })
        .await
    }
}
