//! Peer and admin requests.

use prost::Message;
use prost_types::Duration;
use registry_proto::{internal as pb, v1};

use super::client::registration;
use super::{Seed, request};
use crate::targets::state::CLUSTER;

fn header() -> Option<pb::PeerHeader> {
    Some(pb::PeerHeader { cluster_id: CLUSTER.into(), from_raft_id: 1, to_raft_id: 2, process_nonce: 9 })
}

fn vote() -> Option<pb::Vote> {
    Some(pb::Vote { term: 3, raft_id: 1, committed: true })
}

fn at(index: u64) -> Option<pb::LogId> {
    Some(pb::LogId { term: 3, raft_id: 1, index })
}

fn identity(raft_id: u64) -> pb::NodeIdentity {
    pb::NodeIdentity {
        cluster_id: CLUSTER.into(),
        raft_id,
        disk_id: format!("disk-{raft_id}"),
        node_id: format!("node-{raft_id}"),
        peer_endpoint: format!("10.0.1.{raft_id}:9080"),
        client_endpoint: format!("10.0.1.{raft_id}:8080"),
    }
}

/// A joint configuration.
pub(super) fn membership() -> pb::Membership {
    pb::Membership {
        configs: vec![pb::VoterSet { raft_ids: vec![1, 2, 3] }, pb::VoterSet { raft_ids: vec![1, 2, 4] }],
        members: (1..=4).map(identity).collect(),
    }
}

fn compatibility() -> Option<pb::Compatibility> {
    let ms = |ms: i32| Some(Duration { seconds: 0, nanos: ms * 1_000_000 });
    Some(pb::Compatibility {
        min_protocol: 1,
        max_protocol: 1,
        version: "0.1.0".into(),
        heartbeat_interval: ms(50),
        election_timeout_min: ms(150),
        election_timeout_max: ms(300),
        min_format: 1,
        max_format: 1,
    })
}

/// At least one request for every peer method.
pub(super) fn requests() -> Vec<Seed> {
    [raft(), forwarded(), membership_requests()].concat()
}

fn peer(name: &str, message: &impl Message) -> Seed {
    request("registry.internal.v1.PeerService", name, message)
}

fn raft() -> Vec<Seed> {
    use pb::install_snapshot_request::Part;
    use pb::log_entry::Payload;
    let entry = |index, payload| pb::LogEntry { log_id: at(index), payload };
    let entries = vec![
        entry(8, None),
        entry(9, Some(Payload::Command(vec![1, 2, 3].into()))),
        entry(10, Some(Payload::Membership(membership()))),
    ];
    let append = pb::AppendRequest {
        header: header(),
        vote: vote(),
        prev_log_id: at(7),
        entries,
        leader_commit: at(6),
    };
    let begin = pb::SnapshotBegin {
        vote: vote(),
        last_log_id: at(9),
        membership: Some(membership()),
        membership_log_id: at(5),
        format: 1,
        size_bytes: 4,
        digest: vec![7; 32].into(),
    };
    let install = |part| pb::InstallSnapshotRequest { header: header(), part: Some(part) };
    let chunk = pb::SnapshotChunk { offset: 0, data: vec![1; 4].into(), crc32c: 5 };
    let (header, vote, last_log_id) = (header(), vote(), at(9));
    vec![
        peer("Append", &append),
        peer("Append.heartbeat", &pb::AppendRequest { entries: vec![], ..append.clone() }),
        peer(
            "Vote",
            &pb::VoteRequest {
                header: header.clone(),
                vote,
                last_log_id,
                leadership_transfer: true,
                crashed_leader: None,
            },
        ),
        peer(
            "PreVote",
            &pb::PreVoteRequest { header: header.clone(), vote, last_log_id, crashed_leader: vote },
        ),
        peer("TimeoutNow", &pb::TimeoutNowRequest { header, vote, last_log_id }),
        peer("InstallSnapshot", &install(Part::Begin(begin))),
        peer("InstallSnapshot.chunk", &install(Part::Chunk(chunk))),
    ]
}

