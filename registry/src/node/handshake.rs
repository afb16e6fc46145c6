//! Exchanges Hello with the other nodes while Raft runs.
//!
//! The handshake announces this process and its address, follows members that have moved (P/N12), and detects
//! removal and misconfiguration, which Raft would only show as timeouts (P/N2).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use registry_proto::internal::HelloResponse;
use tokio::time::{Instant, sleep};

use super::Node;
use crate::api::grpc::peer::identity::same_timings;
use crate::cluster::address::{self, Location, Responses};
use crate::cluster::identity::seed::{Origin, SEED_RAFT_ID};
use crate::cluster::membership::Membership;
use crate::process::exit::Fatal;
use crate::raft::Member;
use crate::raft::peers::Peers;

/// Interval between rounds while a member or the leader is missing, or an address change is pending.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between rounds otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

type Members = BTreeMap<u64, Member>;

/// The handshake loop of a running member.
pub(super) struct Handshake<'a> {
    node: &'a Node,
    membership: &'a Membership,
    peers: &'a Peers,
    cluster_id: &'a str,
    /// Endpoints learned from other nodes, to be dialed in the next round.
    candidates: BTreeSet<String>,
    /// Warnings of the current round.
    warnings: BTreeSet<String>,
}

impl<'a> Handshake<'a> {
    pub(super) fn new(
        node: &'a Node,
        membership: &'a Membership,
        peers: &'a Peers,
        cluster_id: &'a str,
    ) -> Self {
        Self { node, membership, peers, cluster_id, candidates: BTreeSet::new(), warnings: BTreeSet::new() }
    }

