//! Records the method, status code and duration of each call. A dropped call counts as CANCELLED.

mod compat;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

#[doc(hidden)]
#[allow(deprecated, reason = "keeps the released path")]
pub use self::compat::METHODS;
use super::context::parse_timeout;
use crate::error::{Error, LeaderHint};
use crate::metrics::Metrics;
use crate::service::load::Load;

/// Receives the events of a listener's calls and connections.
pub trait ObserveCalls: Send + Sync + 'static {
    /// A call's task was polled for the first time, `_waited` after the call arrived.
    fn begun(&self, _waited: Duration) {}
    /// A call was dropped because its deadline passed while it was queued.
    fn too_late(&self) {}
    /// A connection was refused at a limit. `reason` is a metric label.
    fn refused(&self, _reason: &'static str) {}
    /// A call has ended. `method` is the full name of a served method or [`UNKNOWN_METHOD`], so it is safe as a
    /// metric label.
    fn ended(&self, method: &'static str, code: Code, took: Duration);
}

/// Observes nothing.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unobserved;

impl ObserveCalls for Unobserved {
    fn ended(&self, _: &'static str, _: Code, _: Duration) {}
}

impl ObserveCalls for Metrics {
    fn refused(&self, reason: &'static str) {
        self.connection_refused(reason);
    }

    fn ended(&self, method: &'static str, code: Code, took: Duration) {
        self.call_ended(method, code, took);
    }
}

/// Counts client calls and reports their queue delay.
#[derive(Debug, Clone)]
pub struct ClientCalls {
    /// The node's metrics.
    pub metrics: Metrics,
    /// Receives the queue delay of each call.
    pub load: Load,
}

impl ObserveCalls for ClientCalls {
    fn refused(&self, reason: &'static str) {
        self.metrics.refused(reason);
    }

    fn begun(&self, waited: Duration) {
        self.load.waited(waited);
    }

    fn too_late(&self) {
        self.metrics.shed("late");
    }

    fn ended(&self, method: &'static str, code: Code, took: Duration) {
        self.metrics.ended(method, code, took);
    }
}

/// The full names (`package.Service/Method`) of all methods that a node serves, sorted.
static METHOD_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let descriptors = [
        registry_proto::ALL_DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    // The descriptors are compiled in, and a test checks that each set contributes its methods.
    let files =
        descriptors.into_iter().flat_map(|set| FileDescriptorSet::decode(set).unwrap_or_default().file);
    let mut names = Vec::new();
    for file in files {
        for service in &file.service {
            let full_name = |method: &str| format!("{}.{}/{method}", file.package(), service.name());
            names.extend(service.method.iter().map(|method| full_name(method.name())));
        }
    }
    names.sort_unstable();
    names
});

/// The full names of all methods that a node serves, sorted.
#[doc(hidden)]
pub fn methods() -> impl Iterator<Item = &'static str> {
    METHOD_NAMES.iter().map(String::as_str)
}

/// Decodes the descriptors at startup, so that the first request does not wait for it.
pub(super) fn load_methods() {
    LazyLock::force(&METHOD_NAMES);
}

/// The label of all unknown paths, so that clients cannot create arbitrary labels.
pub const UNKNOWN_METHOD: &str = "unknown";

/// The metric label of a request path: the method's full name, or [`UNKNOWN_METHOD`].
pub(super) fn method_of(path: &str) -> &'static str {
    let path = path.strip_prefix('/').unwrap_or(path);
    let names = METHOD_NAMES.as_slice();
    let index = names.binary_search_by(|name| name.as_str().cmp(path)).ok();
    index.and_then(|index| names.get(index)).map_or(UNKNOWN_METHOD, String::as_str)
}

/// The text that precedes the sizes in tonic's error for an oversized message.
const TOO_LARGE: &str = "decoded message length too large: ";

/// The prefix of tonic's errors for a message that is corrupt or too large after decompression.
const DECOMPRESSION_FAILED: &str = "Error decompressing: ";

