//! The replicated settings that the spec asks for.

use std::time::Duration;

use registry_proto::internal::{
    ClusterSettings, GuardSettings, HistorySettings, MembershipOwner, QuotaSettings,
};

use crate::crd::RegistryClusterSpec;
use crate::crd::values::Span;

/// The desired settings: `current` overlaid with the spec. Fields that the spec does not cover are kept, and
/// the result equals `current` if no update is needed.
pub fn settings(spec: &RegistryClusterSpec, current: &ClusterSettings) -> ClusterSettings {
    let registry = &spec.registry;
    let (guard, history, quotas) = (&registry.guard, &registry.history, &registry.quotas);
    ClusterSettings {
        default_ttl: Some(duration(&registry.default_ttl)),
        guard: Some(GuardSettings {
            enabled: guard.enabled,
            min_leases: guard.min_leases.unsigned_abs(),
            percent: guard.percent.unsigned_abs(),
            hold: Some(duration(&guard.hold)),
        }),
        dead_member_after: Some(duration(&registry.dead_member_after)),
        history: Some(HistorySettings {
            max_events: history.events.unsigned_abs(),
            max_bytes: history.size.bytes(),
        }),
        quotas: Some(QuotaSettings {
            instances: quotas.instances.unsigned_abs(),
            services: quotas.services.unsigned_abs(),
            instances_per_service: quotas.instances_per_service.unsigned_abs(),
            overrides: quotas.overrides.unsigned_abs(),
            user_data_bytes: quotas.user_data.bytes(),
        }),
        membership_owner: MembershipOwner::Operator.into(),
        voters_target: spec.replicas.unsigned_abs(),
        // Level 1 servers need every field. Newer servers keep the fields that this operator does not know.
        ..*current
    }
}

fn duration(span: &Span) -> prost_types::Duration {
    // The schema limits these durations to a day, so the conversion cannot fail.
    prost_types::Duration::try_from(Duration::from_millis(span.millis())).unwrap_or_default()
}
