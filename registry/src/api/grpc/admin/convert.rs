//! Validates and converts AdminService messages.

use std::collections::BTreeSet;
use std::time::Duration;

use registry_proto::internal as pb;
use registry_proto::internal::PeerErrorReason as R;
use registry_state::validate::{Violation, Violations};
use registry_state::{
    ClusterSettings, GuardSettings, HistorySettings, Member, MembershipOwner, QuotaSettings,
};
use tokio::time::Instant;

use super::MAX_CHANGE_TIMEOUT;
use crate::cluster::membership::{Promotion, TransferRequest};
use crate::error::peer::PeerError;
use crate::model::convert::duration_ms;
use crate::raft::{Leadership, LogPosition, Membership};

/// The default timeout of a leadership transfer.
const DEFAULT_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The most Raft IDs in one request. It exceeds the number of voters plus their replacements.
const MAX_IDS: usize = 16;

/// Validates a list of Raft IDs: `min` to [`MAX_IDS`] entries, none of them 0.
pub(in crate::api::grpc) fn ids(
    field: &'static str,
    raft_ids: &[u64],
    min: usize,
) -> Result<BTreeSet<u64>, PeerError> {
    if raft_ids.len() < min || raft_ids.len() > MAX_IDS || raft_ids.contains(&0) {
        let rule = format!("must contain {min} to {MAX_IDS} member IDs");
        return Err(PeerError::bad_field(field, rule));
    }
    Ok(raft_ids.iter().copied().collect())
}

pub(in crate::api::grpc) fn promotion(message: &pb::PromoteMemberRequest) -> Result<Promotion, PeerError> {
    let raft_ids = ids("raft_ids", &message.raft_ids, 1)?;
    let replaced = ids("replaced_raft_ids", &message.replaced_raft_ids, 0)?;
    if !raft_ids.is_disjoint(&replaced) {
        let rule = "must not overlap with raft_ids; a replacement member has its own ID";
        return Err(PeerError::bad_field("replaced_raft_ids", rule));
    }
    Ok(Promotion {
        raft_ids,
        replaced,
        max_lag_entries: (message.max_lag_entries > 0).then_some(message.max_lag_entries),
        expected: message.expected_membership.map(position),
        owner: owner("owner", message.owner)?,
    })
}

pub(in crate::api::grpc) fn transfer(
    message: &pb::TransferLeadershipRequest,
) -> Result<TransferRequest, PeerError> {
    let wait = match message.timeout {
        None => DEFAULT_TRANSFER_TIMEOUT,
        Some(timeout) => Duration::try_from(timeout)
            .ok()
            .filter(|timeout| (Duration::from_millis(1)..=MAX_CHANGE_TIMEOUT).contains(timeout))
            .ok_or_else(|| PeerError::bad_field("timeout", "must be more than 0 and at most 60 s"))?,
    };
    Ok(TransferRequest {
        target: (message.raft_id > 0).then_some(message.raft_id),
        expected: message.expected_membership.map(position),
        deadline: Instant::now() + wait,
    })
}

/// Validates a settings update and returns the new settings. The request must name the version that it
/// replaces.
pub(in crate::api::grpc) fn update(
    message: &pb::UpdateSettingsRequest,
    current: &ClusterSettings,
) -> Result<ClusterSettings, PeerError> {
    if message.expected_version == 0 {
        return Err(PeerError::bad_field("expected_version", "is required; read the current settings first"));
    }
    let settings =
        message.settings.as_ref().ok_or_else(|| PeerError::bad_field("settings", "is required"))?;
    settings_from_proto(&merge(settings, &settings_to_proto(current)))
}

/// Fills unset fields from `current`, so that a client does not reset settings that it does not know.
fn merge(new: &pb::ClusterSettings, current: &pb::ClusterSettings) -> pb::ClusterSettings {
    let hold = current.guard.and_then(|guard| guard.hold);
    pb::ClusterSettings {
        version: current.version,
        default_ttl: new.default_ttl.or(current.default_ttl),
        guard: new
            .guard
            .map(|guard| pb::GuardSettings { hold: guard.hold.or(hold), ..guard })
            .or(current.guard),
        dead_member_after: new.dead_member_after.or(current.dead_member_after),
        promote_after: new.promote_after.or(current.promote_after),
        admission_timeout: new.admission_timeout.or(current.admission_timeout),
        history: new.history.or(current.history),
        quotas: new.quotas.or(current.quotas),
        membership_owner: if new.membership_owner == 0 {
            current.membership_owner
        } else {
            new.membership_owner
        },
        voters_target: if new.voters_target == 0 { current.voters_target } else { new.voters_target },
    }
}

pub(super) fn position(id: pb::LogId) -> LogPosition {
    LogPosition { leadership: Leadership { term: id.term, node: id.raft_id }, index: id.index }
}

