//! Managed registrations: lease renewal, re-registration and graceful shutdown.

mod holder;
mod submit;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use registry_proto::v1::{
    CheckStatus, DrainRequest, ErrorReason, Instance, InstanceState, ReportCheckRequest,
    ServiceDeregisterRequest, ServiceRegisterRequest, SetInstanceStateRequest,
};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::client::Client;
use crate::error::Error;
use holder::{Callback, Holder};
use submit::Pending;

/// How long [`Registration::drain`] waits if the registry cannot confirm delivery. A change reaches a healthy
/// watcher within milliseconds.
const FALLBACK_DRAIN_DELAY: Duration = Duration::from_secs(1);

/// Time for watchers to act on DRAINING after it was sent: the registry knows what it has sent, not what has
/// been read. Calls that already picked the instance have started by then. 200 ms is too short on a two-core
/// machine at ten times its capacity.
const WATCHER_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The longest drain timeout that the registry accepts.
const MAX_DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

/// The status of a [`Registration`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RegistrationStatus {
    /// The initial registration is in progress.
    Registering,
    /// The instance is registered and its lease is valid.
    Registered,
    /// The lease may have expired: a full TTL has passed since the last acknowledged renewal was sent. The
    /// registry is unreachable or has no quorum. Renewal attempts continue.
    AtRisk,
    /// The lease expired or the instance was removed, and the client is registering it again.
    Reregistering,
    /// The registry is out of capacity or quota, or denies access. The client keeps retrying.
    Postponed(Error),
    /// The instance is draining. Renewals continue until [`Registration::deregister`].
    Draining,
    /// Another owner replaced the instance, and this process must stop acting as it. Final.
    Replaced(Error),
    /// The registry rejected the registration with a permanent error. Final.
    Failed(Error),
    /// The instance was deregistered. Final.
    Deregistered,
}

impl RegistrationStatus {
    /// Whether the status can no longer change.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Replaced(_) | Self::Failed(_) | Self::Deregistered)
    }

    /// Whether the instance is known to be registered.
    pub fn is_registered(&self) -> bool {
        matches!(self, Self::Registered | Self::Draining)
    }
}

impl fmt::Display for RegistrationStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registering => f.write_str("registering"),
            Self::Registered => f.write_str("registered"),
            Self::AtRisk => f.write_str("at risk: no renewal was acknowledged for a full TTL"),
            Self::Reregistering => f.write_str("registering again"),
            Self::Postponed(error) => write!(f, "postponed: {error}"),
            Self::Draining => f.write_str("draining"),
            Self::Replaced(error) => write!(f, "replaced by another owner: {error}"),
            Self::Failed(error) => write!(f, "failed: {error}"),
            Self::Deregistered => f.write_str("deregistered"),
        }
    }
}

/// The result of [`Registration::drain`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Drained {
    /// Whether the change was sent to every matching watch on every node. False if the client fell back to a
    /// fixed delay.
    pub complete: bool,
    /// The number of watches that had not been sent the change at the timeout.
    pub pending_watches: u32,
    /// Nodes that did not respond.
    pub silent_nodes: Vec<String>,
}

/// Configures a [`Registration`]. Created by [`Client::registration`].
#[must_use = "nothing is registered before start()"]
pub struct RegistrationBuilder {
    client: Client,
    request: ServiceRegisterRequest,
    callback: Option<Callback>,
}

impl fmt::Debug for RegistrationBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistrationBuilder").field("request", &self.request).finish()
    }
}

impl RegistrationBuilder {
    pub(crate) fn new(client: Client, request: ServiceRegisterRequest) -> Self {
        Self { client, request, callback: None }
    }

    /// Sets a callback for status changes. It runs on the client's tasks and must not block.
    pub fn on_status(mut self, callback: impl Fn(&RegistrationStatus) + Send + Sync + 'static) -> Self {
        self.callback = Some(Arc::new(callback));
        self
    }

    /// Registers the instance and starts renewing its lease.
    ///
    /// # Errors
    /// See [`Client::register`]. If the outcome is unknown, the instance may be registered until its lease
    /// expires.
    pub async fn start(self) -> Result<Registration, Error> {
        let holder = Holder::new(self.client, self.request, self.callback);
        holder.register().await?;
        Ok(Registration::spawn(holder))
    }

    /// Returns immediately and registers in the background, retrying for as long as the registry is
    /// unavailable. [`Registration::status`] reports progress. Must be called within a Tokio runtime.
    pub fn start_in_background(self) -> Registration {
        Registration::spawn(Holder::new(self.client, self.request, self.callback))
    }
}

/// Keeps an instance registered until [`end`](Self::end) or [`deregister`](Self::deregister).
///
/// Dropping it only stops the renewals: the instance remains until its lease expires, as after a crash.
pub struct Registration {
    holder: Arc<Holder>,
    task: AbortHandle,
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registration")
            .field("lease_id", &self.lease_id())
            .field("status", &self.status())
            .finish()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.task.abort();
        self.holder.release_lease();
    }
}

