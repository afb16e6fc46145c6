//! The state behind a registration, and the task that makes it again when its lease was lost.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use registry_proto::v1::{
    ErrorReason, HeartbeatRequest, Instance, InstanceState, RetryClass, ServiceRegisterRequest,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::submit::Turn;
use super::{RegistrationStatus, address, is_gone};
use crate::backoff::{Backoff, jittered};
use crate::client::Client;
use crate::error::Error;
use crate::keep_alive::HeldLease;
use crate::metrics::count;

/// Waits between tries to register again. The first is short: the instance is missing until then.
const FIRST_WAIT: Duration = Duration::from_millis(50);
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// How often the instance itself is asked for if nothing tells that others hold its lease: another program may. Seldom, as
/// each question goes to the leader.
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// Longest wait for an answer about the instance itself: other writes wait for it, and it is asked again.
const LONGEST_LOOK: Duration = Duration::from_secs(1);

pub(super) type Callback = Arc<dyn Fn(&RegistrationStatus) + Send + Sync>;

/// What is known of the registration.
#[derive(Default)]
pub(super) struct Facts {
    /// What is to be registered.
    pub(super) request: ServiceRegisterRequest,
    pub(super) lease_id: u64,
    pub(super) incarnation: u64,
    /// The cluster generation that accepted the last registration.
    pub(super) generation: u64,
    pub(super) instance: Option<Instance>,
    /// Keeps the lease alive; `None` for a permanent instance.
    pub(super) lease: Option<HeldLease>,
}

pub(super) struct Holder {
    pub(super) client: Client,
    pub(super) status: watch::Sender<RegistrationStatus>,
    /// Writes about the instance take turns, so that each knows the incarnation of the one before. Holds the
    /// registration that is to be answered first.
    pub(super) turn: tokio::sync::Mutex<Turn>,
    /// The registration is being given up.
    pub(super) stop: CancellationToken,
    facts: Mutex<Facts>,
    /// Raised with every new lease.
    pub(super) leases: watch::Sender<u64>,
    callback: Option<Callback>,
}

/// What the holding task found.
enum Found {
    /// The lease is not open any more, or the cluster was replaced.
    Lost,
    /// The lease is open, but the instance has left it.
    Gone,
    /// No renewal was answered for a full TTL.
    AtRisk,
    /// A renewal was answered again.
    Safe,
    /// Another lease is held now.
    Changed,
}

impl Holder {
    pub(super) fn new(
        client: Client,
        mut request: ServiceRegisterRequest,
        callback: Option<Callback>,
    ) -> Arc<Self> {
        // The library numbers its writes itself.
        request.request_id = None;
        let incarnation = request.incarnation;
        Arc::new(Self {
            client,
            status: watch::channel(RegistrationStatus::Registering).0,
            turn: tokio::sync::Mutex::default(),
            stop: CancellationToken::new(),
            facts: Mutex::new(Facts { request, incarnation, ..Facts::default() }),
            leases: watch::channel(0).0,
            callback,
        })
    }

    pub(super) fn facts(&self) -> MutexGuard<'_, Facts> {
        // Only fields are read and set under the lock.
        self.facts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The request, whose state is this one from now on.
    pub(super) fn request_with_state(&self, state: InstanceState) -> ServiceRegisterRequest {
        let mut facts = self.facts();
        facts.request.state = state.into();
        facts.request.clone()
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
        let facts = self.facts();
        let request = &facts.request;
        let id = match (&facts.instance, request.instance_id.as_str()) {
            (Some(instance), _) => instance.instance_id.clone(),
            (None, "") => format!("{}:{}", request.host, request.port),
            (None, id) => id.to_owned(),
        };
        format!("{}/{id}", request.service_name)
    }

    /// Stops the renewals.
    pub(super) fn let_go(&self) {
        self.facts().lease = None;
    }

    /// Notes what a failed write says about the registration, and hands the error on.
    pub(super) fn judge(&self, error: Error) -> Error {
        if error.is(ErrorReason::StaleIncarnation) {
            self.let_go();
            self.set_status(RegistrationStatus::Replaced(error.clone()));
        }
        error
    }

