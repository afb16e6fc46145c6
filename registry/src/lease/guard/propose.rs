//! Proposes the guard's decisions: protecting leases, unprotecting recovered ones, and ending and rearming
//! guards (P/L6).

use std::collections::BTreeMap;
use std::iter::repeat_with;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use registry_state::command::{GuardAction, GuardDecision, LeaseVersion};
use registry_state::limits::{INSTANCES_PER_ENTRY_MAX, LEASES_PER_ENTRY_MAX, TICKS_PER_ENTRY_MAX};
use registry_state::{GuardState, GuardTick, Operation, Protect, Reply, ServiceKey, State, Unprotect};
use tracing::{debug, info, warn};

use super::Vitals;
use super::examine::{Examiner, Triage};
use super::hold::{Holds, decision, millis};
use crate::lease::pass::{MAX_ENTRIES_IN_FLIGHT, Pass, PassState};

/// Maximum `Protect` entries per pass. Each has up to 256 leases, and eight are in flight at a time. The
/// remaining leases are due in the next pass.
const PROTECTS_PER_PASS: usize = 256;

/// Maximum rounds of eight `Unprotect` entries per pass. The remaining leases recover in the next pass.
const UNPROTECT_ROUNDS: usize = 8;

/// Maximum disarmed guards checked for rearming per step. Each check scans a service.
const REARM_CHECKS_PER_STEP: usize = 64;

/// Proposes `Protect` entries. Returns false if a proposal failed or the decision is out of date.
pub(crate) async fn protect(pass: &Pass, triage: Triage, holds: &Holds) -> bool {
    let published = pass.published();
    let state = &published.state;
    let hold_ms = state.settings().guard.hold_ms;
    let Some(time) = pass.time() else { return false };
    let protects: Vec<Protect> = group_by_hold_time(state, &triage, holds, time.now)
        .into_iter()
        .flat_map(|(hold_ms, all)| {
            let protect =
                |leases: &[Vitals]| Protect { hold_ms, leases: leases.iter().map(version).collect() };
            entries(state, &all).into_iter().map(protect).collect::<Vec<_>>()
        })
        .take(PROTECTS_PER_PASS)
        .collect();
    let proposals = protects.into_iter().map(|protect| pass.propose(Operation::Protect(protect)));
    let mut replies = stream::iter(proposals).buffered(MAX_ENTRIES_IN_FLIGHT).enumerate();
    while let Some((entry, reply)) = replies.next().await {
        match reply {
            // The guard has ended or the owners have written since, so the decision must be made again.
            Ok(Reply::Protected { leases: 0, .. }) => return false,
            Ok(Reply::Protected { leases, .. }) => pass.leases.metrics().guard("protected", leases.into()),
            Ok(_) => {}
            Err(error) => {
                debug!(%error, "failed to protect leases; will retry");
                return false;
            }
        }
        if entry > 0 {
            continue;
        }
        for (service, census) in &triage.triggered {
            pass.leases.metrics().guard("held", 1);
            warn!(
                %service,
                overdue = census.overdue,
                leases = census.leases,
                hold = ?Duration::from_millis(hold_ms),
                "mass-expiry protection started: most leases of the service stopped renewing. Instances stay \
                 registered until they renew, are replaced or the hold time ends. Check the network between the \
                 service and the registry, or run `registryctl protection end` if the instances are gone"
            );
        }
    }
    true
}

/// Groups leases by the hold time, in milliseconds, that their services get. Leases of services whose guard
/// triggers now come first and get the full time.
///
/// A lease that is protected only because a guard already holds gives its other services no more than that
/// guard's remaining time. Otherwise services that share leases would keep each other protected forever.
fn group_by_hold_time(
    state: &State,
    triage: &Triage,
    holds: &Holds,
    now: Duration,
) -> Vec<(u64, Vec<Vitals>)> {
    let is_triggered = |key: &ServiceKey| triage.triggered.iter().any(|(triggered, _)| **triggered == *key);
    let left_ms = |key: &ServiceKey| match state.service(&key.namespace, &key.name)?.guard() {
        GuardState::Holding { remaining_ms } => Some(holds.left(key, now).map_or(remaining_ms, millis)),
        GuardState::Armed | GuardState::Disarmed => None,
    };
    let (mut triggered, mut extended) = (Vec::new(), BTreeMap::<u64, Vec<Vitals>>::new());
    for vitals in triage.protect.values() {
        let services = || state.lease_instances(vitals.id).map(|record| &*record.service);
        let shortest_ms = services().filter_map(left_ms).min().filter(|_| !services().any(is_triggered));
        match shortest_ms {
            Some(left_ms) => extended.entry(left_ms.max(1)).or_default().push(*vitals),
            None => triggered.push(*vitals),
        }
    }
    let triggered = (!triggered.is_empty()).then_some((state.settings().guard.hold_ms, triggered));
    triggered.into_iter().chain(extended).collect()
}

/// Proposes `Unprotect` for the protected leases that have been renewed.
pub(crate) async fn recover(pass: &Pass) {
    for _ in 0..UNPROTECT_ROUNDS {
        let published = pass.published();
        let take = || pass.leases.take_recovered(pass.leadership, |id| Pass::instances(&published.state, id));
        let entries: Vec<_> =
            repeat_with(take).take_while(|leases| !leases.is_empty()).take(MAX_ENTRIES_IN_FLIGHT).collect();
        let committed = join_all(entries.iter().map(|recovered| unprotect(pass, recovered))).await;
        if entries.is_empty() || committed.contains(&false) {
            return;
        }
    }
}