impl Registration {
    fn spawn(holder: Arc<Holder>) -> Self {
        let task = tokio::spawn(holder.clone().maintain()).abort_handle();
        Self { holder, task }
    }

    /// The current status.
    pub fn status(&self) -> RegistrationStatus {
        self.holder.status.borrow().clone()
    }

    /// Subscribes to status changes.
    pub fn watch_status(&self) -> watch::Receiver<RegistrationStatus> {
        self.holder.status.subscribe()
    }

    /// The instance as the registry last returned it, or `None` before the first registration.
    pub fn instance(&self) -> Option<Instance> {
        self.holder.record.lock().instance.clone()
    }

    /// The lease ID, or 0 before the first registration. Re-registration may change it.
    pub fn lease_id(&self) -> u64 {
        self.holder.record.lock().lease_id
    }

    /// The fencing token; 0 before the first registration.
    pub fn incarnation(&self) -> u64 {
        self.holder.record.lock().incarnation
    }

    /// The earliest time at which the lease can expire: one TTL after the last acknowledged renewal was sent.
    /// `None` if the instance is permanent or not registered.
    ///
    /// [`Instant`] does not advance while the machine is suspended. For mutual exclusion, use the
    /// [`incarnation`](Self::incarnation) as a fencing token.
    pub fn valid_until(&self) -> Option<Instant> {
        self.holder.record.lock().lease.as_ref().map(|lease| lease.state.borrow().valid_until)
    }

    /// Updates the registration. `change` must not modify the service, namespace, host, port or instance ID.
    ///
    /// ```no_run
    /// # async fn example(registration: registry_client::Registration) -> Result<(), registry_client::Error>
    /// {
    /// registration.update(|request| request.weight = Some(50)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Client::register`]. Unless the error is permanent, the next re-registration includes the change.
    pub async fn update(&self, change: impl FnOnce(&mut ServiceRegisterRequest)) -> Result<(), Error> {
        self.holder.update(change).await
    }

    /// Sets the reported state, which later re-registrations also use. Before the first registration, the
    /// state is only stored locally.
    ///
    /// # Errors
    /// See [`Client::set_instance_state`].
    pub async fn set_state(&self, state: InstanceState) -> Result<(), Error> {
        let mut pending = self.holder.write_lock.lock().await;
        self.report_state(&mut pending, state).await
    }

    async fn report_state(&self, pending: &mut Pending, state: InstanceState) -> Result<(), Error> {
        let request = self.holder.request_with_state(state);
        self.holder.resolve_pending(pending).await?;
        if self.lease_id() == 0 {
            // This registration never succeeded, so any existing instance belongs to another owner.
            return match self.status() {
                RegistrationStatus::Replaced(error) | RegistrationStatus::Failed(error) => Err(error),
                _ => Ok(()),
            };
        }
        let (host, port) = address(&request);
        let response = self.holder.client.set_instance_state(SetInstanceStateRequest {
            service_name: request.service_name,
            host,
            port,
            namespace: request.namespace,
            instance_id: request.instance_id,
            incarnation: self.incarnation(),
            state: state.into(),
            ..Default::default()
        });
        match response.await {
            Ok(_) => {
                // A state change does not clear other statuses, such as `AtRisk`.
                if self.status().is_registered() {
                    self.holder.set_status(self.holder.registered_status());
                }
                Ok(())
            }
            // The instance has expired. Registering again also sets the new state.
            Err(error) if is_gone(&error) => self.holder.register_again(pending).await,
            Err(error) => Err(self.holder.check_replaced(error)),
        }
    }

    /// Sets the status of a [TTL check](crate::check::ttl) and restarts its timer. Lease renewals do neither.
    ///
    /// # Errors
    /// The first registration has not completed, or see [`Client::report_check`].
    pub async fn report_check(&self, check_id: &str, status: CheckStatus, reason: &str) -> Result<(), Error> {
        let instance = self.instance().ok_or_else(|| Error::usage("the instance is not registered yet"))?;
        let request = ReportCheckRequest {
            service_name: instance.service_name,
            namespace: instance.namespace,
            instance_id: instance.instance_id,
            incarnation: instance.incarnation,
            check_id: check_id.to_owned(),
            status: status.into(),
            reason: reason.to_owned(),
            ..Default::default()
        };
        self.holder.client.report_check(request).await.map(drop)
    }