/// Reports unreadable requests as INVALID_FIELD. tonic's codes for them mean a bad revision, overload or a
/// server fault in this API.
fn rewrite_decode_error(headers: &HeaderMap) -> Option<Status> {
    let status = Status::from_header_map(headers)?;
    let problem = if status.code() == Code::OutOfRange {
        format!("is too large ({}): split it", status.message().split_once(TOO_LARGE)?.1)
    } else {
        format!("cannot be decompressed: {}", status.message().strip_prefix(DECOMPRESSION_FAILED)?)
    };
    Some(Error::field("(request)", problem).into_status(&LeaderHint::default()))
}

fn code_of(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

/// A call in flight. It is recorded when dropped.
pub(super) struct Call {
    method: &'static str,
    arrived: Instant,
    code: Option<Code>,
    /// The client's timeout, if it set one.
    timeout: Option<Duration>,
    calls: Arc<dyn ObserveCalls>,
}

impl Call {
    /// Starts observing a call that has just arrived.
    pub(super) fn begin<B>(request: &Request<B>, calls: Arc<dyn ObserveCalls>) -> Self {
        let timeout = request.headers().get("grpc-timeout").and_then(|text| text.to_str().ok());
        Self {
            method: method_of(request.uri().path()),
            arrived: Instant::now(),
            code: None,
            timeout: timeout.and_then(parse_timeout),
            calls,
        }
    }

    /// Awaits the response and observes it until its end. The first poll happens on the call's own task,
    /// after any queue delay, so a call whose deadline has passed is dropped here (P/O1).
    pub(super) async fn observe(
        mut self,
        response: impl Future<Output = Result<Response<Body>, Infallible>>,
    ) -> Result<Response<Observed>, Infallible> {
        let waited = self.arrived.elapsed();
        self.calls.begun(waited);
        if self.timeout.is_some_and(|timeout| waited >= timeout) {
            self.calls.too_late();
            self.code = Some(Code::DeadlineExceeded);
            let expired = Status::deadline_exceeded("deadline exceeded while the request was queued");
            return Ok(expired.into_http::<Body>().map(|body| Observed { body, call: self }));
        }
        let (mut parts, body) = response.await?.into_parts();
        if let Some(rewritten) = rewrite_decode_error(&parts.headers) {
            (parts, ()) = rewritten.into_http::<()>().into_parts();
        }
        self.code = code_of(&parts.headers);
        Ok(Response::from_parts(parts, Observed { body, call: self }))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.calls.ended(self.method, self.code.unwrap_or(Code::Cancelled), self.arrived.elapsed());
    }
}

/// A response body that records the status code of its trailers.
pub(super) struct Observed {
    body: Body,
    call: Call,
}

impl HttpBody for Observed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &frame
            && let Some(trailers) = frame.trailers_ref()
        {
            self.call.code = code_of(trailers);
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(deprecated, reason = "the frozen list is independent of the descriptors")]
    fn every_released_method_is_its_own_label() {
        for method in METHODS {
            assert_eq!(method_of(&format!("/{method}")), method);
        }
    }

    #[test]
    fn unknown_path_does_not_become_a_label() {
        for path in ["/registry.v1.RegistryService/Invented", "/", "", "/unknown"] {
            assert_eq!(method_of(path), UNKNOWN_METHOD);
        }
    }

    #[test]
    fn oversized_request_is_an_invalid_argument() {
        let original = Status::out_of_range(
            "Error, decoded message length too large: found 9 bytes, the limit is: 8 bytes",
        );
        let (parts, ()) = original.into_http::<()>().into_parts();
        let rewritten = rewrite_decode_error(&parts.headers).unwrap();
        assert_eq!(rewritten.code(), Code::InvalidArgument);
        assert!(rewritten.message().contains("found 9 bytes, the limit is: 8 bytes"));

        let (parts, ()) = Status::out_of_range("revision").into_http::<()>().into_parts();
        assert!(rewrite_decode_error(&parts.headers).is_none());
    }
}
