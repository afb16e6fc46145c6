//! Arguments of `drain`, `state`, `override` and `protection`.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use registry_proto::v1;

use super::instance::proto_duration;
use super::read::Freshness;
use super::value::{self, LeaseId};

/// Selects one instance by its ID.
#[derive(Debug, Clone, Args)]
pub(crate) struct Named {
    /// Name of the service
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) service: String,

    /// Instance ID (HOST:PORT unless registered with a custom ID)
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) instance: String,

    /// Registry namespace [default: default]
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub(crate) namespace: String,
}

impl Named {
    /// Describes the instance for messages.
    pub(crate) fn describe(&self) -> String {
        format!("{}/{}", self.service, self.instance)
    }
}

/// `drain`
#[derive(Debug, Args)]
pub(crate) struct Drain {
    /// Name of the service
    #[arg(required_unless_present = "lease", conflicts_with = "lease", requires = "instance")]
    pub(crate) service: Option<String>,

    /// Instance ID (HOST:PORT unless registered with a custom ID)
    #[arg(conflicts_with = "lease")]
    pub(crate) instance: Option<String>,

    /// Registry namespace [default: default]
    #[arg(short, long, default_value = "", hide_default_value = true, conflicts_with = "lease")]
    pub(crate) namespace: String,

    /// Expected incarnation; fails if another owner has replaced the instance
    #[arg(long, value_name = "N", value_parser = value::number, conflicts_with = "lease")]
    pub(crate) incarnation: Option<u64>,

    /// Select all instances of this lease, as printed by `register`
    #[arg(long, value_name = "LEASE")]
    pub(crate) lease: Option<LeaseId>,

    /// Drain with an override that the owner cannot undo; remove it with `override clear`
    #[arg(long, conflicts_with = "lease")]
    pub(crate) by_operator: bool,

    /// Maximum time to wait for watchers to be notified, up to 5min; 0 returns immediately
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = value::duration)]
    pub(crate) wait: Duration,
}

impl Drain {
    /// Describes the target for messages.
    pub(crate) fn describe(&self) -> String {
        match (self.lease, &self.service, &self.instance) {
            (Some(lease), _, _) => format!("lease {lease}"),
            (None, Some(service), Some(instance)) => format!("{service}/{instance}"),
            (None, _, _) => String::new(),
        }
    }

    pub(crate) fn request(&self) -> v1::DrainRequest {
        v1::DrainRequest {
            service_name: self.service.clone().unwrap_or_default(),
            namespace: self.namespace.clone(),
            instance_id: self.instance.clone().unwrap_or_default(),
            incarnation: self.incarnation.unwrap_or_default(),
            lease_id: self.lease.map_or(0, |lease| lease.0),
            timeout: Some(proto_duration(self.wait)),
            by_operator: self.by_operator,
            ..Default::default()
        }
    }
}

/// `state`
#[derive(Debug, Args)]
pub(crate) struct State {
    #[command(flatten)]
    pub(crate) named: Named,

    /// New state
    #[arg(value_enum, ignore_case = true)]
    pub(crate) state: value::State,

    /// Expected incarnation; fails if another owner has replaced the instance
    #[arg(long, value_name = "N", value_parser = value::number)]
    pub(crate) incarnation: Option<u64>,
}

impl State {
    pub(crate) fn request(&self) -> v1::SetInstanceStateRequest {
        v1::SetInstanceStateRequest {
            service_name: self.named.service.clone(),
            namespace: self.named.namespace.clone(),
            instance_id: self.named.instance.clone(),
            incarnation: self.incarnation.unwrap_or_default(),
            state: v1::InstanceState::from(self.state).into(),
            ..Default::default()
        }
    }
}

/// `override`
#[derive(Debug, Subcommand)]
pub(crate) enum Override {
    /// Set or replace the override of an instance
    Set(SetOverride),
    /// Clear the override of an instance
    Clear(Named),
    /// List overrides, including those of unregistered instances
    List(ListOverrides),
}

/// `override set`
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("shown").args(["state", "weight"]).multiple(true).required(true))]
pub(crate) struct SetOverride {
    #[command(flatten)]
    pub(crate) named: Named,

    /// State to serve instead of the reported state
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) state: Option<value::State>,

    /// Weight to serve instead of the registered weight, 0 (no traffic) to 65535
    #[arg(long, value_parser = value::weight)]
    pub(crate) weight: Option<u32>,

    /// Lifetime of the override, 1s to 90d [default: until cleared]
    #[arg(long, value_name = "TIME", value_parser = value::positive_duration)]
    pub(crate) ttl: Option<Duration>,

    /// Reason to record with the override
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) comment: String,

    /// User name to record with the override
    #[arg(long, env = "USER", hide_env_values = true, default_value = "", hide_default_value = true)]
    pub(crate) actor: String,
}

impl SetOverride {
    pub(crate) fn request(&self) -> v1::SetInstanceOverrideRequest {
        let state = self.state.map_or(v1::InstanceState::Unspecified, Into::into);
        v1::SetInstanceOverrideRequest {
            service_name: self.named.service.clone(),
            namespace: self.named.namespace.clone(),
            instance_id: self.named.instance.clone(),
            operator_override: Some(v1::InstanceOverride {
                state: state.into(),
                weight: self.weight,
                comment: self.comment.clone(),
                actor: self.actor.clone(),
                ..Default::default()
            }),
            ttl: self.ttl.map(proto_duration),
            ..Default::default()
        }
    }
}

/// `override list`
#[derive(Debug, Args)]
pub(crate) struct ListOverrides {
    /// Name of the service [default: all services in the namespace]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) service: Option<String>,

    /// Registry namespace [default: default]
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub(crate) namespace: String,

    /// List across all registry namespaces
    #[arg(short = 'A', long, conflicts_with_all = ["namespace", "service"])]
    pub(crate) all_namespaces: bool,

    #[command(flatten)]
    pub(crate) freshness: Freshness,
}

/// `protection`
#[derive(Debug, Subcommand)]
pub(crate) enum Protection {
    /// End mass-expiry protection so that unrenewed leases expire
    End(EndProtection),
}

/// `protection end`
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("where").args(["service", "namespace", "all"]).multiple(true).required(true))]
pub(crate) struct EndProtection {
    /// Name of the service; omit it to select the whole namespace
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) service: Option<String>,

    /// Registry namespace [default: default]
    #[arg(short, long)]
    pub(crate) namespace: Option<String>,

    /// End protection in all registry namespaces
    #[arg(short = 'A', long, visible_alias = "all-namespaces", conflicts_with_all = ["namespace", "service"])]
    pub(crate) all: bool,
}

impl EndProtection {
    /// Describes the scope for messages.
    pub(crate) fn describe(&self) -> String {
        match (&self.service, &self.namespace) {
            _ if self.all => "all namespaces".to_owned(),
            (Some(service), _) => service.clone(),
            (None, namespace) => format!("namespace {}", namespace.as_deref().unwrap_or("default")),
        }
    }

    pub(crate) fn request(&self) -> v1::EndProtectionRequest {
        v1::EndProtectionRequest {
            service_name: self.service.clone().unwrap_or_default(),
            namespace: self.namespace.clone().unwrap_or_default(),
            all_namespaces: self.all,
            ..Default::default()
        }
    }
}
