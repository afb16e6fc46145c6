//! Starts Raft from existing data, by bootstrapping a cluster, or by joining one (P/N1, P/N3, P/N4).

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

use super::bootstrap::{self, Outcome};
use super::install_counter::InstallCounter;
use super::join::Joiner;
use super::removal::removal_message;
use super::{Node, on};
use crate::api::grpc::peer::identity::compatibility;
use crate::cluster::identity::MemberId;
use crate::cluster::membership::{AdmissionClient, Membership};
use crate::cluster::state::Cause;
use crate::process::exit::Fatal;
use crate::raft::peers::Peers;
use crate::raft::{
    self, Built, Consensus, InitializeError, LogDisk, Member, RaftDependencies, RaftIdentity, RaftOptions,
    StartError, Timings,
};
use crate::service::backend::{Backend, BackendParts};

/// Raft with its log and state recovered, and the channels that it uses.
type Recovered = (Built, Peers);

/// The outcome of startup.
pub(super) enum Startup {
    /// Raft is running.
    Member(Box<Backend>),
    /// The node is quarantined.
    Quarantined,
    /// The data directory must be reset.
    Reset,
}

impl Node {
    /// Recovers, obtains a member ID if necessary, and starts Raft.
    pub(super) async fn start(&self, joiner: &Joiner, disk: LogDisk) -> Result<Startup, Fatal> {
        let identity = self.node_state.identity();
        let has_data = disk
            .has_data(&self.config.data_dir, &identity.disk_id)
            .map_err(|error| Fatal::io(format!("cannot list {}: {error}", self.config.data_dir.display())))?;
        let Some(member) = identity.member else {
            if has_data {
                let dir = self.config.data_dir.display();
                let reason = format!("{dir} contains a log but no identity: identity.json was lost");
                self.node_state.lifecycle().quarantine(Cause::DiskLost, reason);
                return Ok(Startup::Quarantined);
            }
            return self.bootstrap_or_join(joiner, None, disk).await;
        };
        if let Some(index) = identity.removed_at {
            self.node_state.lifecycle().quarantine(Cause::Removed, removal_message(member.raft_id, index));
            return Ok(Startup::Quarantined);
        }
        if !identity.joined && !has_data {
            return self.bootstrap_or_join(joiner, None, disk).await;
        }
        let Some(recovered) = self.build(&member, identity.joined, disk.clone()).await? else {
            return Ok(Startup::Quarantined);
        };
        if recovered.0.consensus().is_initialized() {
            self.node_state.identity_store().join()?;
            return self.run(recovered, &member).await.map(|backend| Startup::Member(Box::new(backend)));
        }
        // Bootstrap or admission was interrupted before any vote or append was acknowledged.
        self.bootstrap_or_join(joiner, Some(recovered), disk).await
    }

    /// Waits for a member ID and starts Raft. The bootstrap node also initializes it.
    async fn bootstrap_or_join(
        &self,
        joiner: &Joiner,
        recovered: Option<Recovered>,
        disk: LogDisk,
    ) -> Result<Startup, Fatal> {
        let (config, node_state) = (&self.config, &self.node_state);
        node_state.lifecycle().set_started_empty();
        let outcome = bootstrap::run(
            config,
            &self.environment,
            node_state,
            &self.hello_client,
            joiner,
            &self.bootstrap_request,
        )
        .await?;
        if matches!(outcome, Outcome::Quarantined | Outcome::Reset) {
            if let Some((built, _)) = recovered {
                built.consensus().shutdown().await;
            }
            return Ok(if outcome == Outcome::Reset { Startup::Reset } else { Startup::Quarantined });
        }
        let Some(member) = node_state.member() else {
            return Err(Fatal::bug("Raft is starting without a member ID"));
        };
        self.environment.crash.pass("called");
        let recovered = match recovered {
            Some(recovered) => recovered,
            None => match self.build(&member, false, disk).await? {
                Some(recovered) => recovered,
                None => return Ok(Startup::Quarantined),
            },
        };
        self.environment.crash.pass("raft-built");
        let backend = self.run(recovered, &member).await?;
        if let Outcome::Initialize(voters) = outcome {
            self.initialize(&backend.consensus, voters).await?;
        }
        Ok(Startup::Member(Box::new(backend)))
    }

    async fn initialize(&self, consensus: &Consensus, voters: BTreeMap<u64, Member>) -> Result<(), Fatal> {
        let owned = consensus.clone();
        match on(&self.spawners.raft, async move { owned.initialize(voters).await }).await? {
            // NotEmpty: a vote arrived first, so bootstrap completed before a crash.
            Ok(()) | Err(InitializeError::NotEmpty) => {
                self.environment.crash.pass("initialized");
                Ok(self.node_state.identity_store().join()?)
            }
            Err(error @ InitializeError::BadMembers(_)) => Err(Fatal::bug(error)),
            // The Raft status reports the cause.
            Err(InitializeError::Stopped) => Ok(()),
        }
    }