/// Proposes one `Unprotect` entry. Returns false if the proposal failed.
async fn unprotect(pass: &Pass, recovered: &[(u64, u64)]) -> bool {
    let leases = recovered.iter().map(|(lease_id, version)| LeaseVersion {
        lease_id: *lease_id,
        version: *version,
        silent_for_ms: 0,
    });
    let result = pass.propose(Operation::Unprotect(Unprotect { leases: leases.collect() })).await;
    pass.leases.unprotected(pass.leadership, recovered);
    match result {
        Ok(Reply::Unprotected { leases, instances }) => {
            pass.leases.metrics().guard("recovered", leases.into());
            info!(leases, instances, "protected leases recovered");
            true
        }
        Ok(_) => true,
        Err(error) => {
            debug!(%error, leases = recovered.len(), "failed to unprotect recovered leases; will retry");
            false
        }
    }
}

/// Logs the remaining time of holding guards, ends those that are done, and rearms disarmed ones.
pub(crate) async fn update_guards(pass: &Pass, pass_state: &mut PassState) {
    let Some(time) = pass.time() else { return };
    let published = pass.published();
    let state = &published.state;
    if !pass_state.guards_are_due(state, time.now) {
        return;
    }
    pass_state.schedule_guard_update(time.now);
    let enabled = state.settings().guard.enabled;
    let step = pass_state.holds.step(state.guards(), time.now, enabled, |key| longest_ttl(state, key));
    for service in &step.ended {
        pass.leases.metrics().guard("ended", 1);
        info!(%service, "mass-expiry protection ended; unrenewed leases will expire");
    }
    let mut decisions = step.decisions;
    let mut examiner = Examiner::new(&pass.leases, pass.leadership, &mut pass_state.recent, time.now);
    for service in examiner.replaced(state).await {
        info!(%service, "protected instances were replaced; ending mass-expiry protection");
        decisions.push(decision(&service, GuardAction::End(true)));
    }
    // Check the disarmed guards round-robin, in name order.
    let last = pass_state.rearm_cursor.take();
    let next = step.disarmed.partition_point(|key| Some(key) <= last.as_ref());
    let (seen, unseen) = step.disarmed.split_at(next);
    for key in unseen.iter().chain(seen).take(REARM_CHECKS_PER_STEP) {
        pass_state.rearm_cursor = Some(key.clone());
        let Some(service) = state.service(&key.namespace, &key.name) else { continue };
        if examiner.can_rearm(&service).await {
            decisions.push(decision(key, GuardAction::Arm(true)));
        }
    }
    let ends = decisions.iter().any(|decision| matches!(decision.action, Some(GuardAction::End(_))));
    if ends {
        // Renewals that were acknowledged without waiting must have their `Unprotect` applied before the
        // guard ends.
        pass.leases.set_releasing(pass.leadership, true);
        recover(pass).await;
    }
    propose_ticks(pass, pass_state, &decisions).await;
    if ends {
        pass.leases.set_releasing(pass.leadership, false);
    }
}

async fn propose_ticks(pass: &Pass, pass_state: &mut PassState, decisions: &[GuardDecision]) {
    for services in decisions.chunks(TICKS_PER_ENTRY_MAX) {
        if let Err(error) =
            pass.propose(Operation::GuardTick(GuardTick { services: services.to_vec() })).await
        {
            debug!(%error, services = services.len(), "failed to update mass-expiry guards; will retry");
            return;
        }
        pass_state.holds.applied(services);
        let arms = |decision: &&GuardDecision| matches!(decision.action, Some(GuardAction::Arm(_)));
        for armed in services.iter().filter(arms) {
            pass.leases.metrics().guard("armed", 1);
            let name = armed.service.clone().unwrap_or_default();
            info!(service = %ServiceKey::new(&name.namespace, &name.service_name), "mass-expiry guard rearmed");
        }
    }
}

/// The longest TTL among the protected instances of a service.
fn longest_ttl(state: &State, key: &ServiceKey) -> Duration {
    let service = state.service(&key.namespace, &key.name);
    let protected =
        service.iter().flat_map(|service| service.instances()).filter(|record| record.is_protected());
    Duration::from_millis(protected.map(|record| record.ttl_ms).max().unwrap_or(0).into())
}

fn version(vitals: &Vitals) -> LeaseVersion {
    LeaseVersion { lease_id: vitals.id, version: vitals.version, silent_for_ms: millis(vitals.silent) }
}

/// Splits leases into entries that respect the limits on leases and instances.
fn entries<'a>(state: &State, leases: &'a [Vitals]) -> Vec<&'a [Vitals]> {
    let mut entries = Vec::new();
    let (mut start, mut capacity) = (0, INSTANCES_PER_ENTRY_MAX);
    for (at, lease) in leases.iter().enumerate() {
        let size = Pass::instances(state, lease.id).max(1);
        if at > start && (at - start == LEASES_PER_ENTRY_MAX || size > capacity) {
            entries.extend(leases.get(start..at));
            (start, capacity) = (at, INSTANCES_PER_ENTRY_MAX);
        }
        capacity = capacity.saturating_sub(size);
    }
    entries.extend(leases.get(start..).filter(|rest| !rest.is_empty()));
    entries
}
