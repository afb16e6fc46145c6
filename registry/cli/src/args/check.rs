//! The `check` and `maintenance` commands.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use registry_proto::v1;

use super::operate::Named;
use super::read::Freshness;
use super::value;

mod definition;

pub(crate) use definition::Definitions;

#[derive(Debug, Subcommand)]
pub(crate) enum Check {
    /// Show the health checks of a service; -o wide adds their settings
    #[command(visible_alias = "show")]
    List(List),
    /// Add a health check to an instance, or redefine one
    Add(Box<Add>),
    /// Remove a health check from an instance
    Remove {
        #[command(flatten)]
        target: Target,
        /// ID of the check
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        check: String,
    },
    /// Report a TTL check as passing
    Pass(Report),
    /// Report a TTL check as warning; the instance stays UP
    Warn(Report),
    /// Report a TTL check as critical
    Fail(Report),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Show an instance as DRAINING until maintenance ends or the instance is replaced
    Start {
        #[command(flatten)]
        target: Target,
        /// Explanation shown with the instance
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the maintenance of an instance
    End(Target),
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    #[command(flatten)]
    pub(crate) named: Named,

    /// Expected incarnation; fails if another owner has replaced the instance
    #[arg(long, value_name = "N", value_parser = value::number)]
    pub(crate) incarnation: Option<u64>,
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Name of the service
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) service: String,

    /// Instance ID [default: all instances]
    pub(crate) instance: Option<String>,

    /// Registry namespace [default: default]
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,

    /// Show only checks with one of these statuses
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',')]
    pub(crate) status: Vec<Status>,

    #[command(flatten)]
    pub(crate) freshness: Freshness,
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    #[command(flatten)]
    pub(crate) target: Target,

    /// ID of the check [default: http, tcp, grpc or ttl]
    pub(crate) check: Option<String>,

    #[command(flatten)]
    pub(crate) definitions: Definitions,
}

#[derive(Debug, Args)]
pub(crate) struct Report {
    #[command(flatten)]
    pub(crate) target: Target,

    /// ID of the check [default: the instance's only TTL check]
    pub(crate) check: Option<String>,

    /// Explanation, stored if the status changes
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Status {
    Passing,
    Warning,
    Critical,
}

impl From<Status> for v1::CheckStatus {
    fn from(status: Status) -> Self {
        match status {
            Status::Passing => Self::Passing,
            Status::Warning => Self::Warning,
            Status::Critical => Self::Critical,
        }
    }
}
