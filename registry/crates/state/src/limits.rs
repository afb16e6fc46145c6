//! The fixed limits of the API and the state. The comments in `proto/registry/v1` document them for clients.
//! Configurable limits are in [`ClusterSettings`](crate::ClusterSettings).

use std::ops::RangeInclusive;

/// Default namespace.
pub const DEFAULT_NAMESPACE: &str = "default";

/// Longest name (namespace, service, zone, port), in bytes.
pub const NAME_BYTES_MAX: usize = 253;
/// Longest instance ID, in bytes: fits `[HOST]:PORT` of the longest host.
pub const INSTANCE_ID_BYTES_MAX: usize = 260;
/// Longest host, in bytes: the longest DNS name.
pub const HOST_BYTES_MAX: usize = 253;
/// Highest port.
pub const PORT_MAX: u32 = 65_535;
/// Highest weight.
pub const WEIGHT_MAX: u32 = 65_535;
/// Default weight.
pub const WEIGHT_DEFAULT: u32 = 100;
/// Maximum number of metadata pairs of an instance.
pub const METADATA_PAIRS_MAX: usize = 64;
/// Longest metadata key, in bytes.
pub const METADATA_KEY_BYTES_MAX: usize = 128;
/// Total size of an instance's metadata keys and values, in bytes.
pub const METADATA_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of tags of an instance.
pub const TAGS_MAX: usize = 64;
/// Longest tag at feature level 1, in bytes.
pub const TAG_BYTES_MAX: usize = 128;
/// Total size of an instance's tags, in bytes. From feature level 2, a single tag may use all of it.
pub const TAGS_TOTAL_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of additional ports of an instance.
pub const PORTS_MAX: usize = 32;

/// Shortest TTL of an expiring lease, in milliseconds.
pub const TTL_MS_MIN: u64 = 1_000;
/// Longest TTL of an expiring lease, in milliseconds. A TTL of 0 means permanent (P/L5).
pub const TTL_MS_MAX: u64 = 3_600_000;
/// Maximum number of instances of a lease (P/L5), so that its expiry fits in one bounded log entry.
pub const LEASE_INSTANCES_MAX: u32 = 1_024;
/// Maximum number of leases in one Heartbeat stream request.
pub const KEEP_ALIVE_LEASES_MAX: usize = 4_096;
/// Maximum number of registrations in a batch.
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

/// Longest client name in a request ID, in bytes.
pub const CLIENT_BYTES_MAX: usize = 64;
/// Number of writes per client that may be in flight, and whose results are stored (P/R3).
pub const REQUEST_WINDOW: u64 = 16;
/// Maximum number of clients without instances whose deduplication records are kept (P/R3).
pub const IDLE_CLIENTS_MAX: usize = 65_536;

/// Longest comment of an override, in bytes.
pub const COMMENT_BYTES_MAX: usize = 256;
/// Longest actor of an override, in bytes.
pub const ACTOR_BYTES_MAX: usize = 128;
/// Shortest TTL of an override, in milliseconds.
pub const OVERRIDE_TTL_MS_MIN: u64 = 1_000;
/// Longest TTL of an override, in milliseconds: 90 days.
pub const OVERRIDE_TTL_MS_MAX: u64 = 90 * 24 * 3_600_000;
/// Longest Drain timeout, in milliseconds.
pub const DRAIN_TIMEOUT_MS_MAX: u64 = 300_000;
/// Default Drain timeout, in milliseconds.
pub const DRAIN_TIMEOUT_MS_DEFAULT: u64 = 10_000;

/// Maximum number of leases in one Expire, Protect or Unprotect (P/L4).
pub const LEASES_PER_ENTRY_MAX: usize = 256;
/// Maximum number of instances that one Expire, Protect or Unprotect changes (P/L4). Bounds the duration of
/// one `apply` and the size of one revision. The first lease is always processed in full.
pub const INSTANCES_PER_ENTRY_MAX: usize = 1_024;
/// Maximum number of overrides or services in one TickOverrides, EndOverrides or GuardTick. The leader splits
/// longer lists.
pub const TICKS_PER_ENTRY_MAX: usize = 1_024;

/// Longest node name or disk ID, in bytes.
pub const MEMBER_NAME_BYTES_MAX: usize = 253;
/// Longest HOST:PORT of a member, in bytes.
pub const ENDPOINT_BYTES_MAX: usize = 260;
/// Maximum number of members, including those being admitted or replaced: enough for seven voters, their
/// replacements and learners.
pub const MEMBERS_MAX: usize = 64;
/// Number of removed members whose disk IDs are kept. Removed *Raft* IDs need no storage: an ID below
/// `next_raft_id` that no member has was removed.
pub const TOMBSTONES_MAX: usize = 1_024;
/// Highest `next_raft_id` at bootstrap, so that the counter can never overflow.
pub const FIRST_RAFT_ID_MAX: u64 = 1 << 32;
/// Length of a cluster ID: a UUID in text form.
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

/// Maximum number of conditions of each kind in an instance filter: zones, tags, metadata pairs and rules.
pub const FILTER_TERMS_MAX: usize = 16;
/// Maximum number of states in an instance filter.
pub const FILTER_STATES_MAX: usize = 4;
/// Maximum number of instance IDs in an instance filter.
pub const FILTER_INSTANCE_IDS_MAX: usize = 1_024;
/// Maximum number of values in a metadata rule.
pub const FILTER_VALUES_MAX: usize = 16;
/// Largest page of Discover.
pub const DISCOVER_PAGE_MAX: u32 = 10_000;
/// Size of the instances, in bytes, after which a Discover without a limit starts a new page.
pub const DISCOVER_PAGE_BYTES: usize = 3 * 1024 * 1024;
/// Largest page of ListServices and ListInstanceOverrides.
pub const LIST_PAGE_MAX: u32 = 1_000;
/// Default page size of ListServices and ListInstanceOverrides.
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
/// Default time between bookmarks, in milliseconds.
pub const BOOKMARK_INTERVAL_MS_DEFAULT: u64 = 10_000;

/// Maximum number of violations in one rejection, so that error details stay below 1 KiB.
pub const VIOLATIONS_MAX: usize = 16;

/// Largest snapshot item, in bytes: an event with two instances that use every limit of feature level 4.
pub const SNAPSHOT_ITEM_BYTES_MAX: usize = 192 * 1024;
/// Largest snapshot record, in bytes, unless it consists of a single larger item.
pub const SNAPSHOT_RECORD_BYTES: usize = 64 * 1024;

const _: () = assert!(LEASE_INSTANCES_MAX as usize <= INSTANCES_PER_ENTRY_MAX);
const _: () = assert!(TAGS_MAX * TAG_BYTES_MAX <= TAGS_TOTAL_BYTES_MAX);
const _: () = assert!(BATCH_MAX <= LEASE_INSTANCES_MAX as usize);
const _: () = assert!(HOST_BYTES_MAX + "[]:65535".len() <= INSTANCE_ID_BYTES_MAX + 1);
