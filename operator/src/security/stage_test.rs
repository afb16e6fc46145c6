//! Stage decisions.

use std::time::Duration;

use proptest::prelude::*;

use super::stage::{ACCESS_LEVEL, Member, Migration, Stage};
use crate::crd::reason::Secured;
use crate::crd::security::Mode;

const WINDOW: Duration = Duration::from_secs(120);

fn healthy(current: Stage, target: Stage) -> Migration {
    let member = Member { stage: current, healthy: true, compliant_for: WINDOW, ..Member::default() };
    Migration {
        current,
        target,
        members: vec![member; 3],
        replicas: 3,
        bootstrapped: true,
        has_certificate: true,
        feature_level: ACCESS_LEVEL,
        strict_after: WINDOW,
    }
}

#[test]
fn each_obstacle_holds_the_stage_with_its_reason() {
    type Case = (Stage, fn(&mut Migration), Secured);
    let cases: [Case; 7] = [
        (Stage::Disabled, |it| it.members[1].unsupported = true, Secured::UnsupportedImage),
        (Stage::Disabled, |it| it.has_certificate = false, Secured::Migrating),
        (Stage::AcceptTls, |it| it.members[1].healthy = false, Secured::Migrating),
        (Stage::AcceptTls, |it| it.members.truncate(2), Secured::Migrating),
        (Stage::AcceptTls, |it| (it.members, it.replicas) = (Vec::new(), 0), Secured::Migrating),
        (Stage::Permissive, |it| it.feature_level = 2, Secured::FeatureLevelTooLow),
        (Stage::Permissive, |it| it.members[2].compliant_for = WINDOW / 2, Secured::WaitingForClients),
    ];
    for (stage, obstruct, reason) in cases {
        let mut migration = healthy(stage, Stage::Strict);
        assert!(migration.decide().0 > stage);
        obstruct(&mut migration);
        let (next, condition) = migration.decide();
        assert_eq!((next, condition.reason), (stage, reason), "{migration:?}");
    }
}

#[test]
fn restart_that_broke_a_pod_can_be_reverted() {
    let mut migration = healthy(Stage::Disabled, Stage::Disabled);
    migration.current = Stage::AcceptTls;
    migration.members[2] = Member { stage: Stage::AcceptTls, ..Member::default() };
    assert_eq!(migration.decide().0, Stage::Disabled);
    (migration.members, migration.replicas) = (migration.members.split_off(2), 1);
    assert_eq!(migration.decide().0, Stage::Disabled, "the only member");
}

#[test]
fn cluster_is_not_secured_until_the_last_pod_is_strict() {
    let mut migration = healthy(Stage::Strict, Stage::Strict);
    migration.members[0].stage = Stage::Permissive;
    assert_eq!(migration.effective_mode(), Mode::Permissive);
    assert_eq!(migration.decide().1.reason, Secured::Migrating);
}

proptest! {
    #[test]
    fn members_stay_connected_and_converge_under_any_interleaving(
        start in 0..3_usize,
        events in prop::collection::vec((0..12, 0..3_usize), 0..200),
    ) {
        let modes = [Stage::Disabled, Stage::Permissive, Stage::Strict];
        let mut it = healthy(modes[start], modes[start]);
        for (event, index) in events {
            match event {
                0 => it.target = modes[index],
                1 => it.current = Stage::initial(it.members.iter().map(|member| member.stage), it.target),
                2..6 => it.current = it.decide().0,
                _ => it.members[index].stage = it.current,
            }
            // The operator dials according to the template.
            for from in it.members.iter().map(|member| member.stage).chain([it.current]) {
                let unreachable = if from.dials_tls() { Stage::Disabled } else { Stage::Strict };
                prop_assert!(it.members.iter().all(|member| member.stage != unreachable), "{it:?}");
            }
        }
        for _ in Stage::ALL {
            it.current = it.decide().0;
            it.members.iter_mut().for_each(|member| member.stage = it.current);
        }
        prop_assert_eq!(it.current, it.target);
    }
}
