//! Liveness: in a stable cluster, every call succeeds or is rejected because of the request itself, and no
//! watch fails. For simulations only, because a busy machine can make a call time out.

use super::history::{History, Operation, Outcome};
use super::violation::Violation;

/// Rejections that the request causes, not the cluster.
const REQUEST_ERRORS: &[&str] = &["INSTANCE_NOT_FOUND", "LEASE_EXPIRED", "STALE_INCARNATION"];

/// Prefix of the error when a response was lost on a connection broken by an earlier fault, and another
/// client removed the instance before the retry.
const GONE_BEFORE_RETRY: &str = "REGISTRATION_GONE";

/// Checks the calls and watches that started after the cluster became stable.
pub fn check(history: &History) -> Vec<Violation> {
    let Some(stable_from) = history.stable_from else { return Vec::new() };
    let calls = history.operations.iter().filter(|call| call.invoked >= stable_from);
    let failed = calls.filter(|call| match &call.outcome {
        Outcome::Succeeded(_) => false,
        Outcome::Rejected(reason) => !REQUEST_ERRORS.contains(&reason.as_str()),
        Outcome::Unknown(reason) => !reason.starts_with(GONE_BEFORE_RETRY),
    });
    let failed = failed.map(Operation::describe);
    let watches = history.watches.iter().filter(|watch| watch.opened >= stable_from);
    let ended = watches.filter_map(|watch| {
        let error = watch.error.as_ref()?;
        Some(format!("the watch of {} at {} ended by {error}", watch.watcher, watch.node))
    });
    failed
        .chain(ended)
        .map(|detail| Violation::new("liveness", format!("{detail} in a stable cluster")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Time;
    use crate::check::example::{Example, assert_one, register};

    #[test]
    fn stable_cluster_must_respond() {
        let mut run = Example::default();
        run.call(register("a", "1"));
        let mut history = run.history(0);
        for reason in ["STALE_INCARNATION", "NO_QUORUM"] {
            history.operations[0].outcome = Outcome::Rejected(reason.into());
            assert_eq!(check(&history), [], "liveness is not required during faults");
        }
        history.stable_from = Some(Time::ZERO);
        assert_one(&check(&history), "liveness", "rejected with NO_QUORUM");
        for allowed in
            [Outcome::Rejected("STALE_INCARNATION".into()), Outcome::Unknown(GONE_BEFORE_RETRY.into())]
        {
            history.operations[0].outcome = allowed;
            assert_eq!(check(&history), []);
        }
        history.operations[0].outcome = Outcome::Unknown("given up".into());
        assert_one(&check(&history), "liveness", "given up");
        history.operations.clear();
        history.watches[1].error = Some("NO_QUORUM".into());
        assert_one(&check(&history), "liveness", "the watch of w at registry-node-1 ended by NO_QUORUM");
    }
}
