//! Locates members whose address has changed (P/N12).
//!
//! A member is identified by its cluster ID, Raft ID, disk ID and name, never by its address. Every node
//! dials a member where that identity responds, which restores a quorum even if all members have moved. The
//! leader then commits the new addresses to the Raft membership.
//!
//! This module performs no I/O; `node/handshake.rs` drives it.

use std::collections::BTreeMap;

use registry_proto::internal::{HelloResponse, NodeIdentity, NodeState};

use crate::raft::Member;

/// A DNS name with a trailing dot, a colon and a port.
const MAX_ENDPOINT_BYTES: usize = 260;

/// Hello responses by the endpoint that was dialed.
pub(crate) type Responses = BTreeMap<String, HelloResponse>;

/// Where a member was found.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// The endpoint to dial.
    pub(crate) route: String,
    /// The member with the endpoints from its own configuration.
    pub(crate) advertised: Member,
}

impl Location {
    /// Whether the member is dialed at its advertised endpoint, which may then be committed.
    pub(crate) fn is_verified(&self) -> bool {
        self.route == self.advertised.peer_endpoint
    }
}

/// `recorded` with the endpoints of `identity`; `None` for a different node or disk, or a malformed endpoint.
pub(crate) fn advertised(recorded: &Member, identity: &NodeIdentity) -> Option<Member> {
    let is_valid = |endpoint: &str| {
        (1..=MAX_ENDPOINT_BYTES).contains(&endpoint.len())
            && endpoint.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let is_same = identity.node_id == recorded.name && identity.disk_id == recorded.disk_id;
    (is_same && is_valid(&identity.peer_endpoint) && is_valid(&identity.client_endpoint)).then(|| Member {
        peer_endpoint: identity.peer_endpoint.clone(),
        client_endpoint: identity.client_endpoint.clone(),
        ..recorded.clone()
    })
}

/// The advertised record of a member, if `response` comes from that member with its data intact.
pub(crate) fn identify(
    cluster_id: &str,
    raft_id: u64,
    recorded: &Member,
    response: &HelloResponse,
) -> Option<Member> {
    let identity = response.identity.as_ref()?;
    let is_lost = matches!(response.state(), NodeState::DiskLost | NodeState::Removed);
    if is_lost || identity.cluster_id != cluster_id || identity.raft_id != raft_id {
        return None;
    }
    advertised(recorded, identity)
}

/// Finds a member among `responses`. The process at the `current` endpoint takes precedence, so a copied data
/// directory cannot displace a running member.
pub(crate) fn locate(
    cluster_id: &str,
    raft_id: u64,
    recorded: &Member,
    current: &str,
    responses: &Responses,
) -> Option<Location> {
    let member_at = |endpoint: &str| {
        let response = responses.get(endpoint)?;
        Some((identify(cluster_id, raft_id, recorded, response)?, response.process_nonce))
    };
    let mut endpoints = std::iter::once(current).chain(responses.keys().map(String::as_str));
    let (dialed, (advertised, nonce)) =
        endpoints.find_map(|endpoint| Some((endpoint, member_at(endpoint)?)))?;
    let preferred = advertised.peer_endpoint.as_str();
    // An unchanged endpoint is kept even if it failed: its DNS record may be stale, which hints cover.
    let is_usable = preferred == current || member_at(preferred).is_some_and(|(_, other)| other == nonce);
    Some(Location { route: if is_usable { preferred } else { dialed }.to_owned(), advertised })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(peer_endpoint: &str, process_nonce: u64) -> HelloResponse {
        let identity = NodeIdentity {
            cluster_id: "cluster".into(),
            raft_id: 2,
            disk_id: "disk".into(),
            node_id: "b".into(),
            peer_endpoint: peer_endpoint.into(),
            client_endpoint: "client:1".into(),
        };
        HelloResponse {
            identity: Some(identity),
            state: NodeState::Voter.into(),
            process_nonce,
            ..HelloResponse::default()
        }
    }

    /// The route to a member that is currently dialed at `old:1`, and whether it is verified.
    fn route<const N: usize>(responses: [(&str, HelloResponse); N]) -> Option<(String, bool)> {
        let recorded = Member { name: "b".into(), disk_id: "disk".into(), ..Member::default() };
        let responses = responses.map(|(endpoint, response)| (endpoint.to_owned(), response)).into();
        let location = locate("cluster", 2, &recorded, "old:1", &responses)?;
        Some((location.route.clone(), location.is_verified()))
    }

    #[test]
    fn moved_or_renamed_host_is_dialed_at_its_new_address() {
        let moved = Some(("new:1".into(), true));
        assert_eq!(route([("new:1", hello("new:1", 1))]), moved);
        assert_eq!(route([("old:1", hello("new:1", 1)), ("new:1", hello("new:1", 1))]), moved);
    }

    #[test]
    fn unreachable_advertised_address_is_not_verified() {
        assert_eq!(route([("old:1", hello("typo:1", 1))]), Some(("old:1".into(), false)));
    }

    #[test]
    fn copy_does_not_displace_a_running_member() {
        assert_eq!(
            route([("new:1", hello("new:1", 2)), ("old:1", hello("old:1", 1))]),
            Some(("old:1".into(), true))
        );
    }

    #[test]
    fn response_through_a_load_balancer_keeps_the_route() {
        assert_eq!(route([("seed:1", hello("old:1", 1))]), Some(("old:1".into(), true)));
    }

    #[test]
    fn other_identity_bad_endpoint_or_lost_disk_is_ignored() {
        let changes: [fn(&mut NodeIdentity); 6] = [
            |identity| identity.cluster_id.push('x'),
            |identity| identity.raft_id += 1,
            |identity| identity.disk_id.push('x'),
            |identity| identity.node_id.push('x'),
            |identity| identity.peer_endpoint.push('\n'),
            |identity| identity.client_endpoint.clear(),
        ];
        for change in changes {
            let mut response = hello("new:1", 1);
            change(response.identity.as_mut().unwrap());
            assert_eq!(route([("new:1", response)]), None);
        }
        let lost = HelloResponse { state: NodeState::DiskLost.into(), ..hello("new:1", 1) };
        assert_eq!(route([("new:1", lost)]), None);
    }
}
