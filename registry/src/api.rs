//! Listeners and protocol adapters.
//!
//! An adapter decodes a request, calls [`Service`](crate::service::Service) and encodes the result.

pub mod connection_slots;
pub mod grpc;
pub mod http;
mod log_throttle;
pub mod tls;
