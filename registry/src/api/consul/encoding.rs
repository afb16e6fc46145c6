//! Shares and compresses list responses.

use std::hash::Hash;
use std::io::Write as _;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, VARY};
use http::{HeaderMap, HeaderValue};
use registry_consul::response::{Body, Encoder, TooLarge};
use registry_state::Revision;

use super::{Call, Result, json};
use crate::api::web::Paced;
use crate::fairness::SMALL_BYTES;
use crate::service::{Footprint, List, SharedEncoding};

/// The longest wait for an encoder, or for slow readers in the same namespace to release memory.
const PATIENCE: Duration = Duration::from_secs(10);

/// A smaller body fits in one packet.
const COMPRESSED_FROM_BYTES: usize = 1_400;

struct Encoded {
    /// An oversized list is remembered too, so that its watchers do not each encode it.
    body: Body,
    is_compressed: bool,
}

impl Footprint for Encoded {
    fn footprint(&self) -> usize {
        self.body.as_ref().map_or(0, Vec::capacity)
    }
}

struct SharedBody(SharedEncoding<Encoded>);

impl AsRef<[u8]> for SharedBody {
    fn as_ref(&self) -> &[u8] {
        self.0.value().body.as_deref().unwrap_or_default()
    }
}

/// Returns the response for a list, and the revision for its index. `variant` must cover every input of `encode`
/// other than its arguments.
pub(super) async fn respond(
    call: &Call<'_>,
    list: List,
    variant: impl Hash,
    encode: impl FnOnce(&List, Encoder<'_>) -> Body + Send + 'static,
) -> Result<(Response, Revision)> {
    let (datacenter, pretty, gzip) = (call.api.datacenter.clone(), call.query.pretty, call.accepts_gzip);
    let encode = move |list: &List| finish(encode(list, Encoder { datacenter: &datacenter, pretty }), gzip);
    let service = &call.api.service;
    let shared = service.encode_list(&list, (variant, pretty, gzip), PATIENCE, encode).await?;
    let (revision, is_compressed) = (shared.revision(), shared.value().is_compressed);
    let length = shared.value().body.as_ref().map_err(|_| TooLarge)?.len();
    let mut response = json(Bytes::from_owner(SharedBody(shared)));
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    if is_compressed {
        response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    if let Some(pacer) = service.pacer().filter(|_| length > SMALL_BYTES) {
        response.extensions_mut().insert(Paced { pacer: pacer.clone(), lane: list.lane() });
    }
    Ok((response, revision))
}

fn finish(body: Body, gzip: bool) -> Encoded {
    let compress = |plain: &Vec<u8>| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(plain).and_then(|()| encoder.finish()).ok()
    };
    let compressed =
        body.as_ref().ok().filter(|plain| gzip && plain.len() >= COMPRESSED_FROM_BYTES).and_then(compress);
    let mut encoded = Encoded { is_compressed: compressed.is_some(), body: compressed.map_or(body, Ok) };
    encoded.body.iter_mut().for_each(Vec::shrink_to_fit);
    encoded
}

/// Whether `Accept-Encoding` names gzip with a weight above zero.
pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.split_once('=').and_then(|(_, weight)| weight.trim().parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        let accepts =
            |value| accepts_gzip(&HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]));
        assert!(["gzip", "br, GZIP", "deflate;q=1, gzip ; q=0.5"].into_iter().all(accepts));
        assert!(!["", "identity", "gzip;q=0", "gzip;q=0.000, br", "gzipped"].into_iter().any(accepts));
    }
}
