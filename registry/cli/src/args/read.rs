//! The consistency and filter flags of reads.

use std::time::Duration;

use clap::{Args, ValueEnum};
use registry_proto::v1;

use super::instance::proto_duration;
use super::tags::Tags;
use super::value::{self, Start, State};

/// Read consistency.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct Freshness {
    /// Read consistency [default: linearizable]
    #[arg(
        long,
        value_enum,
        ignore_case = true,
        value_name = "LEVEL",
        conflicts_with = "stale",
        help_heading = "Consistency"
    )]
    pub(crate) consistency: Option<Level>,

    /// Read the node's local state, even without a leader (same as --consistency stale)
    #[arg(long, help_heading = "Consistency")]
    pub(crate) stale: bool,

    /// Maximum age of the data, 1ms to 24h; implies --stale unless --consistency is set
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration, help_heading = "Consistency")]
    pub(crate) max_staleness: Option<Duration>,

    /// Minimum revision to read, as REVISION or EPOCH:REVISION
    #[arg(long, value_name = "POSITION", help_heading = "Consistency")]
    pub(crate) min_revision: Option<Start>,
}

/// A value of `--consistency`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    /// Includes every write acknowledged before the read started
    Linearizable,
    /// The node's local state, which may be out of date
    Stale,
    /// Linearizable if the leader is reachable, otherwise stale
    LinearizableOrStale,
}

impl Freshness {
    /// The consistency level that the flags select.
    pub(crate) fn level(&self) -> v1::Consistency {
        match self.consistency {
            Some(Level::Linearizable) => v1::Consistency::Linearizable,
            Some(Level::Stale) => v1::Consistency::Stale,
            Some(Level::LinearizableOrStale) => v1::Consistency::LinearizableOrStale,
            None if self.stale || self.max_staleness.is_some() => v1::Consistency::Stale,
            None => v1::Consistency::Linearizable,
        }
    }

    /// `max_staleness` of the request.
    pub(crate) fn max_staleness(&self) -> Option<prost_types::Duration> {
        self.max_staleness.map(proto_duration)
    }

    /// `(min_revision, min_revision_epoch)` of the request.
    pub(crate) fn min_revision(&self) -> (u64, u64) {
        self.min_revision.map_or((0, 0), |start| (start.revision, start.epoch.unwrap_or_default()))
    }
}

/// The instance filter. All specified conditions must hold.
#[derive(Debug, Clone, Default, Args)]
#[command(mut_arg("tag", |arg| arg.help("Require all of these comma-separated tags (repeatable)")))]
pub(crate) struct Filter {
    /// Match any of these states
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', help_heading = "Filter")]
    pub(crate) state: Vec<State>,

    /// Match any of these zones
    #[arg(long, value_delimiter = ',', help_heading = "Filter")]
    pub(crate) zone: Vec<String>,

    #[command(flatten, next_help_heading = "Filter")]
    pub(crate) tags: Tags,

    /// Require this metadata entry (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = value::pair, help_heading = "Filter")]
    pub(crate) metadata: Vec<(String, String)>,

    /// Match any of these instance IDs
    #[arg(long, value_name = "ID", value_delimiter = ',', help_heading = "Filter")]
    pub(crate) id: Vec<String>,

    /// Exclude instances under mass-expiry protection, which may be dead
    #[arg(long, help_heading = "Filter")]
    pub(crate) exclude_protected: bool,
}

impl Filter {
    /// The filter of the request; `None` if no condition was given.
    pub(crate) fn message(&self) -> Option<v1::InstanceFilter> {
        let filter = v1::InstanceFilter {
            states: self.state.iter().map(|state| v1::InstanceState::from(*state).into()).collect(),
            zones: self.zone.clone(),
            tags: self.tags.all(),
            metadata: self.metadata.iter().cloned().collect(),
            instance_ids: self.id.clone(),
            exclude_protected: self.exclude_protected,
            ..Default::default()
        };
        (filter != v1::InstanceFilter::default()).then_some(filter)
    }
}
