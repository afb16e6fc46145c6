//! Flags that select an instance or describe a registration.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use registry_proto::v1;

use super::tags::Tags;
use super::value::{self, LeaseId};

/// The optional fields of a registration.
#[derive(Debug, Clone, Args)]
pub(crate) struct Content {
    /// Registry namespace [default: default]
    #[arg(short, long, default_value = "", hide_default_value = true)]
    pub(crate) namespace: String,

    /// Instance ID, unique within the service [default: HOST:PORT]
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,

    /// Time to live of the lease, 1s to 1h; 0 never expires [default: the default_ttl setting]
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    pub(crate) ttl: Option<Duration>,

    /// Relative load-balancing weight, 0 to 65535 [default: 100]
    #[arg(long, value_parser = value::weight)]
    pub(crate) weight: Option<u32>,

    /// Zone or rack
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) zone: String,

    /// Metadata entry (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = value::pair)]
    pub(crate) metadata: Vec<(String, String)>,

    #[command(flatten)]
    pub(crate) tags: Tags,

    /// Additional named port (repeatable)
    #[arg(long, value_name = "NAME=PORT", value_parser = value::named_port)]
    pub(crate) named_port: Vec<(String, u32)>,

    /// Update the registration with this incarnation; fails if another owner has replaced it
    #[arg(long, value_name = "N", value_parser = value::number)]
    pub(crate) incarnation: Option<u64>,
}

impl Content {
    /// Builds the request that registers `host:port` with these fields.
    pub(crate) fn request(&self, service: &str, host: &str, port: u32) -> v1::ServiceRegisterRequest {
        let ports = self.named_port.iter().map(|(name, port)| (name.clone(), v1::Port { port: *port }));
        v1::ServiceRegisterRequest {
            service_name: service.to_owned(),
            host: host.to_owned(),
            port,
            namespace: self.namespace.clone(),
            instance_id: self.id.clone().unwrap_or_default(),
            incarnation: self.incarnation.unwrap_or_default(),
            ttl: self.ttl.map(proto_duration),
            weight: self.weight,
            zone: self.zone.clone(),
            metadata: self.metadata.iter().cloned().collect::<BTreeMap<_, _>>(),
            tags: self.tags.all(),
            ports: ports.collect(),
            ..Default::default()
        }
    }
}

/// Selects one instance, or all instances of a lease.
#[derive(Debug, Clone, Args)]
pub(crate) struct InstanceOrLease {
    /// Name of the service
    #[arg(required_unless_present = "lease", conflicts_with = "lease")]
    pub(crate) service: Option<String>,

    /// Host of the instance
    #[arg(
        long,
        requires = "port",
        conflicts_with_all = ["id", "lease"],
        required_unless_present_any = ["id", "lease"]
    )]
    pub(crate) host: Option<String>,

    /// Port of the instance
    #[arg(long, requires = "host", conflicts_with_all = ["id", "lease"], value_parser = value::port)]
    pub(crate) port: Option<u32>,

    /// Instance ID, instead of --host and --port
    #[arg(long, value_name = "ID", conflicts_with = "lease")]
    pub(crate) id: Option<String>,

    /// Registry namespace [default: default]
    #[arg(short, long, default_value = "", hide_default_value = true, conflicts_with = "lease")]
    pub(crate) namespace: String,

    /// Expected incarnation; fails if another owner has replaced the instance
    #[arg(long, value_name = "N", value_parser = value::number, conflicts_with = "lease")]
    pub(crate) incarnation: Option<u64>,

    /// Select all instances of this lease, as printed by `register`
    #[arg(long, value_name = "LEASE")]
    pub(crate) lease: Option<LeaseId>,
}

impl InstanceOrLease {
    /// Describes the target for messages.
    pub(crate) fn describe(&self) -> String {
        if let Some(lease) = self.lease {
            return format!("lease {lease}");
        }
        let service = self.service.as_deref().unwrap_or_default();
        let instance = match (&self.id, &self.host, self.port) {
            (Some(id), _, _) => id.clone(),
            (None, Some(host), Some(port)) => instance_id(host, port),
            _ => String::new(),
        };
        format!("{service}/{instance}")
    }
}

/// The default instance ID that the registry derives from a host and port.
pub(crate) fn instance_id(host: &str, port: u32) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Converts a duration to its protobuf form.
pub(crate) fn proto_duration(time: Duration) -> prost_types::Duration {
    // Parsed flags are far below this limit, and the registry accepts even less.
    let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    // Below 1,000,000,000, so it fits.
    prost_types::Duration { seconds, nanos: time.subsec_nanos() as i32 }
}
