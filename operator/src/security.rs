//! Security decisions, without I/O: migration stages, certificate rotation and policy admission.
//!
//! Their state lives in the pod template and in Secrets, and each decision leads to one write, so a
//! restarted operator resumes where the previous one stopped.

pub(crate) mod pki;
#[cfg(test)]
mod pki_test;
pub(crate) mod policies;
pub(crate) mod secrets;
pub(crate) mod stage;
#[cfg(test)]
mod stage_test;

pub use stage::Stage;
