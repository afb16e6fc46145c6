//! The mock's RegistryService.

use std::collections::BTreeSet;

use registry_client::v1::registry_service_server::RegistryService;
use registry_client::v1::{self, ErrorReason, EventCause, InstanceState};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::service::{Reply, Service};
use super::store::Outcome;
use super::{Fault, rejection};

/// The instance that a request selects, either by ID or by host and port.
fn instance_id(id: &str, host: &str, port: u32) -> Result<String, Status> {
    match (id, host, port) {
        ("", ..) => Ok(format!("{host}:{port}")),
        (id, "", 0) => Ok(id.to_owned()),
        _ => Err(rejection(Code::InvalidArgument, ErrorReason::InvalidField, "NEVER", &[])),
    }
}

fn state_name(state: InstanceState) -> &'static str {
    state.as_str_name().trim_start_matches("INSTANCE_STATE_")
}

#[tonic::async_trait]
impl RegistryService for Service {
    async fn register(
        &self,
        request: Request<v1::ServiceRegisterRequest>,
    ) -> Reply<v1::ServiceRegisterResponse> {
        let request = request.into_inner();
        let instance = match request.instance_id.as_str() {
            "" => format!("{}:{}", request.host, request.port),
            id => id.to_owned(),
        };
        let state = match request.state() {
            InstanceState::Unspecified => InstanceState::Up,
            state => state,
        };
        self.log(format!("register {}/{instance} {}", request.service_name, state_name(state)));
        let id = request.request_id.clone();
        let fault = self.begin("register", id.clone()).await?;
        let client = id.as_ref().map(|id| id.client.clone());
        let (outcome, header) = self.write(id.as_ref(), |store| store.register(&request, client))?;
        self.end(fault, v1::ServiceRegisterResponse { header, ..outcome.register }).await
    }

    async fn batch_register(&self, _: Request<v1::BatchRegisterRequest>) -> Reply<v1::BatchRegisterResponse> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn deregister(
        &self,
        request: Request<v1::ServiceDeregisterRequest>,
    ) -> Reply<v1::ServiceDeregisterResponse> {
        let request = request.into_inner();
        self.log("deregister".into());
        let fault = self.begin("deregister", request.request_id.clone()).await?;
        let ids = self.select(request.lease_id, &request.instance_id, &request.host, request.port)?;
        let (outcome, header) = self.write(request.request_id.as_ref(), |store| {
            let mut records = ids.iter().filter_map(|id| store.instances.get(id));
            if request.incarnation != 0
                && records.any(|record| record.instance.incarnation != request.incarnation)
            {
                return Err(rejection(Code::FailedPrecondition, ErrorReason::StaleIncarnation, "NEVER", &[]));
            }
            Ok(store.remove(&ids, EventCause::Deregistered))
        })?;
        self.end(fault, v1::ServiceDeregisterResponse { header, removed: outcome.count }).await
    }

    async fn heartbeat(&self, request: Request<v1::HeartbeatRequest>) -> Reply<v1::HeartbeatResponse> {
        let request = request.into_inner();
        let fault = self.begin("heartbeat", None).await?;
        let instance = instance_id(&request.instance_id, &request.host, request.port)?;
        let (record, header) = {
            let store = self.store();
            (store.instances.get(&instance).cloned(), self.header(&store, store.revision))
        };
        let record =
            record.ok_or_else(|| rejection(Code::NotFound, ErrorReason::LeaseExpired, "NEVER", &[]))?;
        if request.incarnation != 0 && request.incarnation != record.instance.incarnation {
            return Err(rejection(Code::FailedPrecondition, ErrorReason::StaleIncarnation, "NEVER", &[]));
        }
        let response = v1::HeartbeatResponse {
            header,
            remaining_ttl: record.instance.ttl,
            lease_id: record.lease,
            incarnation: record.instance.incarnation,
            state: record.instance.state,
        };
        self.end(fault, response).await
    }

    type KeepAliveStream = ReceiverStream<Result<v1::KeepAliveResponse, Status>>;

