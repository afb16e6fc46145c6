//! Tracks open streams, to enforce watch quotas and to end streams that lose their authorization.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::future::FutureExt;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use registry_state::State;
use registry_state::access::ALL_NAMESPACES;
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Access, Action, Call, Requester, Resource};
use crate::error::{Error, RequestError};
use crate::model::convert::Scope;
use crate::service::visibility::Visibility;
use crate::service::{Service, Shared};
use crate::thread_safe::ThreadSafe;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

const QUOTA_RETRY: Duration = Duration::from_secs(1);

/// In Permissive mode, a stream whose token could not be checked is closed after this time. Its client
/// reopens it, so that it does not count as anonymous forever.
const UNVERIFIED_LIFETIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Streams(Mutex<Table>);

#[derive(Default)]
struct Table {
    next_id: u64,
    open: BTreeMap<u64, (Arc<OpenStream>, oneshot::Sender<Error>)>,
    /// Open watches by namespace.
    watches: HashMap<String, u64>,
}

struct OpenStream {
    requester: Requester,
    /// `None` for KeepAlive.
    watched: Option<Scope>,
    /// For a response that omits unreadable services: the prefixes that the caller could read in the namespace
    /// when the stream opened. No rule must then cover all of `watched`.
    prefixes: Option<Vec<SmolStr>>,
    has_bad_credentials: bool,
    reopen_at: Option<Instant>,
}

/// Keeps a stream in the table until it is dropped.
pub(crate) struct StreamGuard {
    service: Service,
    id: u64,
    stream: Arc<OpenStream>,
    revoked: oneshot::Receiver<Error>,
}

impl OpenStream {
    fn action(&self) -> Action<'_> {
        match (&self.watched, self.prefixes.as_deref()) {
            (Some(_), Some([])) => Action::Inspect,
            (Some(scope), Some([first, ..])) => Action::Read(Resource::of(scope).with_prefix(first)),
            (Some(scope), None) => Action::Read(Resource::of(scope)),
            (None, _) => Action::KeepAlive,
        }
    }

    /// The namespace whose watch quota the stream uses. A caller without permissions there uses none.
    fn namespace(&self) -> Option<&str> {
        let may_read = self.prefixes.as_ref().is_none_or(|prefixes| !prefixes.is_empty());
        Some(Resource::of(self.watched.as_ref()?).namespace)
            .filter(|namespace| may_read && *namespace != ALL_NAMESPACES)
    }

    /// Returns the error that ends the stream.
    fn review(&self, access: &Access, state: &State) -> Result<(), Error> {
        let (principal, action) = (&self.requester.principal, self.action());
        if access.is_strict() {
            let scopes = self.watched.iter().map(Resource::of);
            let others = scopes.flat_map(|scope| {
                self.prefixes.iter().flatten().skip(1).map(move |prefix| scope.with_prefix(prefix))
            });
            return std::iter::once(action).chain(others.map(Action::Read)).try_for_each(|action| {
                access
                    .decide(principal, action, state)
                    .map_err(|error| access.deny(&self.requester, action, error))
            });
        }
        if self.reopen_at.is_some_and(|at| at <= Instant::now()) {
            return Err(Error::NotReady("it could not check the stream's token".to_owned()));
        }
        // An expired token is not a violation: in Strict mode, the client would reopen the stream with its
        // current token.
        let grants = access.grants.of(principal, state);
        // Strict mode would filter a list instead of denying it.
        let action = if self.prefixes.is_some() { Action::Inspect } else { action };
        if self.has_bad_credentials || action.check(&grants, &access.grants, state).is_err() {
            drop(access.metrics.security().open_violation());
        }
        Ok(())
    }
}