    /// Recovers log and state; `None` if they put the node into quarantine.
    async fn build(
        &self,
        member: &MemberId,
        joined: bool,
        disk: LogDisk,
    ) -> Result<Option<Recovered>, Fatal> {
        let options = self.raft_options(member, joined);
        let peers = Peers::new(
            self.environment.dial.clone(),
            member.cluster_id.clone(),
            member.raft_id,
            self.node_state.process_nonce(),
            self.hints.clone(),
        )
        .on(self.spawners.raft.clone());
        let installs = Arc::new(InstallCounter::new(self.metrics.clone(), self.environment.crash.clone()));
        let surroundings = RaftDependencies {
            peers: peers.clone(),
            observers: vec![
                Arc::new(self.hub.clone()),
                Arc::new(self.leases.clone()),
                Arc::new(self.checks.clone()),
                installs.clone(),
            ],
            metrics: self.metrics.clone(),
            random: self.environment.random.clone(),
            disk,
            crash: self.environment.crash.clone(),
        };
        // The log records the member ID, which is fixed from here on.
        self.node_state.lifecycle().set_log_opened();
        let started = Instant::now();
        let built = on(&self.spawners.raft, raft::build(options, surroundings)).await?;
        let (cause, reason) = match built {
            Ok(built) => {
                installs.start_counting();
                tracing::info!(took = ?started.elapsed(), "recovered log and state");
                return Ok(Some((built, peers)));
            }
            Err(StartError::DiskLost(reason)) => (Cause::DiskLost, reason),
            Err(StartError::Corrupt(reason) | StartError::Unsupported(reason)) => (Cause::Broken, reason),
            Err(error @ StartError::Config(_)) => return Err(Fatal::config(error)),
            Err(error @ StartError::Io { .. }) => return Err(Fatal::io(error)),
        };
        self.node_state.lifecycle().quarantine(cause, reason);
        Ok(None)
    }

    fn raft_options(&self, member: &MemberId, joined: bool) -> RaftOptions {
        let config = &self.config;
        let identity = RaftIdentity {
            cluster_id: member.cluster_id.clone(),
            raft_id: member.raft_id,
            disk_id: self.node_state.identity().disk_id,
        };
        RaftOptions {
            timings: Timings {
                heartbeat_interval: config.raft.heartbeat_interval,
                election_timeout_min: config.raft.election_timeout_min,
                election_timeout_max: config.raft.election_timeout_max,
            },
            joined,
            segment_bytes: config.log.segment_bytes,
            reserve_bytes: config.log.reserve_bytes,
            log_cache_bytes: config.log.cache_bytes,
            snapshot_min_bytes: config.snapshot.min_bytes,
            snapshot_max_age: config.snapshot.max_age,
            keep_log_entries: config.raft.max_in_snapshot_log_to_keep,
            ..RaftOptions::new(config.data_dir.clone(), identity)
        }
    }

    /// Builds the membership controller, which is active while this node leads.
    fn membership_controller(&self, backend: &Backend) -> Membership {
        let identity = self.hello_client.service.clone();
        let client = AdmissionClient::new(backend.peers.clone(), identity, compatibility(&self.config.raft));
        let (health, environment) = (backend.member_health.clone(), &self.environment);
        Membership::new(backend.consensus.clone(), health, client, environment, self.metrics.clone())
    }

    /// Starts Raft and the components that depend on it.
    async fn run(&self, (built, peers): Recovered, member: &MemberId) -> Result<Backend, Fatal> {
        let consensus = on(&self.spawners.raft, built.run()).await?;
        let parts = BackendParts {
            node_id: self.config.node.node_id.clone(),
            environment: self.environment.clone(),
            consensus: consensus.clone(),
            peers,
            hub: self.hub.clone(),
            leases: self.leases.clone(),
            admission: self.admission.clone(),
            metrics: self.metrics.clone(),
        };
        let backend = super::assemble::backend_with_checks(parts, Some(self.checks.clone()));
        // Raft starts once per process; a second attempt would change nothing.
        let _ = self.backend.set(backend.clone());
        self.renewals.set(backend.renewals.clone());
        let _ = self.membership.0.set(self.membership_controller(&backend));
        self.service.open(backend.clone());
        // Must come last: this admits Raft RPCs and client requests.
        self.node_state.lifecycle().set_running(consensus);
        tracing::info!(cluster_id = member.cluster_id, raft_id = member.raft_id, "Raft started");
        Ok(backend)
    }
}
