//! Names and help texts of the metrics in the parent module.

use prometheus_client::registry::Unit;

use super::Families;

impl Families {
    pub(super) fn register(&mut self) {
        self.register_events();
        self.register_node_state();
        self.adapters.register(&mut self.registry);
        self.checks.register(&mut self.registry);
        self.members.register(&mut self.registry);
        self.membership.register(&mut self.registry);
        self.security.register(&mut self.registry);
        self.view.register(&mut self.registry);
    }

    fn register_events(&mut self) {
        let registry = &mut self.registry;
        registry.register(
            "calls",
            "Completed client requests, by method and gRPC status code",
            self.calls.clone(),
        );
        let help = "Client request latency, or the lifetime of a stream";
        registry.register_with_unit("call_duration", help, Unit::Seconds, self.call_seconds.clone());
        registry.register("raft_elections", "Elections started by this node", self.elections.clone());
        let help = "Elections won by this node through fast failover";
        registry.register("raft_fast_failovers", help, self.fast_failovers.clone());
        let help = "Election timeouts that elapsed without contact from the leader";
        registry.register("raft_heartbeat_timeouts", help, self.heartbeat_timeouts.clone());
        let help = "Write-ahead log fsync latency";
        registry.register_with_unit("log_fsync_duration", help, Unit::Seconds, self.fsync_seconds.clone());
        let help = "Time from proposing an entry to applying it, on the leader";
        let histogram = self.replication_seconds.clone();
        registry.register_with_unit("raft_replication_duration", help, Unit::Seconds, histogram);
        let help = "Snapshots received from the leader and installed";
        registry.register("snapshots_installed", help, self.snapshots_installed.clone());
        registry.register("leases_expired", "Leases expired by this leader", self.expired_leases.clone());
        let help = "Instances expired by this leader";
        registry.register("instances_expired", help, self.expired_instances.clone());
        let help = "Time from the deadline of a lease to its expiry";
        let histogram = self.expiry_lateness_seconds.clone();
        registry.register_with_unit("lease_expiry_lateness", help, Unit::Seconds, histogram);
        registry.register(
            "lease_renewals",
            "Lease renewals received from clients, by result (renewed, ended, failed)",
            self.renewals.clone(),
        );
        let help = "Scheduling delay of the most recent lease timer tick";
        let gauge = self.lease_tick_lateness_seconds.clone();
        registry.register_with_unit("lease_tick_lateness", help, Unit::Seconds, gauge);
        let help = "Maximum scheduling delay of the lease timer in the last 30 to 60 seconds";
        let gauge = self.lease_tick_lateness_max_seconds.clone();
        registry.register_with_unit("lease_tick_lateness_max", help, Unit::Seconds, gauge);
        registry.register(
            "forwarded",
            "Requests forwarded to the leader, by kind and outcome",
            self.forwarded.clone(),
        );
        let help = "Time from this node learning of a commit to sending its event to a watch";
        registry.register_with_unit("watch_lag", help, Unit::Seconds, self.watch_lag_seconds.clone());
        let help = "Revisions queued for watches, counted once per watched scope and not per watch";
        registry.register("watch_publications", help, self.watch_publications.clone());
        registry.register("watches_ended", "Closed watches, by reason", self.watch_ends.clone());
        registry.register(
            "drains",
            "Drain requests, by outcome (complete, pending, silent)",
            self.drains.clone(),
        );
        let help = "Time a drain waited for its change to be sent to all watches";
        registry.register_with_unit("drain_wait", help, Unit::Seconds, self.drain_wait_seconds.clone());
        registry.register("calls_shed", "Requests rejected by load shedding, by class", self.shed.clone());
        let help = "Mass-expiry guard events: services armed, held or ended; leases protected or recovered";
        registry.register("guard_events", help, self.guard_events.clone());
        let help = "Overrides expired by this leader";
        registry.register("overrides_ended", help, self.overrides_ended.clone());
    }

    fn register_node_state(&mut self) {
        let registry = &mut self.registry;
        let help = "Peers whose Raft timings differ from those of this node";
        registry.register("raft_timing_mismatch", help, self.timing_mismatch.clone());
        let help = "Peers with a different state hash at the same log index; nonzero indicates a bug";
        registry.register("state_divergence", help, self.state_divergence.clone());
        let help = "Connections refused by a connection limit, by reason (total, per_address, handshakes)";
        registry.register("connections_refused", help, self.connections_refused.clone());
        registry.register("feature_level", "Feature level of the cluster", self.feature_level.clone());
        let help = "Highest feature level that this node supports";
        registry.register("supported_feature_level", help, self.supported_feature_level.clone());
        let help = "1 on a leader that is in contact with a majority of voters, and 0 on all other nodes";
        registry.register("quorum", help, self.quorum.clone());
        let help = "Memory counted against the memory limit";
        registry.register_with_unit("memory_used", help, Unit::Bytes, self.memory_used.clone());
        let help = "Configured or detected memory limit, or 0 if there is none";
        registry.register_with_unit("memory_limit", help, Unit::Bytes, self.memory_limit.clone());
    }
}
