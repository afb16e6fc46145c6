//! Delivers changes to watchers (P/V3 to P/V6).
//!
//! The [`Hub`] receives each revision as soon as it is published, and appends it once to the feed of each scope
//! that it affects. A [`Session`] is one watch. It sends a snapshot or the history first, and then follows its
//! scope's feed. A session that has missed events resynchronizes or ends, and always notifies the client.

mod buffer;
mod channel;
mod compat;
pub mod encode;
mod feed;
mod header;
pub mod hub;
mod message;
pub mod queue;
mod reader;
pub mod scope;
pub mod session;
pub mod snapshot;
pub mod subscription;

use std::sync::Arc;

use registry_proto::v1;
use tonic::Status;

pub use self::hub::{Hub, HubLimits, Sent};
pub(crate) use self::message::Message;
pub use self::session::{Begin, Session};
pub use self::subscription::Subscription;
use crate::error::Error;
pub use crate::model::convert::Scope;
use crate::raft::Published;

/// The parts of a node that a watch depends on.
pub trait Source: Send + Sync + 'static {
    /// The latest published state.
    fn published(&self) -> Arc<Published>;

    /// Builds a response header for `revision`. Watch headers always include the staleness of the data.
    fn header(&self, revision: u64) -> v1::ResponseHeader;

    /// Converts an error to the status sent to the client.
    fn status(&self, error: Error) -> Status;
}
