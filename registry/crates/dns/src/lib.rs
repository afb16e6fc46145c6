//! An authoritative DNS responder for registered services, without I/O.
//!
//! [`Query::parse`] decodes a message, and [`Query::answer`] encodes the response from the endpoints that the
//! caller looks up. `docs/reference/dns.md` describes the names and records.

mod answer;
mod name;
mod query;
mod writer;
mod zones;

#[cfg(test)]
mod dns_test;

pub use hickory_proto::op::ResponseCode;

pub use answer::Endpoint;
pub use name::Selector;
pub use query::{Query, Transport};
pub use writer::Response;
pub use zones::{Zones, parse_datacenter, parse_zone};
