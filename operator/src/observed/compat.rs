//! Released names of the observed types.

#[doc(hidden)]
#[deprecated(note = "use `StatusResult`")]
pub use super::StatusResult as Answer;

#[doc(hidden)]
#[deprecated(note = "use `PreviousStatus`")]
pub type Before = super::PreviousStatus;

#[doc(hidden)]
#[deprecated(note = "use `ObservedBudget`")]
pub type BudgetSeen = super::ObservedBudget;

#[doc(hidden)]
#[deprecated(note = "use `ObservedClaim`")]
pub type ClaimSeen = super::ObservedClaim;

#[doc(hidden)]
#[deprecated(note = "use `ObservedJob`")]
pub type JobSeen = super::ObservedJob;

#[doc(hidden)]
#[deprecated(note = "use `ObservedJobs`")]
pub type JobsSeen = super::ObservedJobs;

#[doc(hidden)]
#[deprecated(note = "use `ObservedMember`")]
pub type MemberSeen = super::ObservedMember;

#[doc(hidden)]
#[deprecated(note = "use `ObservedMembership`")]
pub type MembershipSeen = super::ObservedMembership;

#[doc(hidden)]
#[deprecated(note = "use `ObservedObject`")]
pub type ObjectSeen = super::ObservedObject;

#[doc(hidden)]
#[deprecated(note = "use `PreviousOperation`")]
pub type OperationBefore = super::PreviousOperation;

#[doc(hidden)]
#[deprecated(note = "use `MemberPhase`")]
pub use super::MemberPhase as Place;

#[doc(hidden)]
#[deprecated(note = "use `ObservedPod`")]
pub type PodSeen = super::ObservedPod;

#[doc(hidden)]
#[deprecated(note = "use `ObservedRefusal`")]
pub type RefusalSeen = super::ObservedRefusal;

#[doc(hidden)]
#[deprecated(note = "use `ObservedStatefulSet`")]
pub type SetSeen = super::ObservedStatefulSet;

#[doc(hidden)]
#[deprecated(note = "use `ObservedSettings`")]
pub type SettingsSeen = super::ObservedSettings;

#[doc(hidden)]
#[deprecated(note = "use `DesiredSpec`")]
pub type Wish = super::DesiredSpec;