pub(super) fn log_id(position: LogPosition) -> pb::LogId {
    let Leadership { term, node } = position.leadership;
    pb::LogId { term, raft_id: node, index: position.index }
}

pub(super) fn duration(length: Duration) -> Option<prost_types::Duration> {
    prost_types::Duration::try_from(length).ok()
}

/// Parses an optional membership owner.
pub(in crate::api::grpc) fn owner(
    field: &'static str,
    number: i32,
) -> Result<Option<MembershipOwner>, PeerError> {
    match MembershipOwner::try_from(number) {
        Ok(MembershipOwner::Unspecified) => Ok(None),
        Ok(owner) => Ok(Some(owner)),
        Err(_) => Err(PeerError::bad_field(field, format!("unknown value {number}"))),
    }
}

pub(super) fn identity(member: &Member, raft: &Membership, cluster_id: &str) -> pb::NodeIdentity {
    // The state only has the addresses that the member was admitted with.
    let current = raft.members.get(&member.raft_id);
    pb::NodeIdentity {
        cluster_id: cluster_id.to_owned(),
        raft_id: member.raft_id,
        disk_id: member.disk_id.to_string(),
        node_id: member.node_id.to_string(),
        peer_endpoint: current.map_or(&*member.peer_endpoint, |current| &current.peer_endpoint).to_owned(),
        client_endpoint: current
            .map_or(&*member.client_endpoint, |current| &current.client_endpoint)
            .to_owned(),
    }
}

pub(super) fn membership(membership: &Membership) -> pb::MembershipView {
    let sets = membership.configs.iter();
    let members = membership.members.iter().map(|(raft_id, member)| pb::NodeIdentity {
        cluster_id: String::new(),
        raft_id: *raft_id,
        disk_id: member.disk_id.clone(),
        node_id: member.name.clone(),
        peer_endpoint: member.peer_endpoint.clone(),
        client_endpoint: member.client_endpoint.clone(),
    });
    pb::MembershipView {
        log_id: membership.position.map(log_id),
        committed: membership.committed,
        membership: Some(pb::Membership {
            configs: sets.map(|set| pb::VoterSet { raft_ids: set.iter().copied().collect() }).collect(),
            members: members.collect(),
        }),
    }
}

pub(super) fn settings_to_proto(settings: &ClusterSettings) -> pb::ClusterSettings {
    let time = |ms: u64| duration(Duration::from_millis(ms));
    pb::ClusterSettings {
        version: settings.version,
        default_ttl: time(settings.default_ttl_ms),
        guard: Some(pb::GuardSettings {
            enabled: settings.guard.enabled,
            min_leases: settings.guard.min_leases,
            percent: settings.guard.percent,
            hold: time(settings.guard.hold_ms),
        }),
        dead_member_after: time(settings.dead_member_after_ms),
        promote_after: time(settings.promote_after_ms),
        admission_timeout: time(settings.admission_timeout_ms),
        history: Some(pb::HistorySettings {
            max_events: settings.history.max_events,
            max_bytes: settings.history.max_bytes,
        }),
        quotas: Some(pb::QuotaSettings {
            instances: settings.quotas.instances,
            services: settings.quotas.services,
            instances_per_service: settings.quotas.instances_per_service,
            overrides: settings.quotas.overrides,
            user_data_bytes: settings.quotas.user_data_bytes,
        }),
        // The state and the API use the same enum numbers, which a test checks.
        membership_owner: settings.membership_owner,
        voters_target: settings.voters_target,
    }
}

