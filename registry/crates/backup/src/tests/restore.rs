//! The state that a restore produces.

use registry_state::snapshot::{NewCluster, RecordScanner};
use registry_state::{
    AgentRegistration, AgentService, CheckDefinition, CheckKind, CheckStatus, ClusterSettings,
    InstanceRecord, MemberSpec, MembershipOwner, Register, Registration,
};

use super::*;

fn restore(source: &State, now_unix_ms: u64) -> State {
    let cluster = NewCluster {
        cluster_id: "new".into(),
        epoch: !source.epoch(),
        now_unix_ms,
        member: MemberSpec { raft_id: 1, node_id: "seed".into(), ..MemberSpec::default() },
        membership_owner: MembershipOwner::Manual,
        voters_target: 7,
    };
    let mut scanner = RecordScanner::default();
    decode(source.for_backup().records().map(|record| scanner.rewrite(&record, &cluster).unwrap()))
}

fn instances(state: &State) -> Vec<InstanceRecord> {
    state
        .services_from(None)
        .flat_map(|service| service.instances())
        .map(|record| (**record).clone())
        .collect()
}

#[test]
fn only_identity_membership_and_expiring_lease_ids_change() {
    let (old, new) = (state(), restore(&state(), 0));
    assert_eq!(new.cluster_id(), Some("new"));
    assert_ne!(new.epoch(), old.epoch());
    assert!(new.members().map(|member| member.node_id.as_str()).eq(["seed"]));
    let membership_owner = MembershipOwner::Manual.into();
    assert_eq!(
        **new.settings(),
        ClusterSettings { membership_owner, voters_target: 7, ..(**old.settings()).clone() }
    );
    assert!(new.access().policies().eq(old.access().policies()));
    assert!(new.access().tokens().eq(old.access().tokens()));
    assert_eq!((new.counts(), new.override_count()), (old.counts(), old.override_count()));
    for (before, after) in instances(&old).into_iter().zip(instances(&new)) {
        assert_eq!(before.lease_id == after.lease_id, before.ttl_ms == 0);
        assert_eq!(InstanceRecord { lease_id: before.lease_id, ..after }, before);
    }
}

#[test]
fn checks_and_agent_ids_survive() {
    let mut old = state();
    apply(&mut old, Operation::RaiseFeatureLevel(RaiseFeatureLevel { level: 4 }));
    let check = CheckDefinition {
        check_id: "alive".into(),
        kind: CheckKind::Ttl.into(),
        ttl_ms: 1_000,
        initial_status: CheckStatus::Warning.into(),
        ..CheckDefinition::default()
    };
    let service = AgentService { service_id: "id".into(), ..AgentService::default() };
    let registration = Registration {
        namespace: "default".into(),
        service_name: "Web".into(),
        instance_id: "id".into(),
        host: "localhost".into(),
        ttl_ms: Some(0),
        checks: vec![check],
        agent: Some(Box::new(AgentRegistration { service, ..AgentRegistration::default() })),
        ..Registration::default()
    };
    apply(&mut old, Operation::Register(Register { registration: Some(registration), new_lease_id: 1 }));
    let expected = old.agent_instance("default", "", "id").unwrap();
    assert_eq!(restore(&old, 0).agent_check("default", "", "alive"), Some(expected));
}

#[test]
fn every_service_gets_the_new_revision() {
    let restored = restore(&state(), 0);
    assert_eq!(
        restored.services_from(None).map(|service| service.revision()).min(),
        Some(restored.revision())
    );
}

#[test]
fn revision_rises_with_every_restore() {
    let first = restore(&state(), 1_800_000_000_000);
    assert!(first.revision() > state().revision());
    assert!(restore(&state(), 1_800_000_060_000).revision() > first.revision());
    assert!(restore(&first, 0).revision() > first.revision());
}

#[test]
fn owner_from_after_the_backup_replaces_the_restored_owner() {
    let record = instances(&state()).remove(0);
    let registers = |state: &mut State, incarnation| {
        let registration = Registration {
            namespace: record.service.namespace.to_string(),
            service_name: record.service.name.to_string(),
            instance_id: record.instance_id.to_string(),
            host: record.content.host.to_string(),
            port: record.content.port.into(),
            incarnation,
            ..Registration::default()
        };
        let register = Register { registration: Some(registration), new_lease_id: 1 };
        matches!(apply(state, Operation::Register(register)), Reply::Registered { .. })
    };
    let (mut restored, lost) = (restore(&state(), 0), state().revision() + 1);
    assert!(!registers(&mut state(), lost));
    assert!(registers(&mut restored, lost));
    assert!(!registers(&mut restored, record.incarnation));
}
