//! The presentation of each API response.

use prost::Message;
use registry_proto::v1;

use super::Rendering;
use super::human::{self, Round};

mod access;
mod admin;
mod check;
mod cluster;
mod discovery;
mod history;
mod operate;
mod registration;
mod upgrade;

pub(crate) use access::AppliedPolicies;
pub(crate) use admin::{AddedMember, NewLeader, SettingsChange, SettingsView};
pub(crate) use check::Checks;
pub(crate) use cluster::Members;
pub(crate) use discovery::{instance_row, name_of};
pub(crate) use upgrade::UpgradeStatus;

/// A response that can be printed.
pub(crate) trait View {
    /// The API message type.
    type Message: Message;

    /// The full protobuf name of the message.
    const NAME: &'static str;

    /// The unmodified response, for JSON and YAML.
    fn message(&self) -> &Self::Message;

    /// The human-readable form. `wide` adds details.
    fn table(&self, rendering: Rendering, wide: bool) -> String;

    /// The lines of `-o name`.
    fn names(&self) -> Vec<String>;

    /// Additional information for stderr.
    fn remarks(&self, _rendering: Rendering) -> Vec<String> {
        Vec::new()
    }
}

/// A remark about the age of the data, if it may miss acknowledged writes.
pub(crate) fn staleness(header: Option<&v1::ResponseHeader>) -> Option<String> {
    let header = header?;
    let age = human::proto_duration(header.staleness.as_ref()?, Round::Fine);
    let node = super::text::clean(&header.node_id);
    Some(if header.staleness_unknown {
        format!("stale: {node} has had no contact with a leader since it started {age} ago")
    } else {
        format!("stale: data from {node} is at most {age} old")
    })
}
