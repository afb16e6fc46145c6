//! Arguments of `member`, `settings` and `upgrade`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use registry_client::transport::Endpoint;

use super::value;

/// The flags that every administrative command accepts.
#[derive(Debug, Clone, Args)]
pub(crate) struct Access {
    /// File that contains the admin token
    #[arg(long, env = "REGISTRY_ADMIN_TOKEN_FILE", hide_env_values = true, value_name = "FILE")]
    pub(crate) admin_token_file: Option<PathBuf>,

    /// Comma-separated peer endpoints to use instead of the advertised ones, such as forwarded ports
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = value::url)]
    pub(crate) peer_endpoints: Vec<Endpoint>,
}

/// `upgrade`
#[derive(Debug, Subcommand)]
pub(crate) enum Upgrade {
    /// Show the cluster's feature level and the highest level that each member supports
    Status,
    /// Raise the feature level after all members are upgraded; cannot be undone (administration)
    Finalize {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,

        #[command(flatten)]
        access: Access,
    },
}

/// `member`
#[derive(Debug, Args)]
pub(crate) struct Member {
    #[command(subcommand)]
    pub(crate) command: MemberCommand,
}

/// The `member` subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List members and pending membership changes
    List(Access),
    /// Add a running node to the cluster and wait for it to catch up
    Add(Add),
    /// Permanently remove members in a single membership change
    Remove(Remove),
    /// Promote learners to voters in a single membership change
    Promote(Promote),
    /// Transfer leadership to another voter
    TransferLeader(TransferLeader),
}

/// `member add`
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Node ID that the node was started with
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,

    /// Peer endpoint of the node, as HOST:PORT
    #[arg(value_parser = value::endpoint)]
    pub(crate) endpoint: String,

    /// Maximum time to wait for the node to catch up; 0 returns immediately
    #[arg(long, value_name = "TIME", default_value = "5min", value_parser = value::duration)]
    pub(crate) wait: Duration,

    #[command(flatten)]
    pub(crate) access: Access,
}

/// `member remove`
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Names or Raft IDs of the members
    #[arg(required = true, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) members: Vec<String>,

    /// Skip the confirmation prompt
    #[arg(long)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) access: Access,
}

/// `member promote`
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Names or Raft IDs of learners
    #[arg(required = true, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) members: Vec<String>,

    /// Voter to remove in the same change (repeatable)
    #[arg(long, value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) replacing: Vec<String>,

    /// Maximum replication lag of each learner, in log entries [default: 1000]
    #[arg(long, value_name = "N", value_parser = value::positive_number)]
    pub(crate) max_lag: Option<u64>,

    #[command(flatten)]
    pub(crate) access: Access,
}

/// `member transfer-leader`
#[derive(Debug, Args)]
pub(crate) struct TransferLeader {
    /// Name or Raft ID of a voter [default: the most up-to-date voter]
    #[arg(value_name = "NAME|ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) member: Option<String>,

    #[command(flatten)]
    pub(crate) access: Access,
}

/// `settings`
#[derive(Debug, Args)]
pub(crate) struct Settings {
    #[command(subcommand)]
    pub(crate) command: SettingsCommand,
}

/// The `settings` subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum SettingsCommand {
    /// Show the settings of the cluster
    Get {
        /// Settings or groups to show, such as default_ttl or quotas [default: all]
        #[arg(value_name = "KEY")]
        keys: Vec<String>,

        #[command(flatten)]
        access: Access,
    },
    /// Change cluster settings atomically
    Set(SetSettings),
}

/// `settings set`
#[derive(Debug, Args)]
pub(crate) struct SetSettings {
    /// New values, such as default_ttl=30s quotas.services=5000 history.bytes=32MiB
    #[arg(required = true, value_name = "KEY=VALUE", value_parser = value::pair)]
    pub(crate) changes: Vec<(String, String)>,

    /// Fail unless the settings have this version, as shown by `settings get`
    #[arg(long, value_name = "N", value_parser = value::number)]
    pub(crate) expected_version: Option<u64>,

    #[command(flatten)]
    pub(crate) access: Access,
}
