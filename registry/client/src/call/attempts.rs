//! The retry state of one call: node selection, backoff and the handling of failures.

use std::future::Future;
use std::time::Duration;

use registry_proto::v1::{ErrorReason, ResponseHeader};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status, Streaming};

use super::{Core, MAX_TIMEOUT};
use crate::backoff::{Backoff, jittered};
use crate::error::Error;
use crate::options::CallOptions;
use crate::pool::Picked;
use crate::retry::{CallState, Step, next_step};
use crate::rpc::Kind;

/// Backoff between passes over all nodes. Short, because a failover takes half a second.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// Minimum remaining time for another attempt.
const MIN_ATTEMPT_TIME: Duration = Duration::from_millis(1);
/// Limit on session restarts in one call. More would mean that the registry forgets each session immediately.
const MAX_NEW_SESSIONS: u32 = 2;

/// The change to make to the request before the next attempt.
pub(super) enum Retry {
    Same,
    NewSession,
    WithoutMinRevision,
}

/// The retry state of one call.
pub(super) struct Attempts<'a> {
    core: &'a Core,
    pub(super) options: &'a CallOptions,
    kind: Kind,
    pub(super) deadline: Instant,
    timeout: Duration,
    pub(super) no_retry: bool,
    pub(super) auto_request_id: bool,
    pub(super) auto_min_revision: bool,
    /// An earlier attempt of this write may have been applied.
    pub(super) uncertain: bool,
    /// Route the next attempt to the leader, if it is known.
    prefer_leader: bool,
    /// The nodes tried in this pass.
    tried: Vec<String>,
    backoff: Backoff,
    pub(super) count: u32,
    new_sessions: u32,
    /// The start of the latest attempt.
    sent_at: Instant,
    last_error: Option<Error>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(core: &'a Core, options: &'a CallOptions, kind: Kind, server_wait: Duration) -> Self {
        Self {
            core,
            options,
            kind,
            deadline: core.deadline_of(options) + server_wait,
            timeout: options.attempt_timeout.unwrap_or(core.attempt_timeout).min(MAX_TIMEOUT) + server_wait,
            no_retry: options.no_retry,
            auto_request_id: false,
            auto_min_revision: false,
            uncertain: false,
            prefer_leader: kind == Kind::Write,
            tried: Vec::new(),
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            count: 0,
            new_sessions: 0,
            sent_at: Instant::now(),
            last_error: None,
        }
    }

    fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) fn attempt_timeout(&self) -> Duration {
        self.timeout.min(self.remaining()).max(MIN_ATTEMPT_TIME)
    }

    /// Picks the node for the next attempt. Starts a new pass once all nodes have been tried.
    pub(super) async fn next_node(&mut self) -> Result<Picked, Error> {
        if let Some(endpoint) = &self.options.endpoint {
            return match self.core.pinned(endpoint).connection().await {
                Ok(connection) => Ok(Picked::unpooled(endpoint.clone(), connection)),
                Err(status) => {
                    let error = Error::from_status(&status).at(endpoint);
                    Err(error.with_outcome_unknown(self.uncertain))
                }
            };
        }
        loop {
            if let Some(picked) = self.core.pool.ready(self.prefer_leader, &self.tried, self.deadline).await {
                return Ok(picked);
            }
            if self.tried.is_empty() || !self.back_off(Duration::ZERO).await {
                let last_error = self.last_error.take();
                let error =
                    last_error.unwrap_or_else(|| Error::unreachable(self.core.pool.unreachable_message()));
                return Err(error.with_outcome_unknown(self.uncertain));
            }
            self.tried.clear();
        }
    }

    /// Sleeps before the next pass. Returns false if the deadline leaves no time for one.
    async fn back_off(&mut self, at_least: Duration) -> bool {
        let wait = self.backoff.next().max(at_least + jittered(at_least / 2));
        if wait + MIN_ATTEMPT_TIME >= self.remaining() {
            return false;
        }
        sleep(wait).await;
        true
    }

    pub(super) async fn send<T>(
        &mut self,
        node: &Picked,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Response<T>, Error> {
        self.count += 1;
        self.sent_at = Instant::now();
        match timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(status)) => Err(Error::from_status(&status).at(&node.endpoint)),
            Err(_) => Err(Error::timed_out(limit).at(&node.endpoint)),
        }
    }

    /// Records a response header. Returns false if the response came from another cluster.
    pub(super) fn observe(&self, node: &Picked, header: Option<&ResponseHeader>) -> bool {
        let Some(header) = header else { return true };
        if self.options.endpoint.is_none() && !self.core.pool.observe(&node.endpoint, header) {
            return false;
        }
        self.core.session.observe(header);
        true
    }

    /// Decides how to retry after a failed attempt, or returns the error for the caller.
    pub(super) async fn handle_failure(&mut self, node: &Picked, error: Error) -> Result<Retry, Error> {
        self.update_pool(node, &error);
        let call_state = CallState {
            kind: self.kind,
            uncertain: self.uncertain,
            auto_request_id: self.auto_request_id,
            auto_min_revision: self.auto_min_revision,
        };
        let (mut step, uncertain) = next_step(call_state, &error);
        if error.code() == Code::Unauthenticated
            && self.core.token().is_some_and(|token| token.changed_since(self.sent_at))
        {
            step = Step::Later(Duration::ZERO);
        }
        self.uncertain = uncertain;
        let error = error.with_outcome_unknown(uncertain);
        let out_of_time = self.remaining() <= MIN_ATTEMPT_TIME;
        if step == Step::Return || self.no_retry || out_of_time {
            // The last attempt had little time, so the previous error is more informative than its timeout.
            let is_timeout = error.reason().is_none() && error.code() == Code::DeadlineExceeded && !uncertain;
            return Err(if is_timeout { self.last_error.take().unwrap_or(error) } else { error });
        }
        match step {
            Step::Return => Err(error),
            Step::NewSession => {
                self.new_sessions += 1;
                if self.new_sessions > MAX_NEW_SESSIONS {
                    return Err(error);
                }
                Ok(Retry::NewSession)
            }
            Step::ForgetPosition => {
                self.auto_min_revision = false;
                Ok(Retry::WithoutMinRevision)
            }
            Step::Elsewhere if self.options.endpoint.is_none() => {
                self.tried.push(node.endpoint.clone());
                self.last_error = Some(error);
                Ok(Retry::Same)
            }
            Step::Elsewhere | Step::Later(_) => {
                let wait = if let Step::Later(wait) = step { wait } else { Duration::ZERO };
                if !self.back_off(wait).await {
                    return Err(error);
                }
                self.tried.clear();
                self.last_error = Some(error);
                Ok(Retry::Same)
            }
        }
    }

    /// Reports to the pool what the error reveals about the node.
    fn update_pool(&mut self, node: &Picked, error: &Error) {
        let pool = &self.core.pool;
        if self.options.endpoint.is_some() {
            return;
        }
        if error.is_not_sent() {
            pool.mark_disconnected(node);
            return;
        }
        match error.reason() {
            Some(ErrorReason::NotLeader) => {
                self.prefer_leader = true;
                let term = error.detail("term").and_then(|term| term.parse().ok());
                pool.not_leader(&node.endpoint, error.leader_endpoint(), term);
            }
            Some(ErrorReason::TooStale) => self.prefer_leader = true,
            Some(ErrorReason::ShuttingDown | ErrorReason::NotReady | ErrorReason::NoQuorum) => {
                pool.penalize(&node.endpoint);
            }
            None if error.is_lost() => pool.penalize(&node.endpoint),
            _ => {}
        }
    }

    /// Opens a stream, preferring a node that is not in `avoid`.
    pub(super) async fn open<T, F>(
        &mut self,
        avoid: &[String],
        mut open: impl FnMut(&Picked) -> F,
    ) -> Result<(Streaming<T>, String), Error>
    where
        F: Future<Output = Result<Response<Streaming<T>>, Status>>,
    {
        let has_alternative = self.core.pool.pick(self.prefer_leader, avoid).is_some();
        if has_alternative && self.options.endpoint.is_none() {
            self.tried = avoid.to_vec();
        }
        loop {
            let node = self.next_node().await?;
            let limit = self.attempt_timeout();
            let opening = open(&node);
            match self.send(&node, limit, opening).await {
                Ok(response) => return Ok((response.into_inner(), node.endpoint)),
                Err(error) => {
                    self.handle_failure(&node, error).await?;
                }
            }
        }
    }
}