    /// Shuts down gracefully. [Drains](Self::drain) for up to `limit`, gives watchers one second to react,
    /// awaits `finish`, then deregisters. In `finish`, complete in-flight requests and stop serving.
    ///
    /// A failed drain does not stop the shutdown; the result reports it as incomplete.
    ///
    /// # Errors
    /// See [`deregister`](Self::deregister).
    pub async fn end(self, limit: Duration, finish: impl Future<Output = ()>) -> Result<Drained, Error> {
        let drained = match self.drain(limit).await {
            Ok(drained) => {
                sleep(WATCHER_GRACE_PERIOD).await;
                drained
            }
            Err(error) => {
                tracing::warn!(%error, "drain failed; continuing shutdown");
                Drained::default()
            }
        };
        finish.await;
        self.deregister().await?;
        Ok(drained)
    }

    /// Sets the state to DRAINING and waits until the change has been sent to all watches, for up to
    /// `timeout` (at most 5 min, plus the call deadline if the registry is unreachable). Calling it again
    /// waits again.
    ///
    /// Renewals continue. Finish in-flight requests and then [`deregister`](Self::deregister), or use
    /// [`end`](Self::end) for the whole sequence. If the server does not implement Drain, the client sets the
    /// state and waits for up to one second.
    ///
    /// # Errors
    /// See [`Client::drain`].
    pub async fn drain(&self, timeout: Duration) -> Result<Drained, Error> {
        let request = {
            let mut pending = self.holder.write_lock.lock().await;
            let request = self.holder.request_with_state(InstanceState::Draining);
            let resolved = self.holder.resolve_pending(&mut pending).await;
            // The registry rejects registrations sooner than drains, so continue with the known incarnation.
            if self.lease_id() == 0 {
                resolved?;
            }
            request
        };
        if self.lease_id() == 0 {
            // Nothing was registered, so there is nothing to drain. Any existing instance belongs to another
            // owner.
            return Ok(Drained { complete: true, ..Drained::default() });
        }
        let (host, port) = address(&request);
        let response = self.holder.client.drain(DrainRequest {
            service_name: request.service_name,
            host,
            port,
            namespace: request.namespace,
            instance_id: request.instance_id,
            incarnation: self.incarnation(),
            timeout: whole_milliseconds(timeout.min(MAX_DRAIN_TIMEOUT)).try_into().ok(),
            ..Default::default()
        });
        let drained = match response.await {
            Ok(response) => Drained {
                complete: response.complete,
                pending_watches: response.pending_watches,
                silent_nodes: response.silent_nodes,
            },
            // The server lacks Drain, or the instance was lost or registered again meanwhile. The incarnation
            // is reliable only under the write lock.
            Err(error)
                if error.code() == Code::Unimplemented
                    || error.is(ErrorReason::StaleIncarnation)
                    || is_gone(&error) =>
            {
                {
                    let mut pending = self.holder.write_lock.lock().await;
                    self.report_state(&mut pending, InstanceState::Draining).await?;
                }
                sleep(timeout.min(FALLBACK_DRAIN_DELAY)).await;
                Drained::default()
            }
            Err(error) => return Err(error),
        };
        // The state may have been changed again during the drain.
        self.holder.set_status(self.holder.registered_status());
        Ok(drained)
    }

    /// Stops the renewals and removes the instance.
    ///
    /// # Errors
    /// See [`Client::deregister`]. After an error, the instance remains until its lease expires.
    pub async fn deregister(self) -> Result<(), Error> {
        // Wait for any registration in flight, which must not arrive after the removal.
        self.holder.stop.cancel();
        let mut pending = self.holder.write_lock.lock().await;
        // Only its response identifies the incarnation for certain. Continue after a failure anyway, because
        // the registry rejects registrations sooner than removals.
        let resolved = self.holder.resolve_pending(&mut pending).await;
        if matches!(self.status(), RegistrationStatus::Replaced(_)) {
            return Ok(());
        }
        if self.lease_id() == 0 {
            return resolved;
        }
        let request = self.holder.record.lock().request.clone();
        let (host, port) = address(&request);
        let removed = self.holder.client.deregister(ServiceDeregisterRequest {
            service_name: request.service_name,
            host,
            port,
            namespace: request.namespace,
            instance_id: request.instance_id,
            incarnation: self.incarnation(),
            ..Default::default()
        });
        let record = |error| if resolved.is_ok() { self.holder.check_replaced(error) } else { error };
        let result = removed.await.map(|_| ()).map_err(record);
        self.holder.release_lease();
        if result.is_ok() {
            self.holder.set_status(RegistrationStatus::Deregistered);
        }
        result
    }
}

/// The host and port for a request about the instance. Both must be empty if it has an instance ID.
fn address(request: &ServiceRegisterRequest) -> (String, u32) {
    if request.instance_id.is_empty() { (request.host.clone(), request.port) } else { (String::new(), 0) }
}

/// The registry accepts only whole milliseconds.
fn whole_milliseconds(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Whether the registry no longer knows the instance or its lease.
fn is_gone(error: &Error) -> bool {
    matches!(error.reason(), Some(ErrorReason::InstanceNotFound | ErrorReason::LeaseExpired))
}
