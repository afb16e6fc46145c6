//! Responses with pre-encoded submessages, so that each is encoded once for all readers.
//!
//! In protobuf, a submessage and a `bytes` field have the same wire format. Each message here therefore
//! encodes to the same bytes as the one with the same name in [`v1`], which a test verifies. Only
//! servers use these types.

use bytes::Bytes;

use crate::v1;

/// The server side of `registry.v1.DiscoveryService` with pre-encoded responses.
#[allow(missing_docs, unreachable_pub, clippy::all, reason = "generated code")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/registry.v1.DiscoveryService.rs"));
}

pub use generated::discovery_service_server::{DiscoveryService, DiscoveryServiceServer};

/// [`v1::ServiceDiscoveryResponse`] with encoded instances.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ServiceDiscoveryResponse {
    /// Identifies the responding node and its state.
    #[prost(message, optional, tag = "1")]
    pub header: Option<v1::ResponseHeader>,
    /// Encoded [`v1::Instance`]s.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub instances: Vec<Bytes>,
    /// The status of the service.
    #[prost(enumeration = "v1::ServiceStatus", tag = "3")]
    pub status: i32,
    /// The service's instance counts.
    #[prost(message, optional, tag = "4")]
    pub counts: Option<v1::InstanceCounts>,
    /// The revision of the service's last change.
    #[prost(uint64, tag = "5")]
    pub service_revision: u64,
    /// Set while the mass-expiry guard protects any of its instances.
    #[prost(message, optional, tag = "6")]
    pub protection: Option<v1::ServiceProtection>,
    /// Whether nothing has changed since the position in the request.
    #[prost(bool, tag = "7")]
    pub unchanged: bool,
    /// Not empty if more instances follow.
    #[prost(string, tag = "8")]
    pub next_page_token: String,
}

/// [`v1::WatchResponse`] with encoded instances and changes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WatchResponse {
    /// Identifies the sending node and its state.
    #[prost(message, optional, tag = "1")]
    pub header: Option<v1::ResponseHeader>,
    /// Encoded [`v1::Instance`]s.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub instances: Vec<Bytes>,
    /// Encoded [`v1::RevisionChanges`].
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub changes: Vec<Bytes>,
    /// The kind of message.
    #[prost(enumeration = "v1::WatchKind", tag = "4")]
    pub kind: i32,
    /// All changes up to this revision have been sent.
    #[prost(uint64, tag = "5")]
    pub revision: u64,
    /// With COMPACTED: the oldest revision to resume from.
    #[prost(uint64, tag = "6")]
    pub oldest_revision: u64,
    /// With RESYNC and CLOSING: the time to wait.
    #[prost(message, optional, tag = "7")]
    pub retry_after: Option<prost_types::Duration>,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn raw_responses_encode_like_the_public_ones() {
        let instance = v1::Instance { instance_id: "a:1".into(), port: 1, ..Default::default() };
        let counts = Some(v1::InstanceCounts { total: 1, ..Default::default() });
        let public = v1::ServiceDiscoveryResponse {
            header: Some(v1::ResponseHeader { revision: 7, ..Default::default() }),
            instances: vec![instance.clone(), v1::Instance::default()],
            status: 5,
            counts,
            service_revision: 6,
            protection: Some(v1::ServiceProtection { instances: 2, held_for: None }),
            unchanged: true,
            next_page_token: "next".into(),
        };
        let raw = ServiceDiscoveryResponse {
            header: public.header.clone(),
            instances: vec![instance.encode_to_vec().into(), Bytes::new()],
            status: 5,
            counts,
            service_revision: 6,
            protection: public.protection,
            unchanged: true,
            next_page_token: "next".into(),
        };
        assert_eq!(public.encode_to_vec(), raw.encode_to_vec());

        let changes =
            v1::RevisionChanges { revision: 9, events: vec![v1::InstanceEvent::default()], more: true };
        let public = v1::WatchResponse {
            header: None,
            instances: vec![instance.clone()],
            changes: vec![changes.clone()],
            kind: 3,
            revision: 9,
            oldest_revision: 4,
            retry_after: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        };
        let raw = WatchResponse {
            header: None,
            instances: vec![instance.encode_to_vec().into()],
            changes: vec![changes.encode_to_vec().into()],
            kind: 3,
            revision: 9,
            oldest_revision: 4,
            retry_after: public.retry_after,
        };
        assert_eq!(public.encode_to_vec(), raw.encode_to_vec());
    }
}
