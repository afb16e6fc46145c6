//! Opens watches: chooses the starting point, then hands over to a [`Session`].

use std::sync::Arc;

use futures::future::AbortHandle;
use registry_state::HistoryGap;

use crate::error::Error;
use crate::model::convert::{Consistency, Freshness, WatchQuery};
use crate::service::Caller;
use crate::service::read::Reader;
use crate::watch::session::Options;
use crate::watch::{Begin, Hub, Session, Source};

/// Opens watches.
#[derive(Clone)]
pub struct Watches {
    hub: Hub,
    reader: Reader,
    source: Arc<dyn Source>,
}

impl Watches {
    /// Watches that get their changes from `hub` and their first state from `reader`.
    pub fn new(hub: Hub, reader: Reader, source: Arc<dyn Source>) -> Self {
        Self { hub, reader, source }
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// OVERLOADED, SHUTTING_DOWN, and what a read of that freshness gives; with
    /// `changes_only` REVISION_COMPACTED and EPOCH_CHANGED come as the first message's error.
    pub async fn session(
        &self,
        query: &WatchQuery,
        caller: &Caller,
        abort: Option<AbortHandle>,
    ) -> Result<Session, Error> {
        // Before any state is looked at: what comes after that state is in the queue, or in its history.
        let subscription = self.hub.subscribe(query.scope.clone(), !query.omit_previous)?;
        if query.resume.is_none() {
            subscription.begins_anew();
        }
        if let Some(abort) = abort {
            subscription.reset_with(abort);
        }
        let begin = self.begin(query, caller).await?;
        let options =
            Options { changes_only: query.changes_only, bookmark_interval: query.bookmark_interval };
        Ok(Session::new(subscription, self.source.clone(), options, begin))
    }

    /// Where the watch begins (API/W4 to W7).
    async fn begin(&self, query: &WatchQuery, caller: &Caller) -> Result<Begin, Error> {
        let Some((epoch, revision)) = query.resume else {
            let published = self.reader.view(&query.freshness, caller).await?.published;
            return Ok(match query.changes_only {
                true => Begin::After { epoch: published.state.epoch(), revision: published.state.revision() },
                false => Begin::Snapshot,
            });
        };
        // The history says where a resume stands, however old this node's state is: what it lacks follows.
        let here = self.source.published();
        if here.state.cluster_id().is_some() && here.state.epoch() != epoch {
            self.await_snapshot(query, caller).await?;
            return Ok(Begin::EpochChanged);
        }
        let ahead = match here.state.history_since(revision).err() {
            None => false,
            Some(HistoryGap::Future { .. }) => true,
            Some(HistoryGap::Compacted { oldest }) => {
                self.await_snapshot(query, caller).await?;
                return Ok(Begin::Compacted { oldest });
            }
        };
        if ahead {
            // Ahead of this node only, or of the whole cluster (V4)?
            let reached = Freshness {
                consistency: Consistency::Stale,
                max_staleness: None,
                min_revision: revision,
                epoch,
            };
            self.reader.view(&reached, caller).await?;
        }
        Ok(Begin::After { epoch, revision })
    }

    /// Until the newest state is fresh enough for the snapshot that follows a position of no use. With `changes_only`
    /// none will be sent.
    async fn await_snapshot(&self, query: &WatchQuery, caller: &Caller) -> Result<(), Error> {
        if !query.changes_only {
            self.reader.view(&query.freshness, caller).await?;
        }
        Ok(())
    }
}
