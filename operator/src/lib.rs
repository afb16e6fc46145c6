//! The Kubernetes operator for registry clusters.
//!
//! The modules are layers, listed from top to bottom. A module imports only from the rows below its own.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`operator`] | The composition root |
//! | [`controller`] | Scheduling and retrying reconciles |
//! | `reconcile`, `sync` | Observing a cluster and taking one step; Service sync |
//! | [`context`] | Dependencies and per-cluster state of reconciles |
//! | [`tenants`] | Policies and CA ConfigMaps in client namespaces |
//! | [`error`] | Reconcile errors |
//! | [`members`], [`stores`] | Calls to nodes; watch caches |
//! | [`plan`], [`desired`], [`health`] | Choosing the next step and rendering objects, without I/O; readiness |
//! | [`observed`], [`security`], [`metrics`] | The planner's input; security decisions; instrumentation |
//! | [`crd`], `token` | The custom resources; the admin token |
//! | [`args`], [`crash_point`], [`lease`] | Flags, crash injection and leader election |
//!
//! To follow a reconcile, read [`crd`], [`observed`], [`plan`] and `reconcile`, in that order.

pub mod args;
pub mod context;
pub mod controller;
pub mod crash_point;
pub mod crd;
pub mod desired;
pub mod error;
pub mod health;
pub mod lease;
pub mod members;
pub mod metrics;
pub mod observed;
pub mod operator;
pub mod plan;
mod reconcile;
pub mod security;
pub mod stores;
mod sync;
pub mod tenants;
mod token;

mod compat;

#[cfg(test)]
mod testing;
