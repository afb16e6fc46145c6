//! Join decisions: target selection and backoff for joining a running cluster (P/N4, P/N5).
//!
//! This module performs no I/O; `node/join.rs` drives it. The leader handles Join, and other members redirect
//! to it.

use std::time::Duration;

use registry_proto::internal::{JoinOutcome, JoinResponse, PeerErrorReason};

#[cfg(test)]
mod join_test;

/// Initial backoff when no leader is reachable.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// Maximum backoff when no leader is reachable.
const MAX_BACKOFF: Duration = Duration::from_secs(4);
/// Polling interval after the leader has responded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval while the name is in use or admission is external.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Upper bound on the leader's `retry_after`.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
/// Maximum consecutive redirects, which breaks redirect loops.
const MAX_REDIRECTS: u32 = 2;

/// The result of one Join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinResult {
    /// The target is unreachable or not a member.
    None {
        /// A description of the failure.
        why: String,
    },
    /// The target is not the leader.
    NotLeader {
        /// Peer endpoint of the leader, if it is known there.
        leader: Option<String>,
    },
    /// The leader rejected the request.
    Refused {
        /// The reason code.
        reason: PeerErrorReason,
        /// The error message.
        message: String,
    },
    /// The leader's response.
    Heard(JoinResponse),
}

/// The joining node's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextStep {
    /// Try the next target immediately.
    AskOn,
    /// Retry after the delay. Carries the readiness message.
    Pause(Duration, String),
    /// Reset the data directory and join with a new disk ID.
    StartAnew,
}

/// The retry state of a joining node.
#[derive(Debug, Clone)]
pub struct JoinState {
    targets: Vec<String>,
    /// The node's previous cluster. No other cluster may reset it.
    cluster_id: Option<String>,
    position: usize,
    leader: Option<String>,
    redirects: u32,
    failures: u32,
    pause: Duration,
}

impl JoinState {
    /// Rotates through `targets` from offset `start`, which spreads nodes that start together. `cluster_id`
    /// is the node's previous cluster, if any.
    pub fn new(targets: Vec<String>, cluster_id: Option<String>, start: u64) -> Self {
        let position = usize::try_from(start % targets.len().max(1) as u64).unwrap_or(0);
        Self {
            targets,
            cluster_id,
            position,
            leader: None,
            redirects: 0,
            failures: 0,
            pause: INITIAL_BACKOFF,
        }
    }

    /// The endpoint to try next; `None` if there are no targets.
    pub fn target(&self) -> Option<&str> {
        let listed = || self.targets.get(self.position).map(String::as_str);
        self.leader.as_deref().or_else(listed)
    }

    /// Records the result from [`target`](Self::target). `random` is the source of jitter.
    pub fn note(&mut self, response: JoinResult, random: u64) -> NextStep {
        let endpoint = self.target().unwrap_or_default().to_owned();
        match response {
            JoinResult::None { why } => self.try_next(&endpoint, &why, random),
            JoinResult::NotLeader { leader: Some(leader) }
                if self.redirects < MAX_REDIRECTS && leader != endpoint =>
            {
                self.redirects += 1;
                self.leader = Some(leader);
                NextStep::AskOn
            }
            JoinResult::NotLeader { .. } => self.try_next(&endpoint, "no known leader", random),
            JoinResult::Refused { reason, message } => {
                let pause = match reason {
                    PeerErrorReason::AlreadyMember | PeerErrorReason::VersionUnsupported => {
                        SLOW_POLL_INTERVAL
                    }
                    _ => POLL_INTERVAL,
                };
                self.reset_backoff();
                if reason == PeerErrorReason::ClusterMismatch {
                    self.skip_target();
                }
                NextStep::Pause(jitter(pause, random), format!("not admitted: {message}"))
            }
            JoinResult::Heard(response) => self.on_response(&response, random),
        }
    }

    fn on_response(&mut self, response: &JoinResponse, random: u64) -> NextStep {
        self.reset_backoff();
        let retry_after = response.retry_after.and_then(|after| Duration::try_from(after).ok());
        let detail =
            if response.detail.is_empty() { String::new() } else { format!(": {}", response.detail) };
        let cluster = &response.cluster_id;
        if let Some(own) = self.cluster_id.as_ref().filter(|own| *own != cluster) {
            let message = format!(
                "the contacted nodes belong to cluster {cluster}, but the data directory belongs to cluster \
                 {own}: correct --data-dir or move the directory away"
            );
            self.skip_target();
            return NextStep::Pause(jitter(SLOW_POLL_INTERVAL, random), message);
        }
        let (pause, message) = match response.outcome() {
            JoinOutcome::StartAnew => return NextStep::StartAnew,
            JoinOutcome::Accepted => {
                (POLL_INTERVAL, format!("accepted by cluster {cluster}; waiting for a member ID{detail}"))
            }
            JoinOutcome::Waiting | JoinOutcome::Unspecified => {
                (SLOW_POLL_INTERVAL, format!("waiting to be admitted to cluster {cluster}{detail}"))
            }
        };
        NextStep::Pause(jitter(retry_after.unwrap_or(pause).min(MAX_RETRY_AFTER), random), message)
    }

    /// Resets the backoff after reaching the leader.
    fn reset_backoff(&mut self) {
        self.redirects = 0;
        self.failures = 0;
        self.pause = INITIAL_BACKOFF;
    }

    /// Skips a target that belongs to a different cluster.
    fn skip_target(&mut self) {
        self.leader = None;
        self.position = (self.position + 1) % self.targets.len().max(1);
    }

    /// Advances to the next target, and backs off once all have failed.
    fn try_next(&mut self, endpoint: &str, cause: &str, random: u64) -> NextStep {
        let was_hint = self.leader.take().is_some();
        self.redirects = 0;
        if !was_hint {
            self.position = (self.position + 1) % self.targets.len().max(1);
        }
        self.failures += 1;
        if (self.failures as usize) < self.targets.len() {
            return NextStep::AskOn;
        }
        self.failures = 0;
        let pause = self.pause;
        self.pause = (self.pause * 2).min(MAX_BACKOFF);
        let all = self.targets.join(", ");
        NextStep::Pause(
            jitter(pause, random),
            format!("waiting for a leader of the cluster; tried {all} ({endpoint}: {cause})"),
        )
    }
}

/// Applies ±25% jitter.
fn jitter(pause: Duration, random: u64) -> Duration {
    let part = u32::try_from(random % 1_000).unwrap_or(0);
    pause * 3 / 4 + pause * part / 2_000
}
