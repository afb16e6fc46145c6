//! Leader election with a Lease, which is acquired and renewed by a PUT with the last read `resourceVersion`.
//!
//! Server-side apply is unsuitable, because two candidates with the same field manager overwrite each other
//! without a conflict. [`decide`] is pure; the rest is I/O. An operator that loses the lease exits, so that
//! none of its work continues alongside the next holder's. Membership changes are safe regardless, because
//! each one carries the expected membership as a precondition.
//!
//! Clocks of different machines are never compared. A lease expires when the local process has seen it
//! unchanged for its duration.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::time::{sleep, timeout_at};

/// Time without renewal after which another candidate takes the lease.
const DURATION: Duration = Duration::from_secs(20);

/// Interval between renewals, which amounts to nine requests a minute.
const RENEW_INTERVAL: Duration = Duration::from_secs(7);

/// The holder gives up after this long without a successful renewal, before other candidates can take over.
const RENEW_DEADLINE: Duration = Duration::from_secs(15);

/// A candidate's poll interval, and the delay before retrying a failed request.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Timeout for one request. Several attempts fit within [`RENEW_DEADLINE`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// The Lease to compete for, and this process's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Namespace of the Lease.
    pub namespace: String,
    /// Name of the Lease.
    pub name: String,
    /// An identity that is unique among running processes.
    pub identity: String,
}

/// The lease was lost, so the process must exit.
#[derive(Debug, thiserror::Error)]
#[error("lost leader election lease {name}: {why}")]
pub struct Lost {
    name: String,
    why: String,
}

/// A candidate's action after reading the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The Lease does not exist, so create it.
    Create,
    /// The lease is free, expired or held by a previous process with this identity, so take it.
    Take,
    /// Another candidate holds the lease.
    Wait,
}

/// The lease's current state and when it was first observed.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen {
    spec: LeaseSpec,
    since: Instant,
}

impl Seen {
    /// Records an observation. An unchanged lease keeps its original timestamp.
    pub fn next(earlier: Option<Self>, spec: &LeaseSpec, now: Instant) -> Self {
        let same = |seen: &Self| {
            seen.spec.holder_identity == spec.holder_identity && seen.spec.renew_time == spec.renew_time
        };
        earlier.filter(same).unwrap_or_else(|| Self { spec: spec.clone(), since: now })
    }
}

/// Decides what the candidate `identity` should do with the observed lease.
pub fn decide(seen: Option<&Seen>, identity: &str, now: Instant) -> Decision {
    let Some(seen) = seen else { return Decision::Create };
    let holder = seen.spec.holder_identity.as_deref().unwrap_or_default();
    let seconds = seen.spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let duration = seconds.map_or(DURATION, Duration::from_secs);
    if holder.is_empty() || holder == identity || now.duration_since(seen.since) >= duration {
        Decision::Take
    } else {
        Decision::Wait
    }
}

/// A lease that this process holds.
#[derive(Debug)]
pub struct Held {
    api: Api<Lease>,
    candidate: Candidate,
    lease: Lease,
    renewed: Instant,
}

