//! Keeps openraft's ticker off while a node does not need it.
//!
//! The ticker fires five times per heartbeat interval, and those wake-ups dominate the CPU time of an idle node.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::consensus::RaftHandle;
use super::status::{RaftStatus, Role};

/// A leader needs ticks only for heartbeats, which [`send_heartbeats`] provides. A follower needs them only to
/// start an election, which it never does within the leader's lease. Call this at least every half lease, so that
/// ticks resume in time.
pub(super) fn needs_ticks(status: &RaftStatus, half_lease: Duration) -> bool {
    match status.role {
        Role::Leader => false,
        Role::Follower => status.leader_contact.is_none_or(|at| at.elapsed() >= half_lease),
        Role::Candidate | Role::Learner | Role::Stopped => true,
    }
}

/// Triggers a heartbeat every `period` while this node leads, until Raft stops. As for a tick, openraft skips it
/// during a leadership transfer and in the silent phases after a quorum loss.
pub(super) async fn send_heartbeats(
    raft: RaftHandle,
    mut status: watch::Receiver<RaftStatus>,
    period: Duration,
) {
    let mut timer = interval(period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while status.wait_for(|status| status.role == Role::Leader).await.is_ok() {
        timer.tick().await;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
