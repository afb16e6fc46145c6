//! The mock's DiscoveryService.

use std::time::Duration;

use registry_client::v1::discovery_service_server::DiscoveryService;
use registry_client::v1::{self, ErrorReason, ResponseHeader, WatchKind, WatchResponse};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::service::{Reply, Service};
use super::{Fault, no_quorum, not_leader, rejection};

#[tonic::async_trait]
impl DiscoveryService for Service {
    async fn discover(
        &self,
        request: Request<v1::ServiceDiscoveryRequest>,
    ) -> Reply<v1::ServiceDiscoveryResponse> {
        let request = request.into_inner();
        let fault = self.begin("discover", None).await?;
        if self.store().behavior.silent {
            std::future::pending::<()>().await;
        }
        let response = {
            let store = self.store();
            let stale = request.consistency() == v1::Consistency::Stale;
            if store.leader.is_none() && !stale {
                return Err(no_quorum());
            }
            let revision = self.node.lag_at.lock().unwrap().filter(|_| stale).unwrap_or(store.revision);
            if request.min_revision > 0 && request.min_revision_epoch != store.epoch {
                return Err(rejection(Code::OutOfRange, ErrorReason::EpochChanged, "RESTART", &[]));
            }
            if request.min_revision > revision {
                return Err(rejection(Code::Unavailable, ErrorReason::TooStale, "ELSEWHERE", &[]));
            }
            let total = store.instances.len();
            let start = request.page_token.parse().unwrap_or(0);
            let size = store.behavior.page.unwrap_or(total);
            let page = store.instances.values().skip(start).take(size);
            let status = if total == 0 { v1::ServiceStatus::Unknown } else { v1::ServiceStatus::Available };
            v1::ServiceDiscoveryResponse {
                header: self.header(&store, revision),
                instances: page.map(|record| record.instance.clone()).collect(),
                status: status.into(),
                next_page_token: if start + size < total {
                    (start + size).to_string()
                } else {
                    String::new()
                },
                ..Default::default()
            }
        };
        self.end(fault, response).await
    }

    async fn list_services(
        &self,
        request: Request<v1::ListServicesRequest>,
    ) -> Reply<v1::ListServicesResponse> {
        let fault = self.begin("list_services", None).await?;
        let header = {
            let store = self.store();
            match store.leader {
                // Followers redirect this call instead of forwarding it, to exercise leader hints.
                Some(leader) if leader != self.node.index => {
                    return Err(not_leader(&self.nodes[leader].endpoint));
                }
                _ => self.header(&store, store.revision),
            }
        };
        let known = self.store().behavior.services.clone();
        let next_page_token = if known.is_empty() { "" } else { "more" }.into();
        let services = known
            .into_iter()
            .filter(|(namespace, _)| request.get_ref().all_namespaces || *namespace == "default")
            .map(|(namespace, name)| v1::ServiceSummary {
                namespace: namespace.into(),
                service_name: name.into(),
                ..Default::default()
            })
            .collect();
        self.end(fault, v1::ListServicesResponse { header, services, next_page_token }).await
    }

    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<Self::WatchStream> {
        let request = request.into_inner();
        let from = request.resume.map_or("the start".into(), |at| format!("{}:{}", at.epoch, at.revision));
        self.log(format!("watch {} from {from}", request.service_name));
        self.begin("watch", None).await?;
        let (sender, receiver) = mpsc::channel(4);
        let (script, is_last) = {
            let watches = &mut self.store().behavior.watches;
            (watches.pop_front(), watches.is_empty())
        };
        match script {
            Some(messages) => tokio::spawn(self.clone().send_script(messages, is_last, sender)),
            None => tokio::spawn(self.clone().send_events(request, sender)),
        };
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

impl Service {
    async fn send_script(
        self,
        messages: Vec<WatchResponse>,
        stay_open: bool,
        out: mpsc::Sender<Result<WatchResponse, Status>>,
    ) {
        for mut message in messages {
            message.header = message.header.or_else(|| self.aged_header());
            if out.send(Ok(message)).await.is_err() {
                return;
            }
        }
        if stay_open {
            out.closed().await;
        }
    }

    /// Sends a snapshot or resumes, then sends changes and bookmarks until a `watching` fault ends the stream.
    async fn send_events(self, request: v1::WatchRequest, out: mpsc::Sender<Result<WatchResponse, Status>>) {
        let mut changed = self.store().changed.subscribe();
        let message = |kind: WatchKind, revision| WatchResponse {
            kind: kind.into(),
            revision,
            ..WatchResponse::default()
        };
        let mut sent = {
            let (messages, sent) = self.first_messages(&request);
            for message in messages {
                if out.send(Ok(message)).await.is_err() {
                    return;
                }
            }
            sent
        };
        loop {
            match self.node.fault("watching") {
                Some(Fault::Reject(status)) => {
                    let _ = out.send(Ok(message(WatchKind::Closing, sent))).await;
                    let _ = out.send(Err(status)).await;
                    return;
                }
                Some(Fault::LoseResponse) => {
                    (self.disconnect)();
                    return;
                }
                _ => {}
            }
            // Like a real node, send all pending changes in one message.
            let changes: Vec<_> = {
                let store = self.store();
                store.history.iter().filter(|changes| changes.revision > sent).cloned().collect()
            };
            let response = if let Some(last) = changes.last() {
                sent = last.revision;
                WatchResponse { changes, ..message(WatchKind::Changes, sent) }
            } else {
                // The interval is short because only a bookmark moves a watch off a stale node.
                if timeout(Duration::from_millis(50), changed.changed()).await.is_ok() {
                    continue;
                }
                let header = self.aged_header();
                WatchResponse { header, ..message(WatchKind::Bookmark, sent) }
            };
            if out.send(Ok(response)).await.is_err() {
                return;
            }
        }
    }

    fn aged_header(&self) -> Option<ResponseHeader> {
        let store = self.store();
        let age = Duration::from_millis(*self.node.staleness_ms.lock().unwrap());
        let header = self.header(&store, store.revision)?;
        Some(ResponseHeader { staleness: age.try_into().ok(), ..header })
    }

    fn first_messages(&self, request: &v1::WatchRequest) -> (Vec<WatchResponse>, u64) {
        let header = self.aged_header();
        let store = self.store();
        let message = |kind: WatchKind, revision| WatchResponse {
            header: header.clone(),
            kind: kind.into(),
            revision,
            ..WatchResponse::default()
        };
        let mut messages = Vec::new();
        match request.resume {
            Some(position) if position.epoch == store.epoch && position.revision >= store.compacted => {
                // The missed changes follow as live changes.
                return (vec![message(WatchKind::Synced, position.revision)], position.revision);
            }
            Some(position) if position.epoch != store.epoch => {
                messages.push(message(WatchKind::EpochChanged, 0));
            }
            Some(_) => messages
                .push(WatchResponse { oldest_revision: store.compacted, ..message(WatchKind::Compacted, 0) }),
            None => {}
        }
        let instances: Vec<_> = store.instances.values().map(|record| record.instance.clone()).collect();
        messages.extend(
            instances.into_iter().map(|instance| WatchResponse {
                instances: vec![instance],
                ..message(WatchKind::Snapshot, 0)
            }),
        );
        messages.push(message(WatchKind::Synced, store.revision));
        (messages, store.revision)
    }
}
