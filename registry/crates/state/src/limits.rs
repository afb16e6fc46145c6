//! Every bound of the API and of the state, with its unit in the name or type. The comments of
//! `proto/registry/v1` state them for clients; the bounds that an operator can change are in
//! [`ClusterSettings`](crate::ClusterSettings).

use std::ops::RangeInclusive;

/// Namespace of requests that give none.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Longest name (namespace, service, zone, port), in bytes.
pub const NAME_BYTES_MAX: usize = 253;
/// Longest instance id, in bytes: `[HOST]:PORT` of the longest host fits.
pub const INSTANCE_ID_BYTES_MAX: usize = 260;
/// Longest host, in bytes: the longest DNS name.
pub const HOST_BYTES_MAX: usize = 253;
/// Highest port.
pub const PORT_MAX: u32 = 65_535;
/// Highest weight.
pub const WEIGHT_MAX: u32 = 65_535;
/// Weight of registrations that give none.
pub const WEIGHT_DEFAULT: u32 = 100;
/// Most metadata pairs of an instance.
pub const METADATA_PAIRS_MAX: usize = 64;
/// Longest metadata key, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 128;
/// All metadata keys and values of an instance together, in bytes.
pub const METADATA_BYTES_MAX: usize = 8 * 1024;
/// Most tags of an instance.
pub const TAGS_MAX: usize = 64;
/// Longest tag at feature level 1, in bytes.
pub const TAG_BYTES_MAX: usize = 128;
/// Total size of an instance's tags, in bytes. From feature level 2, a single tag may use all of it.
pub const TAGS_TOTAL_BYTES_MAX: usize = 8 * 1024;
/// Most further ports of an instance.
pub const PORTS_MAX: usize = 32;

/// Shortest time to live of a lease that ends, in milliseconds.
pub const TTL_MS_MIN: u64 = 1_000;
/// Longest time to live of a lease that ends, in milliseconds. 0 means permanent (P/L5).
pub const TTL_MS_MAX: u64 = 3_600_000;
/// Most instances of one lease (P/L5), so that one expiry is one bounded entry.
pub const LEASE_INSTANCES_MAX: u32 = 1_024;
/// Most leases named in one Heartbeat stream request.
pub const KEEP_ALIVE_LEASES_MAX: usize = 4_096;
/// Most registrations in one batch.
pub const BATCH_MAX: usize = 1_024;

/// Maximum number of checks of an instance.
pub const CHECKS_MAX: usize = 16;
/// Total size of an instance's encoded check definitions, in bytes.
pub const CHECKS_TOTAL_BYTES_MAX: usize = 8 * 1024;
/// Longest check ID or name, in bytes: fits `service:ID:N`.
pub const CHECK_ID_BYTES_MAX: usize = AGENT_SERVICE_ID_BYTES_MAX + 64;
/// Maximum number of headers of an HTTP check.
pub const CHECK_HEADERS_MAX: usize = 32;
/// Highest success or failure threshold.
pub const CHECK_THRESHOLD_MAX: u32 = 100;
/// Time between probes.
pub const CHECK_INTERVAL_MS: RangeInclusive<u64> = 1_000..=24 * 3_600_000;
/// Default time between probes.
pub const CHECK_INTERVAL_MS_DEFAULT: u64 = 10_000;
/// Time limit of a probe.
pub const CHECK_TIMEOUT_MS: RangeInclusive<u64> = 1..=300_000;
/// Default time limit of a probe, unless its interval is shorter.
pub const CHECK_TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// TTL of a check.
pub const CHECK_TTL_MS: RangeInclusive<u64> = 1..=90 * 24 * 3_600_000;
/// Time in critical after which an instance is removed.
pub const CHECK_REMOVE_AFTER_MS: RangeInclusive<u64> = 1_000..=90 * 24 * 3_600_000;
/// Maximum number of updates in one UpdateChecks.
pub const CHECK_UPDATES_MAX: usize = 256;
/// Longest reason for a check's status or for maintenance, in bytes.
pub const REASON_BYTES_MAX: usize = 256;

/// Longest agent name, in bytes: fits an IP address.
pub const AGENT_BYTES_MAX: usize = 64;
/// Longest Consul service ID, in bytes.
pub const AGENT_SERVICE_ID_BYTES_MAX: usize = 512;
/// Total metadata of a Consul registration, in bytes. Consul allows 512 bytes per value.
pub const AGENT_METADATA_BYTES_MAX: usize = METADATA_PAIRS_MAX * (METADATA_KEY_BYTES_MAX + 512);
/// Maximum number of tagged addresses of an instance.
pub const TAGGED_ADDRESSES_MAX: usize = 16;
/// Longest tagged address, in bytes.
pub const TAGGED_ADDRESS_BYTES_MAX: usize = 512;

/// Longest client name of a request id, in bytes.
pub const CLIENT_BYTES_MAX: usize = 64;
/// Writes of one client that may be open at once and are remembered (P/R3).
pub const REQUEST_WINDOW: u64 = 16;
/// Clients without instances that are remembered (P/R3).
pub const IDLE_CLIENTS_MAX: usize = 65_536;

