//! This node's observations of its leader, shared by the monitor and the vote RPCs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::raft::codec;
use crate::raft::contact::LeaderContact;
use crate::raft::types::RaftVote;

/// How long an observed crash counts.
const VALIDITY: Duration = Duration::from_secs(1);

/// Crash evidence, shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    state: watch::Sender<State>,
    check_requests: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    /// True from connecting to a leader until a fast failover is ruled out.
    is_armed: bool,
    /// The leader that was seen to have crashed, and when.
    crash: Option<(RaftVote, Instant)>,
    /// The last leader that this node campaigned to replace.
    campaign: Option<RaftVote>,
}

impl State {
    fn crashed_at(&self, leader: &RaftVote) -> Option<Instant> {
        self.crash.filter(|(vote, at)| vote == leader && at.elapsed() < VALIDITY).map(|(_, at)| at)
    }

    fn is_witness(&self, leader: &RaftVote, contact: &LeaderContact) -> bool {
        let heard = contact.last_heard(codec::leadership_from_raft(&leader.leader_id));
        self.crashed_at(leader).is_some_and(|at| heard <= Some(at))
    }
}

impl Evidence {
    /// Whether a candidate may override the lease of `leader`. Later appends do not matter here: the
    /// candidate has already raised its term, so a rejection would only prolong the election.
    pub(crate) fn saw_crash(&self, leader: &RaftVote) -> bool {
        self.state.borrow().crashed_at(leader).is_some()
    }

    /// The crashed leader, if this node's `vote` belongs to a fast failover.
    pub(crate) fn replaced_leader(&self, vote: &RaftVote) -> Option<RaftVote> {
        let campaign = self.state.borrow().campaign;
        campaign.filter(|leader| leader.leader_id.term.checked_add(1) == Some(vote.leader_id.term))
    }

    pub(super) fn set_armed(&self, is_armed: bool) {
        self.state.send_modify(|state| state.is_armed = is_armed);
    }

    pub(super) async fn disarmed(&self) {
        // Cannot fail while `self` holds the sender.
        let _ = self.state.subscribe().wait_for(|state| !state.is_armed).await;
    }

    pub(super) fn record_crash(&self, leader: RaftVote) {
        self.state.send_modify(|state| state.crash = Some((leader, Instant::now())));
    }

    pub(super) fn retract(&self) {
        self.state.send_modify(|state| state.crash = None);
    }

    /// Records a campaign against `leader`. Returns false if this node is no longer a witness.
    pub(super) fn begin_campaign(&self, leader: RaftVote, contact: &LeaderContact) -> bool {
        let is_witness = self.state.borrow().is_witness(&leader, contact);
        if is_witness {
            self.state.send_modify(|state| state.campaign = Some(leader));
        }
        is_witness
    }

    /// Notified when another voter asks this node to check the leader.
    pub(super) fn check_requests(&self) -> &Notify {
        &self.check_requests
    }

    /// Whether this node is a witness. Without evidence, requests a check and waits for a crash to be
    /// recorded or ruled out. The caller applies the timeout.
    pub(super) async fn confirm(&self, leader: &RaftVote, contact: &LeaderContact) -> bool {
        self.check_requests.notify_waiters();
        let mut state = self.state.subscribe();
        let settled = state.wait_for(|state| !state.is_armed || state.crashed_at(leader).is_some()).await;
        settled.is_ok_and(|state| state.is_witness(leader, contact))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn witnessed() -> (Evidence, RaftVote, LeaderContact) {
        let (evidence, leader) = (Evidence::default(), RaftVote::new_committed(4, 1));
        evidence.record_crash(leader);
        (evidence, leader, LeaderContact::new())
    }

    #[tokio::test(start_paused = true)]
    async fn evidence_covers_one_leadership_and_expires() {
        let (evidence, leader, contact) = witnessed();
        assert!(evidence.confirm(&leader, &contact).await);
        assert!(!evidence.saw_crash(&RaftVote::new_committed(5, 1)));
        advance(VALIDITY).await;
        assert!(!evidence.confirm(&leader, &contact).await);
        assert!(!evidence.saw_crash(&leader));
    }

    #[tokio::test(start_paused = true)]
    async fn later_append_prevents_a_campaign_but_not_a_vote() {
        let (evidence, leader, contact) = witnessed();
        advance(Duration::from_millis(1)).await;
        contact.record_request(&leader);
        assert!(!evidence.confirm(&leader, &contact).await);
        assert!(!evidence.begin_campaign(leader, &contact));
        assert!(evidence.saw_crash(&leader));
    }

    #[tokio::test(start_paused = true)]
    async fn campaign_marks_only_the_next_term() {
        let (evidence, leader, contact) = witnessed();
        assert_eq!(evidence.replaced_leader(&RaftVote::new(5, 2)), None);
        assert!(evidence.begin_campaign(leader, &contact));
        assert_eq!(evidence.replaced_leader(&RaftVote::new(5, 2)), Some(leader));
        assert_eq!(evidence.replaced_leader(&RaftVote::new(6, 2)), None);
    }
}
