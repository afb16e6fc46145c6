//! Error messages: the cause, followed by the remedy.

use std::fmt;

use super::Error;

/// Follows the instance name in the INSTANCE_NOT_FOUND message of every release.
pub(super) const NOT_REGISTERED: &str = " is not registered";

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidField(fields) => {
                f.write_str("invalid request: ")?;
                for (index, field) in fields.iter().enumerate() {
                    let separator = if index == 0 { "" } else { "; " };
                    write!(f, "{separator}{} {}", field.path, field.problem)?;
                }
                Ok(())
            }
            Self::RequestIdReused => f.write_str(
                "request_id was already used for a different request: use a new serial for each write",
            ),
            Self::RequestSuperseded { lowest } => write!(
                f,
                "serial is below {lowest}, the oldest retained for this client: check whether the write \
                 was applied, then use a new serial"
            ),
            Self::SessionUnknown => f.write_str(
                "client ID is unknown and the serial is not 1: use a new client ID; if this was a retry, \
                 first check whether the write was applied",
            ),
            Self::RegistrationGone => f.write_str(
                "the write was already applied, but the instance has since been removed or replaced: \
                 register again with a new serial",
            ),
            Self::InstanceNotFound(name) => write!(f, "{name}{NOT_REGISTERED}: register it first"),
            Self::LeaseExpired => {
                f.write_str("lease has expired or does not exist: register again with the last incarnation")
            }
            Self::StaleIncarnation { current } => {
                write!(f, "instance was replaced by another owner (incarnation {current}): stop updating it")
            }
            Self::RevisionCompacted { oldest } => {
                write!(f, "history before revision {oldest} has been compacted: request a new snapshot")
            }
            Self::FutureRevision { asked, newest } => {
                write!(f, "revision {asked} is newer than the cluster's latest revision {newest}: discard it")
            }
            Self::EpochChanged { current } => write!(
                f,
                "position is not from the current epoch {current}: discard it and request a new snapshot"
            ),
            Self::WatchResync { revision } => write!(
                f,
                "watch was closed because the client read too slowly: resume from revision {revision}"
            ),
            Self::NotLeader => f.write_str(
                "this node is not the leader and cannot reach it: retry at leader_endpoint or another node",
            ),
            Self::NoQuorum => f.write_str(
                "this node cannot reach a quorum: retry later, try another node, or read with STALE \
                 consistency",
            ),
            Self::OutcomeUnknown => f.write_str(
                "the write may or may not be applied: retry with the same request_id, or read to check",
            ),
            Self::TooStale { revision, .. } => {
                write!(f, "this node's data (revision {revision}) is older than requested: try another node")
            }
            Self::NotInitialized => {
                f.write_str("cluster is not initialized: wait until all its nodes have started")
            }
            Self::NotReady(why) => write!(f, "this node is not ready ({why}): try another node"),
            Self::ShuttingDown => f.write_str("this node is shutting down: try another node"),
            Self::QuotaExceeded { quota, limit, .. } => write_quota(f, quota, *limit),
            Self::Overloaded { what, .. } => {
                write!(f, "this node is overloaded ({what}): retry after retry_delay, with jitter")
            }
            Self::FeatureNotEnabled { required, current, outdated } => {
                write!(f, "request needs feature level {required}, but the cluster is at level {current}: ")?;
                if outdated.is_empty() {
                    f.write_str("wait for automatic finalization or run `registryctl upgrade finalize`")
                } else {
                    write!(f, "upgrade {}", outdated.join(", "))
                }
            }
            Self::Unauthenticated(error) => error.fmt(f),
            Self::PermissionDenied(message) => f.write_str(message),
            Self::RateLimited { .. } => f.write_str("rate limit exceeded: retry after retry_delay"),
            Self::Internal(what) => write!(f, "internal error, please report it: {what}"),
            Self::Entry { index, error } => write!(f, "batch entry {index}: {error}"),
            Self::Unimplemented(what) => f.write_str(what),
            Self::Answered(status) => f.write_str(status.message()),
        }
    }
}

fn write_quota(f: &mut fmt::Formatter<'_>, quota: &str, limit: Option<u64>) -> fmt::Result {
    let Some(limit) = limit else {
        return write!(f, "no space left on {quota}: free disk space or retry later");
    };
    match quota {
        "instances_per_lease" => {
            write!(f, "a lease holds at most {limit} instances: use another lease for the rest")
        }
        "memory" => write!(
            f,
            "the leader is close to its memory limit of {limit} bytes: deregister instances or raise the limit"
        ),
        _ => write!(f, "quota {quota} (limit {limit}) exceeded: reduce usage or raise the quota"),
    }
}