    /// Returns only if the data directory belongs to a different cluster or is a copy of a running member's.
    pub(super) async fn run(mut self) -> Fatal {
        loop {
            let logged = std::mem::take(&mut self.warnings);
            let members = &self.membership.consensus().status().membership.members;
            let responses = self.exchange(members).await;
            if let Err(fatal) =
                self.check_cluster(&responses).and_then(|()| self.check_duplicate(members, &responses))
            {
                return fatal;
            }
            self.inspect(&responses);
            let mut converged = true;
            let mut moved = Members::new();
            for (raft_id, recorded) in members {
                let found = self.follow(*raft_id, recorded, &responses);
                converged &= found.as_ref() == Some(recorded);
                moved.extend(found.filter(|member| member != recorded).map(|member| (*raft_id, member)));
            }
            for warning in self.warnings.difference(&logged) {
                tracing::warn!("{warning}");
            }
            self.commit(&moved).await;
            self.wait(members, if converged { IDLE_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    /// Sends Hello to every endpoint at which a member might be, including this node's previous one.
    async fn exchange(&mut self, members: &Members) -> Responses {
        let (config, client) = (&self.node.config, &self.node.hello_client);
        let mut endpoints = std::mem::take(&mut self.candidates);
        endpoints.extend(client.others.iter().map(|(node, _)| node.peer_endpoint()));
        endpoints.extend(config.join.iter().cloned());
        for (raft_id, member) in members {
            endpoints.insert(member.peer_endpoint.clone());
            endpoints.extend(self.peers.endpoint(*raft_id));
        }
        endpoints.remove(&config.node.peer_endpoint());
        let calls = endpoints.into_iter().map(|endpoint| async move {
            let response = client.identify(client.channel(&endpoint)).await?;
            Some((endpoint, response))
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    fn check_cluster(&mut self, responses: &Responses) -> Result<(), Fatal> {
        let listed = self.node.hello_client.others.iter().map(|(node, _)| node);
        let names: Vec<&str> = listed.clone().map(|node| node.node_id.as_str()).collect();
        let by_name: Vec<_> = listed
            .filter_map(|node| Some((node.node_id.clone(), responses.get(&node.peer_endpoint())?.clone())))
            .collect();
        if let Some(origin) = self.node.node_state.identity().origin
            && self.membership.consensus().status().membership.voters().len() == 1
        {
            return self.check_seed(&origin, &by_name);
        }
        let Some(other) = foreign_cluster(self.cluster_id, &by_name, &names) else { return Ok(()) };
        Err(Fatal::config(format!(
            "data directory {} belongs to cluster {}, but the listed nodes form cluster {other}: \
             correct --data-dir or move the directory away",
            self.node.config.data_dir.display(),
            self.cluster_id
        )))
    }

    /// A seed node tolerates any number of old members, but not a second recovered survivor (P/N13).
    fn check_seed(&mut self, origin: &Origin, responses: &[(String, HelloResponse)]) -> Result<(), Fatal> {
        for node in responses.iter().filter_map(|(_, response)| response.identity.as_ref()) {
            let (name, other) = (&node.node_id, &node.cluster_id);
            if other.is_empty() || other == self.cluster_id {
                continue;
            }
            if node.raft_id == SEED_RAFT_ID && matches!(origin, Origin::Survivor(old) if old != other) {
                return Err(Fatal::config(format!(
                    "this node and {name} were recovered as separate clusters. Keep one: start this node with \
                     --retired-clusters {}, or {name} with --retired-clusters {other}",
                    self.cluster_id
                )));
            }
            self.warnings.insert(format!(
                "{name} belongs to another cluster: restart it with --retired-clusters {other}"
            ));
        }
        Ok(())
    }

    /// Fails if this node has moved but another process still runs as the same member at the recorded address.
    fn check_duplicate(&self, members: &Members, responses: &Responses) -> Result<(), Fatal> {
        let raft_id = self.peers.raft_id();
        let Some(recorded) = members.get(&raft_id) else { return Ok(()) };
        let is_duplicate = responses.get(&recorded.peer_endpoint).is_some_and(|response| {
            response.process_nonce != self.node.node_state.process_nonce()
                && address::identify(self.cluster_id, raft_id, recorded, response).is_some()
        });
        if !is_duplicate {
            return Ok(());
        }
        Err(Fatal::config(format!(
            "data directory {} is a copy: {} is already running with the same disk ID at {}. To move a node, \
             stop it before copying its data",
            self.node.config.data_dir.display(),
            recorded.name,
            recorded.peer_endpoint
        )))
    }

    /// Reads this node's removal (P/N5), the leader's endpoint and the Raft timings from the responses.
    fn inspect(&mut self, responses: &Responses) {
        let own = self.node.hello_client.compatibility();
        let mut mismatched = BTreeSet::new();
        for response in responses.values() {
            let Some(identity) = &response.identity else { continue };
            if identity.cluster_id != self.cluster_id {
                continue;
            }
            if response.caller_removed_at > 0 {
                self.peers.record_removal(response.caller_removed_at);
            }
            if !response.leader_peer_endpoint.is_empty() {
                self.candidates.insert(response.leader_peer_endpoint.clone());
            }
            if !same_timings(&own, &response.compatibility.clone().unwrap_or_default()) {
                mismatched.insert(&identity.node_id);
            }
        }
        self.node.metrics.timing_mismatch(mismatched.len() as u64);
        for name in mismatched {
            self.warnings.insert(format!(
                "Raft timings differ on {name}: configure the same raft section on all nodes"
            ));
        }
    }

    /// Updates the route to a member, and returns its record with verified endpoints.
    fn follow(&mut self, raft_id: u64, recorded: &Member, responses: &Responses) -> Option<Member> {
        if raft_id == self.peers.raft_id() {
            return self.own_record(recorded);
        }
        let current = self.peers.endpoint(raft_id)?;
        let location = address::locate(self.cluster_id, raft_id, recorded, &current, responses)?;
        let Location { route, advertised } = &location;
        self.peers.set_route(raft_id, route);
        if *route != current {
            tracing::info!(
                raft_id,
                node = recorded.name,
                from = current,
                to = route,
                "member found at a new address"
            );
        }
        if location.is_verified() {
            return Some(location.advertised);
        }
        self.candidates.insert(advertised.peer_endpoint.clone());
        self.warnings.insert(format!(
            "{} has not responded at its advertised address {}; using {route} until it does",
            recorded.name, advertised.peer_endpoint
        ));
        None
    }

    fn own_record(&mut self, recorded: &Member) -> Option<Member> {
        let own = address::advertised(recorded, &self.node.hello_client.service.identity())?;
        if own != *recorded {
            self.warnings.insert(format!(
                "configured addresses ({}, {}) differ from the membership ({}, {}); waiting for the leader \
                 to update it. If this persists, check connectivity and that all members are upgraded",
                own.peer_endpoint, own.client_endpoint, recorded.peer_endpoint, recorded.client_endpoint
            ));
        }
        Some(own)
    }

    /// Commits new addresses if this node is the leader. The next round retries after a failure.
    async fn commit(&self, moved: &Members) {
        if self.membership.consensus().leadership().is_none() {
            return;
        }
        for (raft_id, member) in moved {
            if let Err(error) = self.membership.update_address(*raft_id, member).await {
                tracing::warn!(node = member.name, %error, "failed to update member address; retrying");
                return;
            }
        }
    }

    /// Waits for `interval`, or until an address is announced, the members change or the leader is lost.
    async fn wait(&mut self, members: &Members, interval: Duration) {
        let deadline = Instant::now() + interval;
        while Instant::now() < deadline {
            sleep(RETRY_INTERVAL).await;
            let announced = self.node.hints.take_announced();
            let status = self.membership.consensus().status();
            if !announced.is_empty() || status.leader.is_none() || status.membership.members != *members {
                self.candidates.extend(announced);
                return;
            }
        }
    }
}

/// The ID of a different cluster to which a majority of the listed nodes belongs. A minority of foreign disks,
/// or unlisted members, must not stop a healthy node.
fn foreign_cluster(own: &str, responses: &[(String, HelloResponse)], others: &[&str]) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (node_id, response) in responses {
        let Some(identity) = &response.identity else { continue };
        let is_listed = others.contains(&node_id.as_str()) && identity.node_id == *node_id;
        if is_listed && !identity.cluster_id.is_empty() {
            *counts.entry(&identity.cluster_id).or_default() += 1;
        }
    }
    let (cluster, count) =
        counts.into_iter().filter(|(cluster, _)| *cluster != own).max_by_key(|(_, count)| *count)?;
    (count > others.len().div_ceil(2)).then(|| cluster.to_owned())
}

#[cfg(test)]
mod tests {
    use registry_proto::internal::NodeIdentity;

    use super::*;

    fn response(name: &str, cluster: &str) -> (String, HelloResponse) {
        let identity =
            NodeIdentity { node_id: name.into(), cluster_id: cluster.into(), ..NodeIdentity::default() };
        (name.into(), HelloResponse { identity: Some(identity), ..HelloResponse::default() })
    }

    #[test]
    fn directory_is_foreign_only_if_a_majority_is_foreign() {
        let foreign = |clusters: &[&str]| {
            let others = ["b", "c"];
            let responses: Vec<_> =
                others.iter().zip(clusters).map(|(name, cluster)| response(name, cluster)).collect();
            foreign_cluster("own", &responses, &others)
        };
        assert_eq!(foreign(&["other", "other"]), Some("other".into()));
        assert_eq!(foreign(&["other"]), None);
        assert_eq!(foreign(&["other", "own"]), None);
        assert_eq!(foreign(&["other", "third"]), None);
        assert_eq!(foreign(&["other", ""]), None);
        assert_eq!(foreign(&["own", "own"]), None);
    }

    #[test]
    fn unlisted_members_do_not_make_a_directory_foreign() {
        // A node that joined lists only itself. The node it joined through was wiped and bootstrapped again.
        assert_eq!(foreign_cluster("own", &[response("a", "other")], &[]), None);
        // Nodes that were added later and now belong to another cluster.
        let responses =
            [response("b", "own"), response("c", "own"), response("d", "other"), response("e", "other")];
        assert_eq!(foreign_cluster("own", &responses, &["b", "c"]), None);
        // A different node responds at the address of a listed one.
        let (_, unlisted) = response("x", "other");
        let responses = [("b".to_owned(), unlisted.clone()), ("c".to_owned(), unlisted)];
        assert_eq!(foreign_cluster("own", &responses, &["b", "c"]), None);
    }
}
