//! The codec of all services: prost, with malformed messages rejected as INVALID_ARGUMENT.
//!
//! tonic's own codec returns INTERNAL, which blames the server and is retried by some clients.

use std::any::TypeId;
use std::fmt;
use std::marker::PhantomData;

use bytes::Buf;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use crate::{ERROR_DOMAIN, v1};

/// The maximum number of top-level fields in a message: twice that of the largest response. An empty
/// submessage takes two bytes on the wire but hundreds in memory, so a 1 MiB request could otherwise use 200
/// MiB.
const FIELDS_MAX: usize = 100_000;

/// Encodes `E` and decodes `D`.
#[derive(Debug, Clone)]
pub struct Codec<E, D>(PhantomData<(E, D)>);

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E, D> tonic::codec::Codec for Codec<E, D>
where
    E: Message + Send + 'static,
    D: Message + Default + Send + 'static,
{
    type Encode = E;
    type Decode = D;
    type Encoder = MessageEncoder<E>;
    type Decoder = MessageDecoder<D>;

    fn encoder(&mut self) -> Self::Encoder {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        MessageDecoder(PhantomData)
    }
}

/// Encodes messages of one type.
#[derive(Debug)]
pub struct MessageEncoder<E>(PhantomData<E>);

impl<E: Message> Encoder for MessageEncoder<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, buf: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buf.reserve(item.encoded_len());
        item.encode_raw(buf);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

/// Decodes messages of one type.
#[derive(Debug)]
pub struct MessageDecoder<D>(PhantomData<D>);

impl<D: Message + Default + 'static> Decoder for MessageDecoder<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buf: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        // Consume the whole frame, so that a malformed message leaves no remainder in the stream.
        let frame = buf.copy_to_bytes(buf.remaining());
        let is_batch = TypeId::of::<D>() == TypeId::of::<v1::BatchRegisterRequest>();
        if has_more_fields(&frame, FIELDS_MAX) || (is_batch && has_more_checks(&frame, FIELDS_MAX)) {
            return Err(malformed(&format!("it has more than {FIELDS_MAX} fields")));
        }
        D::decode(frame).map(Some).map_err(|error| malformed(&error))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

/// Buffers start at 1 KiB instead of tonic's 8 KiB, because every open stream keeps them. They grow on demand.
fn buffer_settings() -> BufferSettings {
    BufferSettings::new(1024, 32 * 1024)
}

/// Whether a message has more than `max` top-level fields. Malformed input is left for the decoder to reject.
fn has_more_fields(mut message: &[u8], max: usize) -> bool {
    // Each field takes at least two bytes.
    if message.len() / 2 <= max {
        return false;
    }
    for _ in 0..max {
        let Ok((tag, wire_type)) = decode_key(&mut message) else { return false };
        if skip_field(wire_type, tag, &mut message, DecodeContext::default()).is_err() {
            return false;
        }
    }
    !message.is_empty()
}

/// Whether the entries of a batch have more than `max` checks in total. A check is the only large element of
/// a nested list in a request.
fn has_more_checks(batch: &[u8], max: usize) -> bool {
    #[derive(Message)]
    struct Batch {
        /// Decoding merges all entries into this one.
        #[prost(message, required, tag = "1")]
        entries: Entry,
    }
    #[derive(Message)]
    struct Entry {
        #[prost(message, repeated, tag = "16")]
        checks: Vec<()>,
    }
    let mut counted = Batch::default();
    if batch.len() / 2 > max {
        // The checks before a malformed field take memory too.
        let _ = counted.merge(batch);
    }
    counted.entries.checks.len() > max
}

fn malformed(error: &dyn fmt::Display) -> Status {
    let reason = v1::ErrorReason::InvalidField.as_str_name().trim_start_matches("ERROR_REASON_");
    let details =
        ErrorDetails::with_error_info(reason, ERROR_DOMAIN, [("retry".to_owned(), "NEVER".to_owned())]);
    Status::with_error_details(Code::InvalidArgument, format!("the message is malformed: {error}"), details)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted_before_decoding() {
        let mut batch = v1::BatchRegisterRequest::default();
        batch.registrations.resize(FIELDS_MAX, v1::ServiceRegisterRequest::default());
        let mut message = batch.encode_to_vec();
        assert!(!has_more_fields(&message, FIELDS_MAX));
        message.extend([0x0a, 0]);
        assert!(has_more_fields(&message, FIELDS_MAX));
        assert!(!has_more_fields(&vec![0xff; 3 * FIELDS_MAX], FIELDS_MAX), "left to the decoder");
    }

    #[test]
    fn checks_are_counted_across_the_entries_of_a_batch() {
        let entry = v1::ServiceRegisterRequest { checks: vec![Default::default(); 5], ..Default::default() };
        let batch = v1::BatchRegisterRequest { registrations: vec![entry; 2], ..Default::default() };
        let mut message = batch.encode_to_vec();
        assert!(!has_more_checks(&message, 10));
        message.push(0xff);
        assert!(has_more_checks(&message, 9));
    }

    #[test]
    fn malformed_message_is_invalid_argument() {
        let error = v1::WatchRequest::decode(&[0xff_u8, 0xff][..]).unwrap_err();
        let status = malformed(&error);
        assert_eq!(status.code(), Code::InvalidArgument);
        let info = status.get_details_error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("INVALID_FIELD", "registry.dev"));
    }
}