/// Waits until the lease is acquired, logging and retrying failures. Drop the future to cancel.
pub async fn acquire(client: Client, candidate: Candidate) -> Held {
    let api: Api<Lease> = Api::namespaced(client, &candidate.namespace);
    let mut seen = None;
    let mut logged_holder = String::new();
    loop {
        match attempt(&api, &candidate, &mut seen).await {
            Ok(Some(lease)) => {
                tracing::info!(lease = candidate.name, identity = candidate.identity, "acquired the lease");
                return Held { api, candidate, lease, renewed: Instant::now() };
            }
            Ok(None) => {
                let holder = holder(seen.as_ref());
                if logged_holder != holder {
                    tracing::info!(lease = candidate.name, holder, "waiting for the lease");
                    logged_holder = holder;
                }
            }
            Err(error) => {
                tracing::warn!(lease = candidate.name, %error, "cannot acquire the lease; retrying")
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn holder(seen: Option<&Seen>) -> String {
    seen.and_then(|seen| seen.spec.holder_identity.clone()).unwrap_or_default()
}

/// Reads the lease and takes it if possible. `None` if another candidate holds it or won the race.
async fn attempt(
    api: &Api<Lease>,
    candidate: &Candidate,
    seen: &mut Option<Seen>,
) -> Result<Option<Lease>, kube::Error> {
    let found = with_timeout(api.get_opt(&candidate.name)).await?;
    let now = Instant::now();
    let spec = found.as_ref().map(|lease| lease.spec.clone().unwrap_or_default());
    *seen = spec.as_ref().map(|spec| Seen::next(seen.take(), spec, now));
    let written = match (decide(seen.as_ref(), &candidate.identity, now), found) {
        (Decision::Wait, _) => return Ok(None),
        (Decision::Create, _) | (Decision::Take, None) => {
            let metadata = ObjectMeta { name: Some(candidate.name.clone()), ..ObjectMeta::default() };
            let lease =
                Lease { metadata, spec: Some(acquired_spec(None, &candidate.identity, Timestamp::now())) };
            with_timeout(api.create(&PostParams::default(), &lease)).await
        }
        (Decision::Take, Some(mut lease)) => {
            lease.spec = Some(acquired_spec(spec.as_ref(), &candidate.identity, Timestamp::now()));
            with_timeout(api.replace(&candidate.name, &PostParams::default(), &lease)).await
        }
    };
    match written {
        Ok(lease) => Ok(Some(lease)),
        // Another candidate won the race.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(None),
        Err(error) => Err(error),
    }
}

/// The lease spec with `identity` as the holder from `now` on.
fn acquired_spec(before: Option<&LeaseSpec>, identity: &str, now: Timestamp) -> LeaseSpec {
    let transitions = before.and_then(|spec| spec.lease_transitions).unwrap_or_default();
    let is_transition =
        before.is_some_and(|spec| spec.holder_identity.as_deref().is_some_and(|holder| holder != identity));
    LeaseSpec {
        holder_identity: Some(identity.to_owned()),
        lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
        acquire_time: Some(micro_time(now)),
        renew_time: Some(micro_time(now)),
        lease_transitions: Some(if is_transition { transitions.saturating_add(1) } else { transitions }),
        ..LeaseSpec::default()
    }
}

/// Truncates to microseconds, because the API server requires exactly six fractional digits.
fn micro_time(time: Timestamp) -> MicroTime {
    MicroTime(Timestamp::from_microsecond(time.as_microsecond()).unwrap_or(time))
}

impl Held {
    /// Renews the lease until it is lost. The caller must exit when this returns.
    pub async fn keep(&mut self) -> Lost {
        loop {
            sleep(RENEW_INTERVAL).await;
            let deadline = self.renewed + RENEW_DEADLINE;
            let why = match timeout_at(deadline.into(), self.renew_with_retries()).await {
                Ok(Ok(())) => continue,
                Ok(Err(holder)) => format!("held by {holder}"),
                Err(_) => format!("not renewed for {} s", RENEW_DEADLINE.as_secs()),
            };
            return Lost { name: self.candidate.name.clone(), why };
        }
    }

    /// Retries until the lease is renewed. Fails with the holder's name if another candidate took it.
    async fn renew_with_retries(&mut self) -> Result<(), String> {
        loop {
            match self.renew().await {
                Ok(()) => return Ok(()),
                Err(RenewError::Taken(holder)) => return Err(holder),
                Err(RenewError::Changed) => continue,
                Err(RenewError::Api(error)) => {
                    tracing::warn!(lease = self.candidate.name, %error, "cannot renew the lease; retrying");
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn renew(&mut self) -> Result<(), RenewError> {
        let sent = Instant::now();
        let mut lease = self.lease.clone();
        lease.spec.get_or_insert_default().renew_time = Some(micro_time(Timestamp::now()));
        match with_timeout(self.api.replace(&self.candidate.name, &PostParams::default(), &lease)).await {
            Ok(lease) => {
                self.lease = lease;
                self.renewed = sent;
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.code == 409 || status.code == 404 => self.reload().await,
            Err(error) => Err(RenewError::Api(error)),
        }
    }

    /// Handles a lease that changed since the last write. If this process is still the holder, at most a
    /// response was lost.
    async fn reload(&mut self) -> Result<(), RenewError> {
        let found = with_timeout(self.api.get_opt(&self.candidate.name)).await.map_err(RenewError::Api)?;
        let Some(lease) = found else {
            return Err(RenewError::Taken("no operator (the Lease was deleted)".to_owned()));
        };
        let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone()).unwrap_or_default();
        if holder != self.candidate.identity {
            return Err(RenewError::Taken(holder));
        }
        self.lease = lease;
        Err(RenewError::Changed)
    }

    /// Releases the lease on a best-effort basis, so that the next operator need not wait for it to expire.
    pub async fn release(mut self) {
        if let Some(spec) = &mut self.lease.spec {
            spec.holder_identity = None;
            spec.renew_time = Some(micro_time(Timestamp::now()));
        }
        let params = PostParams::default();
        match with_timeout(self.api.replace(&self.candidate.name, &params, &self.lease)).await {
            Ok(_) => tracing::info!(lease = self.candidate.name, "released the lease"),
            Err(error) => tracing::warn!(lease = self.candidate.name, %error, "cannot release the lease"),
        }
    }
}

/// Why a renewal attempt failed.
#[derive(Debug)]
enum RenewError {
    /// Another candidate holds the lease.
    Taken(String),
    /// The lease is still held but was modified. Retry with the new version.
    Changed,
    /// The request failed or timed out.
    Api(kube::Error),
}

async fn with_timeout<T>(request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, kube::Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(result) => result,
        Err(_) => Err(kube::Error::Service(
            format!("no response from the API server within {} s", REQUEST_TIMEOUT.as_secs()).into(),
        )),
    }
}

#[cfg(test)]
#[path = "lease/lease_test.rs"]
mod lease_test;
