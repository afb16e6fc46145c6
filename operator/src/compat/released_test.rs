//! Names every compatibility item, so that removing one fails the build of the tests. `cargo-semver-checks`
//! skips hidden items.

#![allow(deprecated, unused_imports, reason = "the items are named but not used")]

#[test]
fn renamed_types_exist() {
    use crate::crd::conditions::Because;
    use crate::crd::reason::Truth;
    use crate::error::Weight::{Away, Passing, Wrong};
    use crate::observed::{
        Answer, Before, BudgetSeen, ClaimSeen, JobSeen, JobsSeen, MemberSeen, MembershipSeen, ObjectSeen,
        OperationBefore, Place, PodSeen, RefusalSeen, SetSeen, SettingsSeen, Wish,
    };
}

#[test]
fn renamed_methods_exist() {
    let _ = crate::error::Error::weight;
    let _ = crate::members::CallError::is_passing;
}
