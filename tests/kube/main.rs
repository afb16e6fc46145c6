//! Tests on a real Kubernetes, run by `tests/kube/run`, which selects its tiers by test name.
//!
//! This program runs where pod and service addresses can be dialled, with `KUBECONFIG` set and `kubectl` and
//! `helm` on the PATH; the operator is installed already.

// Helpers are shared by all tests; not every test uses every one.
#[allow(dead_code)]
mod support;

mod backup;
mod bootstrap;
mod charts;
mod crash;
mod failover;
mod gitops;
mod ground;
mod limits;
mod listeners;
mod neighbours;
mod network;
mod nodes;
mod platforms;
mod plugin;
mod reasons;
mod repair;
mod rest;
mod retention;
mod roll;
mod rules;
mod scale;
mod security;
mod sync;
mod upgrade;
