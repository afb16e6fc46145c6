//! The state behind a registration, and the task that registers again after the lease is lost.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::v1::{
    ErrorReason, HeartbeatRequest, Instance, InstanceState, RetryClass, ServiceRegisterRequest,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::submit::Pending;
use super::{RegistrationStatus, address, is_gone};
use crate::backoff::{Backoff, jittered};
use crate::client::Client;
use crate::error::Error;
use crate::keep_alive::HeldLease;
use crate::metrics::count;

/// Backoff between registration attempts. It starts short, because the instance is missing meanwhile.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Interval for checking that the instance still exists, if its lease is not known to be shared. Another
/// process may still share it. The interval is long because each check goes to the leader.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout of that check. It is short because other writes wait for the check, and a failed one is repeated.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Callback = Arc<dyn Fn(&RegistrationStatus) + Send + Sync>;

/// The desired registration and the registry's last response to it.
#[derive(Default)]
pub(super) struct Record {
    /// The desired registration.
    pub(super) request: ServiceRegisterRequest,
    pub(super) lease_id: u64,
    pub(super) incarnation: u64,
    /// The cluster generation that accepted the last registration.
    pub(super) generation: u64,
    pub(super) instance: Option<Instance>,
    /// Keeps the lease renewed. `None` for a permanent instance.
    pub(super) lease: Option<HeldLease>,
}

pub(super) struct Holder {
    pub(super) client: Client,
    pub(super) status: watch::Sender<RegistrationStatus>,
    /// Serializes writes to the instance, so that each uses the incarnation from the previous one. Holds the
    /// registration whose outcome must be resolved first.
    pub(super) write_lock: tokio::sync::Mutex<Pending>,
    /// Cancelled when deregistration starts.
    pub(super) stop: CancellationToken,
    pub(super) record: Mutex<Record>,
    /// Incremented for each new lease.
    pub(super) leases: watch::Sender<u64>,
    callback: Option<Callback>,
}

/// An event that the maintenance task handles.
enum Event {
    /// The lease is no longer open, or the cluster was replaced.
    LeaseLost,
    /// The lease is open, but the instance was removed from it.
    InstanceRemoved,
    /// No renewal was acknowledged for a full TTL.
    AtRisk,
    /// A renewal was acknowledged again.
    Recovered,
    /// The lease or the status has changed, so the checks must restart.
    Changed,
}

impl Holder {
    pub(super) fn new(
        client: Client,
        mut request: ServiceRegisterRequest,
        callback: Option<Callback>,
    ) -> Arc<Self> {
        // The client assigns request IDs itself.
        request.request_id = None;
        let incarnation = request.incarnation;
        Arc::new(Self {
            client,
            status: watch::channel(RegistrationStatus::Registering).0,
            write_lock: tokio::sync::Mutex::default(),
            stop: CancellationToken::new(),
            record: Mutex::new(Record { request, incarnation, ..Record::default() }),
            leases: watch::channel(0).0,
            callback,
        })
    }

    /// Sets the desired state and returns the updated request.
    pub(super) fn request_with_state(&self, state: InstanceState) -> ServiceRegisterRequest {
        let mut record = self.record.lock();
        record.request.state = state.into();
        record.request.clone()
    }

    pub(super) fn set_status(&self, status: RegistrationStatus) {
        let mut changed = false;
        self.status.send_if_modified(|old| {
            changed = !old.is_final() && std::mem::discriminant(old) != std::mem::discriminant(&status);
            if changed {
                old.clone_from(&status);
            }
            changed
        });
        if changed {
            tracing::info!(%status, instance = %self.name(), "registration");
            if let Some(callback) = &self.callback {
                callback(&status);
            }
        }
    }

    fn name(&self) -> String {
        let record = self.record.lock();
        let request = &record.request;
        let id = match (&record.instance, request.instance_id.as_str()) {
            (Some(instance), _) => instance.instance_id.clone(),
            (None, "") => format!("{}:{}", request.host, request.port),
            (None, id) => id.to_owned(),
        };
        format!("{}/{id}", request.service_name)
    }

    /// Stops the renewals.
    pub(super) fn release_lease(&self) {
        self.record.lock().lease = None;
    }

    /// Marks the registration as replaced if the error shows that, and returns the error.
    pub(super) fn check_replaced(&self, error: Error) -> Error {
        if error.is(ErrorReason::StaleIncarnation) {
            self.release_lease();
            self.set_status(RegistrationStatus::Replaced(error.clone()));
        }
        error
    }

    /// Registers for the first time. After an error the caller has no `Registration`, so the request is not
    /// kept for a retry.
    pub(super) async fn register(&self) -> Result<(), Error> {
        let request = self.record.lock().request.clone();
        let sent_at = Instant::now();
        let mut result = self.client.register(request.clone()).await;
        if matches!(&result, Err(error) if error.is(ErrorReason::RegistrationGone)) {
            // An attempt whose response was lost registered the instance, which has since been removed.
            result = self.client.register(request).await;
        }
        self.apply_response(result.map_err(|error| self.check_replaced(error))?, sent_at);
        Ok(())
    }