    /// Registers for the first time. Whoever gets an error has no registration, so nobody repeats this one.
    pub(super) async fn register(&self) -> Result<(), Error> {
        let request = self.facts().request.clone();
        let sent_at = Instant::now();
        let mut result = self.client.register(request.clone()).await;
        if matches!(&result, Err(error) if error.is(ErrorReason::RegistrationGone)) {
            // It was registered by an attempt whose answer was lost, and has gone since.
            result = self.client.register(request).await;
        }
        self.take(result.map_err(|error| self.judge(error))?, sent_at);
        Ok(())
    }

    pub(super) async fn update(&self, change: impl FnOnce(&mut ServiceRegisterRequest)) -> Result<(), Error> {
        let mut turn = self.turn.lock().await;
        let old = self.facts().request.clone();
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
        self.facts().request = new;
        let result = self.register_again(&mut turn).await;
        if let Err(error) = &result
            && error.retry_class() == RetryClass::Never
            && !error.is_outcome_unknown()
        {
            self.facts().request = old;
        }
        result
    }

    /// Watches lease and instance, and registers again when one is lost, until the end.
    pub(super) async fn hold(self: Arc<Self>) {
        let mut leases = self.leases.subscribe();
        loop {
            leases.borrow_and_update();
            if self.status.borrow().is_final() {
                return;
            }
            let registered = self.facts().lease_id != 0;
            let found = if registered {
                tokio::select! {
                    found = self.look() => found,
                    found = self.look_closer() => found,
                    () = self.cluster_replaced() => Found::Lost,
                    _ = leases.changed() => Found::Changed,
                    () = self.stop.cancelled() => return,
                }
            } else {
                Found::Lost
            };
            match found {
                Found::Lost => {
                    if !self.regain(registered).await {
                        return;
                    }
                }
                Found::Gone => self.come_back().await,
                Found::AtRisk => self.set_status(RegistrationStatus::AtRisk),
                Found::Safe => self.set_status(self.safe_status()),
                Found::Changed => {}
            }
        }
    }

    /// A restored cluster lacks later changes, and a permanent instance has no renewal that would reveal this.
    async fn cluster_replaced(&self) {
        let registered = self.facts().generation;
        // The sender lives as long as the client.
        let _ = self.client.core.pool.generation().wait_for(|current| *current != registered).await;
    }

    pub(super) fn safe_status(&self) -> RegistrationStatus {
        match self.facts().request.state() {
            InstanceState::Draining => RegistrationStatus::Draining,
            _ => RegistrationStatus::Registered,
        }
    }

    /// Waits until something about the lease is to be told.
    async fn look(&self) -> Found {
        let state = self.facts().lease.as_ref().map(|lease| lease.state.clone());
        let Some(mut state) = state else { return std::future::pending().await };
        let at_risk = matches!(*self.status.borrow(), RegistrationStatus::AtRisk);
        loop {
            let now = *state.borrow_and_update();
            if now.expired {
                return Found::Lost;
            }
            let safe = now.valid_until > Instant::now();
            if at_risk && safe {
                return Found::Safe;
            }
            if !at_risk && !safe {
                return Found::AtRisk;
            }
            tokio::select! {
                changed = state.changed() => if changed.is_err() { return std::future::pending().await },
                () = sleep_until(now.valid_until), if safe => {}
            }
        }
    }

    /// Asks for the instance itself: renewals say nothing of it while others keep the same lease open, and a permanent
    /// one has none.
    async fn look_closer(&self) -> Found {
        let mut looked = Instant::now();
        loop {
            let ttl = {
                let facts = self.facts();
                facts.instance.as_ref().and_then(|instance| Duration::try_from(instance.ttl?).ok())
            };
            let pause = ttl.filter(|ttl| !ttl.is_zero()).map_or(LOOK_EVERY, |ttl| (ttl / 3).min(LOOK_EVERY));
            sleep(pause + jittered(pause / 5)).await;
            let is_shared = self.facts().lease.as_ref().is_some_and(HeldLease::is_shared);
            if !is_shared && looked.elapsed() < LOOK_EVERY {
                continue;
            }
            looked = Instant::now();
            // With the turn: a registration under way may be about to change the incarnation.
            let mut turn = self.turn.lock().await;
            if turn.is_some() {
                // Nobody else may be left who asks for its answer.
                let _ = self.settle(&mut turn).await;
                continue;
            }
            let renewal = timeout(LONGEST_LOOK, self.client.heartbeat(self.named())).await;
            match renewal {
                Ok(Err(error)) if is_gone(&error) => return Found::Gone,
                Ok(Err(error)) if error.is(ErrorReason::StaleIncarnation) => {
                    self.judge(error);
                    return Found::Changed;
                }
                _ => {}
            }
        }
    }