fn forwarded() -> Vec<Seed> {
    let write = |method: pb::WriteMethod, request: Vec<u8>| pb::ForwardedWrite {
        sequence: 1,
        method: method.into(),
        request: request.into(),
        timeout: Some(Duration { seconds: 1, nanos: 0 }),
    };
    let drain = v1::DrainRequest { lease_id: 70, ..Default::default() };
    let writes = vec![
        write(pb::WriteMethod::Register, registration("web", "10.0.0.1").encode_to_vec()),
        write(pb::WriteMethod::Drain, drain.encode_to_vec()),
    ];
    let heartbeat = v1::HeartbeatRequest { lease_id: 70, ..Default::default() };
    let renewals = pb::ForwardRenewalsRequest {
        header: header(),
        lease_ids: vec![70, 71],
        heartbeats: vec![heartbeat.encode_to_vec().into()],
        waited_ms: vec![1, 2, 3],
        sequence: 4,
        vote: None,
    };
    let services = vec![pb::WatchedService { namespace: "default".into(), service_name: "web".into() }];
    vec![
        peer("ForwardWrites", &pb::ForwardWritesRequest { header: header(), writes }),
        peer("ForwardRenewals", &renewals),
        peer("AwaitWatches", &pb::AwaitWatchesRequest { header: header(), revision: 5, services }),
        peer("ReadIndex", &pb::ReadIndexRequest { header: header(), vote: None }),
        peer("ClusterView", &pb::ClusterViewRequest { header: header() }),
        peer("Probe", &pb::ProbeRequest { header: header() }),
        peer("Goodbye", &pb::GoodbyeRequest { header: header(), leaving_now: true }),
    ]
}

fn membership_requests() -> Vec<Seed> {
    let (cluster_id, disk_id) = (CLUSTER.to_owned(), "disk-4".to_owned());
    let hello =
        pb::HelloRequest { header: header(), identity: Some(identity(1)), compatibility: compatibility() };
    let prepare = pb::PrepareRequest {
        header: header(),
        cluster_id: cluster_id.clone(),
        nodes_digest: vec![7; 32].into(),
        raft_id: 2,
        disk_id: disk_id.clone(),
    };
    let join = pb::JoinRequest {
        header: header(),
        identity: Some(identity(4)),
        compatibility: compatibility(),
        state: pb::NodeState::Pristine.into(),
    };
    let adopt = pb::AdoptRequest {
        header: header(),
        cluster_id: cluster_id.clone(),
        raft_id: 4,
        disk_id: disk_id.clone(),
    };
    vec![
        peer("Hello", &hello),
        peer("Prepare", &prepare),
        peer("Join", &join),
        peer("Adopt", &adopt),
        peer("Renew", &pb::RenewRequest { header: header(), cluster_id, raft_id: 4, disk_id }),
    ]
}

fn admin(name: &str, message: &impl Message) -> Seed {
    request("registry.internal.v1.AdminService", name, message)
}

/// One request for every admin method.
pub(super) fn admin_requests() -> Vec<Seed> {
    let owner = pb::MembershipOwner::Operator.into();
    let members = vec![pb::InitialMember { node_id: "node-1".into(), peer_endpoint: "10.0.1.1:9080".into() }];
    let admit = pb::AdmitMemberRequest {
        peer_endpoint: "10.0.1.4:9080".into(),
        node_id: "node-4".into(),
        expected_membership: at(5),
        owner,
    };
    let promote = pb::PromoteMemberRequest {
        raft_ids: vec![4],
        expected_membership: at(5),
        max_lag_entries: 10,
        replaced_raft_ids: vec![3],
        owner,
    };
    let remove = pb::RemoveMemberRequest { raft_ids: vec![3], expected_membership: at(5), owner };
    let transfer = pb::TransferLeadershipRequest {
        raft_id: 2,
        timeout: Some(Duration { seconds: 5, nanos: 0 }),
        expected_membership: at(5),
    };
    let update = pb::UpdateSettingsRequest { expected_version: 2, settings: Some(settings()) };
    vec![
        admin("Initialize", &pb::InitializeRequest { cluster_id: CLUSTER.into(), members }),
        admin("AdmitMember", &admit),
        admin("PromoteMember", &promote),
        admin("RemoveMember", &remove),
        admin("TransferLeadership", &transfer),
        admin("Status", &pb::StatusRequest { state_hash: true }),
        admin("TriggerSnapshot", &pb::TriggerSnapshotRequest {}),
        admin("FinalizeUpgrade", &pb::FinalizeUpgradeRequest {}),
        admin("GetSettings", &pb::GetSettingsRequest {}),
        admin("UpdateSettings", &update),
    ]
}

fn settings() -> pb::ClusterSettings {
    let seconds = |seconds| Some(Duration { seconds, nanos: 0 });
    pb::ClusterSettings {
        version: 0,
        default_ttl: seconds(15),
        guard: Some(pb::GuardSettings { enabled: true, min_leases: 5, percent: 50, hold: seconds(300) }),
        dead_member_after: seconds(60),
        promote_after: seconds(10),
        admission_timeout: seconds(600),
        history: Some(pb::HistorySettings { max_events: 65_536, max_bytes: 64 << 20 }),
        quotas: Some(pb::QuotaSettings {
            instances: 1_000_000,
            services: 100_000,
            instances_per_service: 100_000,
            overrides: 100_000,
            user_data_bytes: 512 << 20,
        }),
        membership_owner: pb::MembershipOwner::Autopilot.into(),
        voters_target: 3,
    }
}