    pub(super) async fn update(&self, change: impl FnOnce(&mut ServiceRegisterRequest)) -> Result<(), Error> {
        let mut pending = self.write_lock.lock().await;
        let old = self.record.lock().request.clone();
        let mut new = old.clone();
        change(&mut new);
        new.request_id = None;
        let identity = |request: &ServiceRegisterRequest| {
            let names = (request.service_name.clone(), request.namespace.clone(), request.host.clone());
            (names, request.port, request.instance_id.clone())
        };
        if identity(&new) != identity(&old) {
            return Err(Error::usage(
                "an update cannot change the service, namespace, host, port or instance ID",
            ));
        }
        self.record.lock().request = new;
        let result = self.register_again(&mut pending).await;
        if let Err(error) = &result
            && error.retry_class() == RetryClass::Never
            && !error.is_outcome_unknown()
        {
            self.record.lock().request = old;
        }
        result
    }

    /// Monitors the lease and the instance and registers again when either is lost, until the registration
    /// ends.
    pub(super) async fn maintain(self: Arc<Self>) {
        let mut leases = self.leases.subscribe();
        loop {
            leases.borrow_and_update();
            if self.status.borrow().is_final() {
                return;
            }
            let registered = self.record.lock().lease_id != 0;
            let event = if registered {
                tokio::select! {
                    event = self.watch_lease() => event,
                    event = self.poll_instance() => event,
                    () = self.cluster_replaced() => Event::LeaseLost,
                    _ = leases.changed() => Event::Changed,
                    () = self.stop.cancelled() => return,
                }
            } else {
                Event::LeaseLost
            };
            match event {
                Event::LeaseLost => {
                    if !self.register_with_retry(registered).await {
                        return;
                    }
                }
                Event::InstanceRemoved => self.restore_instance().await,
                Event::AtRisk => self.set_status(RegistrationStatus::AtRisk),
                Event::Recovered => self.set_status(self.registered_status()),
                Event::Changed => {}
            }
        }
    }

    /// A restored cluster lacks later changes, and a permanent instance has no renewal that would reveal this.
    async fn cluster_replaced(&self) {
        let registered = self.record.lock().generation;
        // The sender lives as long as the client.
        let _ = self.client.core.pool.generation().wait_for(|current| *current != registered).await;
    }

    pub(super) fn registered_status(&self) -> RegistrationStatus {
        match self.record.lock().request.state() {
            InstanceState::Draining => RegistrationStatus::Draining,
            _ => RegistrationStatus::Registered,
        }
    }

