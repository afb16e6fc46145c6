//! A watch response whose changes are shared with other watches.

use bytes::{Buf as _, Bytes};
use prost::encoding::{decode_key, decode_varint};
use registry_proto::raw::WatchResponse;

/// On the wire, the encoding of `response` followed by `shared` is one `WatchResponse`.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) response: WatchResponse,
    /// Encoded `changes` fields. Each piece holds whole fields.
    pub(crate) shared: Vec<Bytes>,
}

impl From<WatchResponse> for Message {
    fn from(response: WatchResponse) -> Self {
        Self { response, shared: Vec::new() }
    }
}

impl Message {
    pub(crate) fn into_response(mut self) -> WatchResponse {
        self.response.changes.extend(field_values(self.shared));
        self.response
    }
}

/// Removes the tag and length of each field.
pub(super) fn field_values(pieces: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    pieces.into_iter().flat_map(|mut piece| {
        std::iter::from_fn(move || {
            piece.has_remaining().then(|| decode_key(&mut piece))?.ok()?;
            let length = usize::try_from(decode_varint(&mut piece).ok()?).ok()?;
            Some(piece.split_to(length))
        })
    })
}