impl Call<'_> {
    /// Authorizes and tracks a watch of `watched`, or else a KeepAlive stream.
    pub(crate) async fn open_stream(&self, watched: Option<&Scope>) -> Result<StreamGuard, Error> {
        let stream = self.describe_stream(watched.cloned());
        self.authorize(stream.action()).await?;
        self.track(stream)
    }

    /// Tracks an authorized blocking read like a watch.
    pub(crate) fn track_wait(&self, scope: Scope, visibility: &Visibility) -> Result<StreamGuard, Error> {
        let prefixes = match (&scope, visibility) {
            (Scope::Service { .. }, _) => None,
            (_, Visibility::All) => Some(vec![SmolStr::default()]),
            (_, Visibility::Only(rules)) => Some(rules.iter().map(|(_, prefix)| prefix.clone()).collect()),
        };
        self.track(OpenStream { prefixes, ..self.describe_stream(Some(scope)) })
    }

    fn describe_stream(&self, watched: Option<Scope>) -> OpenStream {
        let is_unverified = !matches!(self.failure, None | Some(Error::Unauthenticated(_)));
        OpenStream {
            requester: self.requester.clone(),
            watched,
            prefixes: None,
            has_bad_credentials: self
                .service
                .with_state(|state| self.decide(Action::Inspect, state).is_err())
                && self.context.credentials.authorization.is_some(),
            reopen_at: is_unverified.then(|| Instant::now() + UNVERIFIED_LIFETIME),
        }
    }

    fn track(&self, stream: OpenStream) -> Result<StreamGuard, Error> {
        let stream = Arc::new(stream);
        let mut table = self.access().streams.0.lock();
        if let Some(namespace) = stream.namespace() {
            let limit = self.service.with_state(|state| state.access().quota(namespace).watches);
            let count = table.watches.get(namespace).copied().unwrap_or(0);
            if limit.is_some_and(|limit| count >= limit) {
                let quota = "namespace_watches".to_owned();
                let error = Error::QuotaExceeded { quota, limit, retry_after: Some(QUOTA_RETRY) };
                return Err(self.access().deny(&self.requester, stream.action(), error));
            }
            table.watches.insert(namespace.to_owned(), count + 1);
        }
        let (revoke, revoked) = oneshot::channel();
        let id = table.next_id;
        table.next_id += 1;
        table.open.insert(id, (stream.clone(), revoke));
        Ok(StreamGuard { service: self.service.clone(), id, stream, revoked })
    }
}

impl StreamGuard {
    /// Resolves when the stream must end.
    pub(crate) async fn revoked(mut self) -> Error {
        (&mut self.revoked).await.unwrap_or(Error::ShuttingDown)
    }

    /// Passes on `responses` until they end or the authorization is lost.
    pub(crate) fn protect<T: 'static, E: From<RequestError> + 'static>(
        self,
        responses: BoxStream<'static, Result<T, E>>,
    ) -> BoxStream<'static, Result<T, E>> {
        let mut open = Some((self, responses));
        stream::poll_fn(move |context| {
            let Some((guard, responses)) = &mut open else { return Poll::Ready(None) };
            let Poll::Ready(error) = guard.revoked.poll_unpin(context) else {
                return responses.poll_next_unpin(context);
            };
            let error = guard.service.error(error.unwrap_or(Error::ShuttingDown));
            open = None;
            Poll::Ready(Some(Err(error.into())))
        })
        .boxed()
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        let mut table = self.service.shared.access.streams.0.lock();
        table.open.remove(&self.id);
        if let Some(namespace) = self.stream.namespace()
            && let Some(count) = table.watches.get_mut(namespace)
        {
            *count -= 1;
            if *count == 0 {
                table.watches.remove(namespace);
            }
        }
    }
}

/// Authorizes all open streams again at every interval, until the service is dropped. One task does this so
/// that idle streams need no timer.
pub(in crate::service) async fn review_streams(shared: Weak<ThreadSafe<Shared>>) {
    loop {
        sleep(REVIEW_INTERVAL).await;
        let Some(service) = shared.upgrade().map(|shared| Service { shared }) else { return };
        let access = &service.shared.access;
        let open: Vec<_> =
            access.streams.0.lock().open.iter().map(|(id, (stream, _))| (*id, stream.clone())).collect();
        for (id, stream) in open {
            if let Err(error) = service.with_state(|state| stream.review(access, state))
                && let Some((_, revoke)) = access.streams.0.lock().open.remove(&id)
            {
                let _ = revoke.send(error);
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}