/// Converts requested settings and validates every field.
fn settings_from_proto(settings: &pb::ClusterSettings) -> Result<ClusterSettings, PeerError> {
    let mut violations = Violations::new();
    let mut time = |field: &str, given: Option<prost_types::Duration>| {
        let ms = given.and_then(duration_ms);
        violations.require(ms.is_some(), field, || {
            "must be a non-negative whole number of milliseconds".to_owned()
        });
        ms.unwrap_or(0)
    };
    let guard = settings.guard.unwrap_or_default();
    let default_ttl_ms = time("settings.default_ttl", settings.default_ttl);
    let hold_ms = time("settings.guard.hold", guard.hold);
    let dead_member_after_ms = time("settings.dead_member_after", settings.dead_member_after);
    let promote_after_ms = time("settings.promote_after", settings.promote_after);
    let admission_timeout_ms = time("settings.admission_timeout", settings.admission_timeout);
    let (history, quotas) = (settings.history.unwrap_or_default(), settings.quotas.unwrap_or_default());
    let converted = ClusterSettings {
        version: 0,
        default_ttl_ms,
        guard: GuardSettings {
            enabled: guard.enabled,
            min_leases: guard.min_leases,
            percent: guard.percent,
            hold_ms,
        },
        dead_member_after_ms,
        promote_after_ms,
        admission_timeout_ms,
        history: HistorySettings { max_events: history.max_events, max_bytes: history.max_bytes },
        quotas: QuotaSettings {
            instances: quotas.instances,
            services: quotas.services,
            instances_per_service: quotas.instances_per_service,
            overrides: quotas.overrides,
            user_data_bytes: quotas.user_data_bytes,
        },
        membership_owner: settings.membership_owner,
        voters_target: settings.voters_target,
    };
    let missing = violations.into_result().err().unwrap_or_default();
    let mut invalid = Violations::new();
    converted.check(&mut invalid);
    let mut invalid = invalid.into_result().err().unwrap_or_default();
    // A missing duration was checked as 0, so its range violation would be misleading.
    let is_missing = |field: &str| missing.iter().any(|violation| violation.field == public_name(field));
    invalid.retain(|violation| !is_missing(&violation.field));
    if missing.is_empty() && invalid.is_empty() {
        return Ok(converted);
    }
    let error = PeerError::new(R::InvalidField, "invalid settings");
    Err(missing
        .iter()
        .chain(&invalid)
        .fold(error, |error, violation| error.field(public_name(&violation.field), with_unit(violation))))
}

/// Adds the unit, because the public field name has no `_ms` suffix.
fn with_unit(violation: &Violation) -> String {
    let unit = if violation.field.ends_with("_ms") { " (milliseconds)" } else { "" };
    format!("{}{unit}", violation.description)
}

/// The state has `*_ms` fields where the API has durations without the suffix.
fn public_name(field: &str) -> &str {
    field.strip_suffix("_ms").unwrap_or(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip() {
        let other = ClusterSettings {
            default_ttl_ms: 20_500,
            membership_owner: MembershipOwner::Manual.into(),
            voters_target: 5,
            ..ClusterSettings::DEFAULT
        };
        for settings in [ClusterSettings::DEFAULT, other] {
            let back = settings_from_proto(&settings_to_proto(&settings)).unwrap();
            assert_eq!(back, ClusterSettings { version: 0, ..settings });
        }
    }

    #[test]
    fn unset_settings_keep_their_values() {
        let mut current = ClusterSettings { version: 0, voters_target: 5, ..ClusterSettings::DEFAULT };
        (current.guard.percent, current.quotas.services, current.promote_after_ms) = (80, 9, 1);
        let settings =
            pb::ClusterSettings { default_ttl: duration(Duration::from_secs(7)), ..Default::default() };
        let request = pb::UpdateSettingsRequest { expected_version: 1, settings: Some(settings) };
        assert_eq!(update(&request, &current).unwrap(), ClusterSettings { default_ttl_ms: 7_000, ..current });
    }

    #[test]
    fn member_cannot_replace_itself() {
        let promotion = |replaced: &[u64]| {
            promotion(&pb::PromoteMemberRequest {
                raft_ids: vec![2, 3],
                replaced_raft_ids: replaced.to_vec(),
                ..Default::default()
            })
        };
        assert!(promotion(&[4]).is_ok());
        assert_eq!(promotion(&[3, 4]).unwrap_err().reason(), R::InvalidField);
    }

    #[test]
    fn all_invalid_settings_are_reported_together() {
        let mut settings = settings_to_proto(&ClusterSettings::DEFAULT);
        settings.voters_target = 4;
        settings.promote_after = Some(prost_types::Duration { seconds: 1_000_000, nanos: 0 });
        settings.membership_owner = 9;
        let error = settings_from_proto(&settings).unwrap_err().to_string();
        for field in ["settings.voters_target", "settings.promote_after:", "settings.membership_owner"] {
            assert!(error.contains(field), "{error}");
        }
        settings.default_ttl = Some(prost_types::Duration { seconds: 1, nanos: 1 });
        let error = settings_from_proto(&settings).unwrap_err().to_string();
        for field in ["settings.default_ttl: must be", "settings.voters_target", "settings.membership_owner"]
        {
            assert!(error.contains(field), "{error}");
        }
        assert_eq!(error.matches("settings.default_ttl").count(), 1, "reported only once: {error}");
    }

    #[test]
    fn owner_enum_numbers_match_between_state_and_api() {
        let pairs = [
            (MembershipOwner::Unspecified, pb::MembershipOwner::Unspecified),
            (MembershipOwner::Autopilot, pb::MembershipOwner::Autopilot),
            (MembershipOwner::Operator, pb::MembershipOwner::Operator),
            (MembershipOwner::Manual, pb::MembershipOwner::Manual),
        ];
        assert!(pairs.iter().all(|(state, api)| *state as i32 == *api as i32));
        assert!(owner("owner", 4).is_err());
    }
}
