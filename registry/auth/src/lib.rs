//! Verification of Kubernetes ServiceAccount tokens.