    /// Waits until the lease expires, becomes at risk or recovers.
    async fn watch_lease(&self) -> Event {
        let state = self.record.lock().lease.as_ref().map(|lease| lease.state.clone());
        let Some(mut state) = state else { return std::future::pending().await };
        let at_risk = matches!(*self.status.borrow(), RegistrationStatus::AtRisk);
        loop {
            let now = *state.borrow_and_update();
            if now.expired {
                return Event::LeaseLost;
            }
            let safe = now.valid_until > Instant::now();
            if at_risk && safe {
                return Event::Recovered;
            }
            if !at_risk && !safe {
                return Event::AtRisk;
            }
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return std::future::pending().await },
                () = sleep_until(now.valid_until), if safe => {}
            }
        }
    }

    /// Polls for the instance itself. Renewals do not reveal its removal while other instances keep the lease
    /// open, and a permanent instance has no renewals.
    async fn poll_instance(&self) -> Event {
        let mut polled_at = Instant::now();
        loop {
            let ttl = {
                let record = self.record.lock();
                record.instance.as_ref().and_then(|instance| Duration::try_from(instance.ttl?).ok())
            };
            let interval =
                ttl.filter(|ttl| !ttl.is_zero()).map_or(POLL_INTERVAL, |ttl| (ttl / 3).min(POLL_INTERVAL));
            sleep(interval + jittered(interval / 5)).await;
            let is_shared = self.record.lock().lease.as_ref().is_some_and(HeldLease::is_shared);
            if !is_shared && polled_at.elapsed() < POLL_INTERVAL {
                continue;
            }
            polled_at = Instant::now();
            // Take the write lock, because a registration in flight may change the incarnation.
            let mut pending = self.write_lock.lock().await;
            if pending.is_some() {
                // No other caller may be left to resolve the pending registration.
                let _ = self.resolve_pending(&mut pending).await;
                continue;
            }
            let renewal = timeout(POLL_TIMEOUT, self.client.heartbeat(self.heartbeat_request())).await;
            match renewal {
                Ok(Err(error)) if is_gone(&error) => return Event::InstanceRemoved,
                Ok(Err(error)) if error.is(ErrorReason::StaleIncarnation) => {
                    self.check_replaced(error);
                    return Event::Changed;
                }
                _ => {}
            }
        }
    }

    fn heartbeat_request(&self) -> HeartbeatRequest {
        let record = self.record.lock();
        let request = &record.request;
        let (host, port) = address(request);
        HeartbeatRequest {
            service_name: request.service_name.clone(),
            host,
            port,
            namespace: request.namespace.clone(),
            instance_id: request.instance_id.clone(),
            incarnation: record.incarnation,
            lease_id: 0,
        }
    }

    /// Registers an instance that was removed from a lease that is still open. After a failure, the next poll
    /// tries again.
    async fn restore_instance(&self) {
        self.set_status(RegistrationStatus::Reregistering);
        count(&self.client.core.metrics.reregistrations);
        let mut pending = self.write_lock.lock().await;
        if self.stop.is_cancelled() {
            return;
        }
        if let Err(error) = self.register_again(&mut pending).await
            && is_permanent(&error)
        {
            self.release_lease();
            self.set_status(RegistrationStatus::Failed(error));
        }
    }

    /// Registers, retrying until the registry accepts. Returns false if the registration has ended. `again`
    /// is false for the first registration.
    async fn register_with_retry(&self, again: bool) -> bool {
        if again {
            self.set_status(RegistrationStatus::Reregistering);
            count(&self.client.core.metrics.reregistrations);
        }
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            let error = self.try_register(again).await;
            // Honor the registry's retry delay: it knows best when it may have capacity.
            let wait = backoff
                .next()
                .max(error.as_ref().and_then(Error::retry_after).map_or(Duration::ZERO, add_jitter));
            match error {
                Some(error) if is_permanent(&error) => {
                    self.release_lease();
                    self.set_status(RegistrationStatus::Failed(error));
                }
                Some(error) if error.is(ErrorReason::QuotaExceeded) || error.is_denied() => {
                    self.set_status(RegistrationStatus::Postponed(error));
                }
                _ => {}
            }
            if self.stop.is_cancelled() || self.status.borrow().is_final() {
                return false;
            }
            if !self.needs_registration(again) {
                // Also applies if another write had already registered the instance.
                self.set_status(self.registered_status());
                return true;
            }
            tokio::select! {
                () = sleep(wait) => {}
                () = self.stop.cancelled() => return false,
            }
        }
    }

    /// Makes one attempt. The write lock is released between attempts, so that other writes can run.
    async fn try_register(&self, again: bool) -> Option<Error> {
        let mut pending = self.write_lock.lock().await;
        // Another write may have registered the instance meanwhile, or deregistration may have started.
        if self.stop.is_cancelled() || !self.needs_registration(again) {
            return None;
        }
        // Resolving the pending registration may be enough.
        if let Err(error) = self.resolve_pending(&mut pending).await {
            return Some(error);
        }
        if !self.needs_registration(again) {
            return None;
        }
        match again {
            true => self.register_again(&mut pending).await.err(),
            false => self.submit_current(&mut pending).await.err(),
        }
    }

    fn needs_registration(&self, again: bool) -> bool {
        let record = self.record.lock();
        match again {
            true => {
                record.generation != *self.client.core.pool.generation().borrow()
                    || record.lease.as_ref().is_some_and(|lease| lease.state.borrow().expired)
            }
            false => record.lease_id == 0,
        }
    }
}

/// Adds jitter to a delay that the registry requested, so that clients do not all retry at once.
fn add_jitter(wait: Duration) -> Duration {
    wait + jittered(wait / 5)
}

/// Whether the request itself is invalid, so that retrying cannot help. In contrast, a quota can be raised
/// and a fault repaired.
fn is_permanent(error: &Error) -> bool {
    match error.reason() {
        Some(reason) => matches!(reason, ErrorReason::InvalidField | ErrorReason::LeaseExpired),
        None => matches!(
            error.code(),
            Code::InvalidArgument | Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated
        ),
    }
}

#[cfg(test)]
mod tests {
    use registry_proto::v1::ServiceRegisterResponse;

    use super::*;

    /// Another write completes between the loss of the lease and the maintenance task's attempt to register.
    #[tokio::test]
    async fn reregistration_by_another_write_counts_as_registered() {
        let client = Client::builder().seed("127.0.0.1:1").build().unwrap();
        let holder = Holder::new(client, ServiceRegisterRequest::default(), None);
        let instance = Instance { ttl: Duration::from_secs(15).try_into().ok(), ..Instance::default() };
        let response =
            ServiceRegisterResponse { lease_id: 1, instance: Some(instance), ..Default::default() };
        holder.apply_response(response, Instant::now());
        assert!(holder.register_with_retry(true).await);
        assert!(holder.status.borrow().is_registered(), "{}", *holder.status.borrow());
    }
}