/// Longest comment of an override, in bytes.
pub const COMMENT_BYTES_MAX: usize = 256;
/// Longest actor of an override, in bytes.
pub const ACTOR_BYTES_MAX: usize = 128;
/// Shortest time to live of an override, in milliseconds.
pub const OVERRIDE_TTL_MS_MIN: u64 = 1_000;
/// Longest time to live of an override, in milliseconds: 90 days.
pub const OVERRIDE_TTL_MS_MAX: u64 = 90 * 24 * 3_600_000;
/// Longest wait of Drain, in milliseconds.
pub const DRAIN_TIMEOUT_MS_MAX: u64 = 300_000;
/// Wait of Drain if none is given, in milliseconds.
pub const DRAIN_TIMEOUT_MS_DEFAULT: u64 = 10_000;

/// Most leases in one Expire, Protect or Unprotect (P/L4).
pub const LEASES_PER_ENTRY_MAX: usize = 256;
/// Most instances that one Expire, Protect or Unprotect changes (P/L4): bounds the time of one `apply`
/// and the size of one revision. The first lease is always taken whole.
pub const INSTANCES_PER_ENTRY_MAX: usize = 1_024;
/// Most overrides or services in one TickOverrides, EndOverrides or GuardTick; the leader sends several.
pub const TICKS_PER_ENTRY_MAX: usize = 1_024;

/// Longest node name and disk id, in bytes.
pub const MEMBER_NAME_BYTES_MAX: usize = 253;
/// Longest HOST:PORT of a member, in bytes.
pub const ENDPOINT_BYTES_MAX: usize = 260;
/// Most members, those being admitted or replaced included: seven voters, their successors, learners.
pub const MEMBERS_MAX: usize = 64;
/// Removed members whose disk ids are remembered. Removed *ids* need no memory: an id below the next one
/// that no member has was removed.
pub const TOMBSTONES_MAX: usize = 1_024;
/// Highest `next_raft_id` at founding: leaves room to go on counting for ever.
pub const FIRST_RAFT_ID_MAX: u64 = 1 << 32;
/// Length of a cluster id: a UUID in text.
pub const CLUSTER_ID_BYTES: usize = 36;

/// Maximum number of policies, of static tokens, and of namespace quotas.
pub const ACCESS_ENTRIES_MAX: usize = 4_096;
/// Maximum number of subjects, and of rules, in a policy.
pub const POLICY_ENTRIES_MAX: usize = 64;
/// Longest policy name, in bytes: fits `k8s/NAMESPACE/NAME`.
pub const POLICY_NAME_BYTES_MAX: usize = 512;
/// Longest subject, in bytes: the limit of a SPIFFE ID.
pub const SUBJECT_BYTES_MAX: usize = 2_048;
/// Largest encoded policy, in bytes: fits in a snapshot record.
pub const POLICY_BYTES_MAX: usize = 32 * 1024;
/// Total size of all encoded policies, in bytes: fits in one response.
pub const POLICIES_TOTAL_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Conditions of one kind in an instance filter: zones, tags, metadata pairs, rules.
pub const FILTER_TERMS_MAX: usize = 16;
/// States in an instance filter.
pub const FILTER_STATES_MAX: usize = 4;
/// Instance ids in an instance filter.
pub const FILTER_INSTANCE_IDS_MAX: usize = 1_024;
/// Values of one metadata rule.
pub const FILTER_VALUES_MAX: usize = 16;
/// Largest page of Discover.
pub const DISCOVER_PAGE_MAX: u32 = 10_000;
/// Bytes of instances after which an unlimited Discover begins a new page.
pub const DISCOVER_PAGE_BYTES: usize = 3 * 1024 * 1024;
/// Largest page of ListServices and ListInstanceOverrides.
pub const LIST_PAGE_MAX: u32 = 1_000;
/// Page of ListServices and ListInstanceOverrides if none is asked for.
pub const LIST_PAGE_DEFAULT: u32 = 100;
/// Longest page token, in bytes.
pub const PAGE_TOKEN_BYTES_MAX: usize = 1_024;
/// Smallest `max_staleness`, in milliseconds.
pub const MAX_STALENESS_MS_MIN: u64 = 1;
/// Largest `max_staleness`, in milliseconds.
pub const MAX_STALENESS_MS_MAX: u64 = 24 * 3_600_000;
/// Shortest time between bookmarks, in milliseconds.
pub const BOOKMARK_INTERVAL_MS_MIN: u64 = 1_000;
/// Longest time between bookmarks, in milliseconds.
pub const BOOKMARK_INTERVAL_MS_MAX: u64 = 300_000;
/// Time between bookmarks if none is asked for, in milliseconds.
pub const BOOKMARK_INTERVAL_MS_DEFAULT: u64 = 10_000;

/// Most violations named in one rejection: error details stay below 1 KiB.
pub const VIOLATIONS_MAX: usize = 16;

/// Largest snapshot item, in bytes: an event with two instances that use every limit of feature level 4.
pub const SNAPSHOT_ITEM_BYTES_MAX: usize = 192 * 1024;
/// Largest snapshot record, in bytes, unless it consists of a single larger item.
pub const SNAPSHOT_RECORD_BYTES: usize = 64 * 1024;

const _: () = assert!(LEASE_INSTANCES_MAX as usize <= INSTANCES_PER_ENTRY_MAX);
const _: () = assert!(TAGS_MAX * TAG_BYTES_MAX <= TAGS_TOTAL_BYTES_MAX);
const _: () = assert!(BATCH_MAX <= LEASE_INSTANCES_MAX as usize);
const _: () = assert!(HOST_BYTES_MAX + "[]:65535".len() <= INSTANCE_ID_BYTES_MAX + 1);
