use super::*;

fn state() -> JoinState {
    JoinState::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], None, 0)
}

fn unreachable() -> JoinResult {
    JoinResult::None { why: "no response".into() }
}

fn response(outcome: JoinOutcome) -> JoinResult {
    JoinResult::Heard(JoinResponse {
        outcome: outcome.into(),
        cluster_id: "x".into(),
        ..JoinResponse::default()
    })
}

fn pause(next: NextStep) -> (Duration, String) {
    match next {
        NextStep::Pause(pause, message) => (pause, message),
        other => panic!("{other:?}"),
    }
}

#[test]
fn tries_every_target_then_backs_off_up_to_a_limit() {
    let mut state = state();
    let mut last = Duration::ZERO;
    for round in 0..8 {
        let mut tried = Vec::new();
        let waited = loop {
            tried.push(state.target().unwrap().to_owned());
            match state.note(unreachable(), 0) {
                NextStep::AskOn => {}
                other => break pause(other).0,
            }
        };
        assert_eq!(tried, ["a:1", "b:1", "c:1"], "round {round}");
        assert!(waited > last || waited == MAX_BACKOFF * 3 / 4, "round {round}: {waited:?}");
        last = waited;
    }
}

#[test]
fn leader_hint_is_followed_until_it_fails() {
    let mut state = state();
    assert_eq!(state.note(JoinResult::NotLeader { leader: Some("d:1".into()) }, 0), NextStep::AskOn);
    assert_eq!(state.target(), Some("d:1"));
    pause(state.note(response(JoinOutcome::Accepted), 0));
    assert_eq!(state.target(), Some("d:1"));
    // The leader died, so the node returns to its list.
    state.note(unreachable(), 0);
    assert_eq!(state.target(), Some("a:1"));
}

#[test]
fn former_member_skips_targets_of_another_cluster() {
    let mut state = JoinState::new(vec!["a:1".into(), "b:1".into()], Some("own".into()), 0);
    // A listed address now belongs to a node of another cluster, whose leader rejects the request.
    assert_eq!(state.note(JoinResult::NotLeader { leader: Some("d:1".into()) }, 0), NextStep::AskOn);
    let message = "this is cluster x".into();
    pause(state.note(JoinResult::Refused { reason: PeerErrorReason::ClusterMismatch, message }, 0));
    assert_eq!(state.target(), Some("b:1"));
    // The same, detected from the cluster ID in a response.
    pause(state.note(response(JoinOutcome::Accepted), 0));
    assert_eq!(state.target(), Some("a:1"));
}

#[test]
fn redirect_loop_is_broken() {
    let mut state = state();
    let mut tried = 0;
    loop {
        let other = if state.target() == Some("x:1") { "y:1" } else { "x:1" };
        tried += 1;
        if let NextStep::Pause(..) = state.note(JoinResult::NotLeader { leader: Some(other.into()) }, 0) {
            break;
        }
        assert!(tried < 20, "the redirects never end");
    }
}

#[test]
fn name_conflict_is_reported_and_retried_slowly() {
    let message = "n1 is alive as member 3".to_owned();
    let rejected = JoinResult::Refused { reason: PeerErrorReason::AlreadyMember, message };
    let (waited, message) = pause(state().note(rejected, 0));
    assert!(waited > Duration::from_secs(2), "{waited:?}");
    assert!(message.contains("n1 is alive"), "{message}");
}

#[test]
fn reset_is_obeyed_and_unknown_outcome_waits() {
    assert_eq!(state().note(response(JoinOutcome::StartAnew), 0), NextStep::StartAnew);
    let unknown = JoinResult::Heard(JoinResponse { outcome: 99, ..JoinResponse::default() });
    assert!(pause(state().note(unknown, 0)).1.contains("waiting"));
}

#[test]
fn retry_after_is_honored_up_to_a_limit() {
    let after = |seconds| {
        let retry_after = Some(prost_types::Duration { seconds, nanos: 0 });
        JoinResult::Heard(JoinResponse { retry_after, ..JoinResponse::default() })
    };
    assert_eq!(pause(state().note(after(8), 500)).0, Duration::from_secs(8));
    assert_eq!(pause(state().note(after(1 << 40), 500)).0, MAX_RETRY_AFTER);
}

#[test]
fn jitter_stays_within_a_quarter_of_the_pause() {
    let (one, other) = (jitter(SLOW_POLL_INTERVAL, 1), jitter(SLOW_POLL_INTERVAL, 999));
    assert!(one < other && one >= SLOW_POLL_INTERVAL * 3 / 4 && other <= SLOW_POLL_INTERVAL * 5 / 4);
}

#[test]
fn start_offset_selects_the_first_target() {
    let first =
        |start| JoinState::new(vec!["a:1".into(), "b:1".into()], None, start).target().unwrap().to_owned();
    assert_ne!(first(0), first(1));
    assert_eq!(JoinState::new(Vec::new(), None, 7).target(), None);
}

#[test]
fn another_cluster_cannot_request_a_reset() {
    let state = |own: &str| JoinState::new(vec!["a:1".into()], Some(own.into()), 0);
    assert_eq!(state("x").note(response(JoinOutcome::StartAnew), 0), NextStep::StartAnew);
    assert!(pause(state("y").note(response(JoinOutcome::StartAnew), 0)).1.contains("--data-dir"));
}