    fn named(&self) -> HeartbeatRequest {
        let facts = self.facts();
        let request = &facts.request;
        let (host, port) = address(request);
        HeartbeatRequest {
            service_name: request.service_name.clone(),
            host,
            port,
            namespace: request.namespace.clone(),
            instance_id: request.instance_id.clone(),
            incarnation: facts.incarnation,
            lease_id: 0,
        }
    }

    /// Registers an instance that has left a lease that goes on. If it fails, the next look finds it missing still.
    async fn come_back(&self) {
        self.set_status(RegistrationStatus::Reregistering);
        count(&self.client.core.metrics.reregistrations);
        let mut turn = self.turn.lock().await;
        if self.stop.is_cancelled() {
            return;
        }
        if let Err(error) = self.register_again(&mut turn).await
            && is_hopeless(&error)
        {
            self.let_go();
            self.set_status(RegistrationStatus::Failed(error));
        }
    }

    /// Registers until the registry takes it. False if the registration has ended.
    async fn regain(&self, again: bool) -> bool {
        if again {
            self.set_status(RegistrationStatus::Reregistering);
            count(&self.client.core.metrics.reregistrations);
        }
        let mut backoff = Backoff::new(FIRST_WAIT, LONGEST_WAIT);
        loop {
            let error = self.regain_once(again).await;
            // The registry knows best when it may have room again.
            let wait =
                backoff.next().max(error.as_ref().and_then(Error::retry_after).map_or(Duration::ZERO, later));
            match error {
                Some(error) if is_hopeless(&error) => {
                    self.let_go();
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
                // Also if another write had done it before this began.
                self.set_status(self.safe_status());
                return true;
            }
            tokio::select! {
                () = sleep(wait) => {}
                () = self.stop.cancelled() => return false,
            }
        }
    }

    /// One try. Other writes get their turn between two tries.
    async fn regain_once(&self, again: bool) -> Option<Error> {
        let mut turn = self.turn.lock().await;
        // Another write may have registered it meanwhile, or its owner given it up.
        if self.stop.is_cancelled() || !self.needs_registration(again) {
            return None;
        }
        // The answer that is missing may be all that is needed.
        if let Err(error) = self.settle(&mut turn).await {
            return Some(error);
        }
        if !self.needs_registration(again) {
            return None;
        }
        match again {
            true => self.register_again(&mut turn).await.err(),
            false => self.submit_present(&mut turn).await.err(),
        }
    }

    fn needs_registration(&self, again: bool) -> bool {
        let facts = self.facts();
        match again {
            true => {
                facts.generation != *self.client.core.pool.generation().borrow()
                    || facts.lease.as_ref().is_some_and(|lease| lease.state.borrow().expired)
            }
            false => facts.lease_id == 0,
        }
    }
}

/// A wait that the registry asked for, longer by chance, so that all who were told so do not come at once.
fn later(wait: Duration) -> Duration {
    wait + jittered(wait / 5)
}

/// True if waiting does not help: the request itself is wrong. A quota may be raised, a fault be mended.
fn is_hopeless(error: &Error) -> bool {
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

    /// Another write has its answer between the loss of the lease and the turn of the task that holds it.
    #[tokio::test]
    async fn what_another_write_has_registered_again_counts_as_registered() {
        let client = Client::builder().seed("127.0.0.1:1").build().unwrap();
        let holder = Holder::new(client, ServiceRegisterRequest::default(), None);
        let instance = Instance { ttl: Duration::from_secs(15).try_into().ok(), ..Instance::default() };
        let answer = ServiceRegisterResponse { lease_id: 1, instance: Some(instance), ..Default::default() };
        holder.take(answer, Instant::now());
        assert!(holder.regain(true).await);
        assert!(holder.status.borrow().is_registered(), "{}", *holder.status.borrow());
    }
}
