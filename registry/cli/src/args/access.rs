//! Arguments of `auth`, `token`, `policy` and `quota`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use registry_proto::v1;

use super::admin::Access;
use super::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Verb {
    /// Discover, list and watch
    Read,
    /// Register, renew, update and deregister instances
    Register,
    /// Manage overrides and protection, and act as an operator
    Operate,
    /// All other verbs; on all namespaces, also administration
    Admin,
}

impl From<Verb> for i32 {
    fn from(verb: Verb) -> Self {
        Self::from(match verb {
            Verb::Read => v1::Verb::Read,
            Verb::Register => v1::Verb::Register,
            Verb::Operate => v1::Verb::Operate,
            Verb::Admin => v1::Verb::Admin,
        })
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Auth {
    /// Show your identity and permissions
    Whoami,
    /// Check a permission; exits with 0 for yes and 1 for no
    CanI {
        /// Verb to check
        #[arg(value_enum, ignore_case = true)]
        verb: Verb,

        /// Name of the service [default: every service]
        service: Option<String>,

        /// Registry namespace [default: default]
        #[arg(short, long)]
        namespace: Option<String>,

        /// Check across all registry namespaces
        #[arg(short = 'A', long, conflicts_with = "namespace")]
        all_namespaces: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a static token and print it once
    Create {
        /// Name of the token; policies refer to it as token:NAME
        name: String,

        /// Lifetime of the token [default: no expiry]
        #[arg(long, value_name = "TIME", value_parser = value::positive_duration)]
        ttl: Option<Duration>,

        #[command(flatten)]
        access: Access,
    },
    /// List static tokens without their secrets
    List(Access),
    /// Revoke a static token and close its streams
    Revoke {
        /// Name of the token
        name: String,

        #[command(flatten)]
        access: Access,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Create or replace the policies in a file
    Apply {
        /// YAML or JSON file, or - for stdin
        #[arg(short, long, alias = "filename")]
        file: PathBuf,

        /// Validate and print the policies without contacting the registry
        #[arg(long)]
        dry_run: bool,

        #[command(flatten)]
        access: Access,
    },
    /// Create a policy with one rule
    Create(CreatePolicy),
    /// List policies
    List(Access),
    /// Show a policy; `policy apply` accepts the YAML and JSON output
    Get(PolicyName),
    /// Delete a policy
    Delete(PolicyName),
}

#[derive(Debug, Args)]
pub(crate) struct PolicyName {
    /// Name of the policy
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,

    #[command(flatten)]
    pub(crate) access: Access,
}

#[derive(Debug, Args)]
pub(crate) struct CreatePolicy {
    /// Name of the policy
    pub(crate) name: String,

    /// Subject to grant access to, such as token:ci or serviceaccount:shop/cart; repeatable
    #[arg(long, required = true)]
    pub(crate) subject: Vec<String>,

    /// Comma-separated verbs to allow
    #[arg(long, alias = "verbs", required = true, value_enum, ignore_case = true, value_delimiter = ',')]
    pub(crate) verb: Vec<Verb>,

    /// Registry namespace to grant access to; required without -A
    #[arg(short, long, required_unless_present = "all_namespaces")]
    pub(crate) namespace: Option<String>,

    /// Grant access to all registry namespaces
    #[arg(short = 'A', long, conflicts_with = "namespace")]
    pub(crate) all_namespaces: bool,

    /// Grant access only to services with this name prefix
    #[arg(long, value_name = "PREFIX", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) service_prefix: Option<String>,

    #[command(flatten)]
    pub(crate) access: Access,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Quota {
    /// Set limits for a namespace, keeping the limits that are not specified
    Set(SetQuota),
    /// List quotas and their usage
    List(Access),
    /// Delete a quota, so that the default applies
    Delete {
        /// Registry namespace, or '*' for the default quota
        #[arg(value_name = "NAMESPACE")]
        name: String,

        #[command(flatten)]
        access: Access,
    },
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
pub(crate) struct SetQuota {
    /// Registry namespace, or '*' for the default that applies to each namespace
    #[arg(value_name = "NAMESPACE")]
    pub(crate) name: String,

    /// Maximum number of instances, or `unset`
    #[arg(long, group = "limits", value_name = "N", value_parser = |text: &str| limit(text, value::number))]
    pub(crate) instances: Option<Limit>,

    /// Maximum size of user data, or `unset`
    #[arg(long, group = "limits", value_name = "SIZE", value_parser = |text: &str| limit(text, value::size))]
    pub(crate) bytes: Option<Limit>,

    /// Maximum number of watches on each node, or `unset`
    #[arg(long, group = "limits", value_name = "N", value_parser = |text: &str| limit(text, value::number))]
    pub(crate) watches: Option<Limit>,

    #[command(flatten)]
    pub(crate) access: Access,
}

/// A new limit; `None` inherits the default.
pub(crate) type Limit = Option<u64>;

fn limit(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<Limit, String> {
    (!text.eq_ignore_ascii_case("unset")).then(|| parse(text)).transpose()
}