    async fn keep_alive(
        &self,
        request: Request<Streaming<v1::KeepAliveRequest>>,
    ) -> Reply<Self::KeepAliveStream> {
        self.begin("keep_alive", None).await?;
        let mut requests = request.into_inner();
        let (responses, receiver) = mpsc::channel(64);
        let service = self.clone();
        tokio::spawn(async move {
            while let Ok(Some(request)) = requests.message().await {
                let fault = match service.begin("renew", None).await {
                    Ok(fault) => fault,
                    Err(status) => {
                        let _ = responses.send(Err(status)).await;
                        return;
                    }
                };
                let response = service.renew(&request);
                if let Some(Fault::LoseResponse) = fault {
                    (service.disconnect)();
                    return;
                }
                if responses.send(Ok(response)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn set_instance_state(
        &self,
        request: Request<v1::SetInstanceStateRequest>,
    ) -> Reply<v1::SetInstanceStateResponse> {
        let request = request.into_inner();
        self.log(format!("set {}", state_name(request.state())));
        let fault = self.begin("set_instance_state", request.request_id.clone()).await?;
        let instance = instance_id(&request.instance_id, &request.host, request.port)?;
        let (outcome, header) = self.write(request.request_id.as_ref(), |store| {
            store.set_state(&instance, request.incarnation, request.state)
        })?;
        let response = v1::SetInstanceStateResponse { header, changed: outcome.count, overridden: 0 };
        self.end(fault, response).await
    }

    async fn drain(&self, request: Request<v1::DrainRequest>) -> Reply<v1::DrainResponse> {
        let request = request.into_inner();
        let marked = self.store().behavior.marker.as_ref().is_some_and(|path| path.exists());
        self.log(format!("drain, signalled {marked}"));
        let fault = self.begin("drain", request.request_id.clone()).await?;
        if self.store().behavior.no_drain {
            return Err(Status::unimplemented("Drain is not offered"));
        }
        let ids = self.select(request.lease_id, &request.instance_id, &request.host, request.port)?;
        let (outcome, header) = self.write(request.request_id.as_ref(), |store| {
            for id in &ids {
                store.set_state(id, request.incarnation, InstanceState::Draining.into())?;
            }
            Ok(Outcome { revision: store.revision, ..Outcome::default() })
        })?;
        let silent_nodes = Vec::from_iter(self.store().behavior.silent_node.clone());
        let response = v1::DrainResponse {
            header,
            complete: silent_nodes.is_empty(),
            revision: outcome.revision,
            silent_nodes,
            ..Default::default()
        };
        self.end(fault, response).await
    }

    // The store has no overrides or protection, so the remaining calls return fixed responses.

    async fn set_instance_override(
        &self,
        request: Request<v1::SetInstanceOverrideRequest>,
    ) -> Reply<v1::SetInstanceOverrideResponse> {
        let request = request.into_inner();
        let set = request.operator_override.unwrap_or_default();
        let (state, ttl) = (state_name(set.state()), request.ttl.map_or(0, |ttl| ttl.seconds));
        self.log(format!("override {} {state} {:?} for {ttl} s", request.instance_id, set.weight));
        let fault = self.begin("set_instance_override", request.request_id).await?;
        let registered = self.store().instances.contains_key(&request.instance_id);
        let header = self.current_header();
        self.end(fault, v1::SetInstanceOverrideResponse { header, operator_override: Some(set), registered })
            .await
    }

    async fn clear_instance_override(
        &self,
        request: Request<v1::ClearInstanceOverrideRequest>,
    ) -> Reply<v1::ClearInstanceOverrideResponse> {
        let request = request.into_inner();
        self.log(format!("clear the override of {}", request.instance_id));
        let fault = self.begin("clear_instance_override", request.request_id).await?;
        self.end(fault, v1::ClearInstanceOverrideResponse { header: self.current_header(), cleared: true })
            .await
    }

    /// Returns two pages of one override each.
    async fn list_instance_overrides(
        &self,
        request: Request<v1::ListInstanceOverridesRequest>,
    ) -> Reply<v1::ListInstanceOverridesResponse> {
        let fault = self.begin("list_instance_overrides", None).await?;
        let (id, next_page) = if request.get_ref().page_token.is_empty() { ("a", "more") } else { ("b", "") };
        let entry = v1::OverrideEntry {
            namespace: "default".into(),
            service_name: "orders".into(),
            instance_id: id.into(),
            ..Default::default()
        };
        let response = v1::ListInstanceOverridesResponse {
            header: self.current_header(),
            overrides: vec![entry],
            next_page_token: next_page.into(),
        };
        self.end(fault, response).await
    }

    async fn end_protection(
        &self,
        request: Request<v1::EndProtectionRequest>,
    ) -> Reply<v1::EndProtectionResponse> {
        let request = request.into_inner();
        self.log(format!(
            "end protection of {:?} everywhere {}",
            request.service_name, request.all_namespaces
        ));
        let fault = self.begin("end_protection", request.request_id).await?;
        self.end(fault, v1::EndProtectionResponse { header: self.current_header(), ended: 2 }).await
    }
}

impl Service {
    /// The instances that a request selects: all those of a lease, or a single one.
    fn select(&self, lease_id: u64, id: &str, host: &str, port: u32) -> Result<BTreeSet<String>, Status> {
        match lease_id {
            0 => Ok(BTreeSet::from([instance_id(id, host, port)?])),
            lease_id => Ok(self.store().instances_of(lease_id)),
        }
    }

    fn renew(&self, request: &v1::KeepAliveRequest) -> v1::KeepAliveResponse {
        let mut store = self.store();
        let header = self.header(&store, store.revision);
        let sequence = request.sequence;
        if store.leader.is_none() {
            let error = ErrorReason::NoQuorum.into();
            return v1::KeepAliveResponse { header, sequence, error, ..Default::default() };
        }
        let mut response = v1::KeepAliveResponse { header, sequence, ..Default::default() };
        for &lease_id in &request.lease_ids {
            if store.has_lease(lease_id) && store.behavior.reject.is_none() {
                store.renewals.push((lease_id, self.node.index));
                response.renewed += 1;
            } else {
                let reason = ErrorReason::LeaseExpired.into();
                response.failures.push(v1::KeepAliveFailure { lease_id, reason });
            }
        }
        response
    }
}
