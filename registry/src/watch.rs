//! Delivers changes to watchers (P/V3 to P/V6).
//!
//! The [`Hub`] receives each revision as soon as it is published, encodes it once per scope, and adds it to
//! the bounded queues of the matching watches. A [`Session`] is one watch. It sends a snapshot or the history
//! first, and then the contents of its queue. A session that has missed events resynchronizes or ends, and
//! always notifies the client.

pub mod encode;
pub mod hub;
pub mod queue;
pub mod scope;
pub mod session;
pub mod snapshot;
pub mod subscription;

use std::sync::Arc;

use registry_proto::v1;
use tonic::Status;

pub use self::hub::{Hub, HubLimits, Sent};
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
