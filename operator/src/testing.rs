//! An in-memory API server and registry nodes for reconcile tests.

pub(crate) mod fake_api;
pub(crate) mod fake_nodes;
pub(crate) mod fake_security;
pub(crate) mod fake_sets;
