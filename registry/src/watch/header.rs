//! The state behind the response headers of one watch.

use std::time::Duration;

use registry_proto::v1::ResponseHeader;
use tokio::time::Instant;

use super::Source;
use crate::model::convert;

/// When a state was loaded, and its staleness at that time. Sending the state may take long, so it keeps
/// aging.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataAge {
    at: Instant,
    age: Duration,
    is_unknown: bool,
}

/// The header fields whose change a client must learn with the next message.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct HeaderFields {
    role: i32,
    term: u64,
    leader: String,
    epoch: u64,
}

impl DataAge {
    /// The age of the state that is about to be loaded.
    pub(super) fn now(source: &dyn Source) -> Self {
        let header = source.header(0);
        let age = header.staleness.and_then(|age| age.try_into().ok()).unwrap_or_default();
        Self { at: Instant::now(), age, is_unknown: header.staleness_unknown }
    }

    /// Raises the staleness in `header`, which describes newer data, to that of this state.
    pub(super) fn apply_to(&self, header: &mut ResponseHeader) {
        let newest: Duration = header.staleness.and_then(|age| age.try_into().ok()).unwrap_or_default();
        header.staleness = Some(convert::duration(newest.max(self.age + self.at.elapsed())));
        header.staleness_unknown |= self.is_unknown;
    }
}

impl From<&ResponseHeader> for HeaderFields {
    fn from(header: &ResponseHeader) -> Self {
        Self {
            role: header.role,
            term: header.term,
            leader: header.leader_endpoint.clone(),
            epoch: header.epoch,
        }
    }
}
