//! The input format for several messages: chunks, each prefixed with its length as a varint. Any byte string
//! is a valid input.

use prost::encoding::{decode_varint, encode_varint};

/// Splits an input into chunks. The last one is cut off at the end of the input, whatever its length says.
pub fn split(mut input: &[u8]) -> Vec<&[u8]> {
    let mut chunks = Vec::new();
    while !input.is_empty() {
        let Ok(length) = decode_varint(&mut input) else { break };
        let length = usize::try_from(length).unwrap_or(usize::MAX).min(input.len());
        let (chunk, rest) = input.split_at(length);
        chunks.push(chunk);
        input = rest;
    }
    chunks
}

/// Joins chunks into an input.
pub fn join<C: AsRef<[u8]>>(chunks: impl IntoIterator<Item = C>) -> Vec<u8> {
    let mut input = Vec::new();
    for chunk in chunks {
        encode_varint(chunk.as_ref().len() as u64, &mut input);
        input.extend(chunk.as_ref());
    }
    input
}
