//! Schemaless protobuf: splits a message into fields, so that one can be mutated while all enclosing lengths
//! stay correct.

use bytes::Buf;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};

/// The maximum nesting depth that is parsed.
const DEPTH: u32 = 8;

/// A field of a message.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Field {
    pub(crate) tag: u32,
    pub(crate) value: Value,
}

/// A field's value. A string that looks like a message may be parsed as one, and encodes to the same bytes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Varint(u64),
    Fixed32([u8; 4]),
    Fixed64([u8; 8]),
    Bytes(Vec<u8>),
    Message(Vec<Field>),
}

/// Parses a message, or returns `None` if the bytes are not one.
pub(crate) fn parse(bytes: &[u8]) -> Option<Vec<Field>> {
    parse_within(bytes, DEPTH)
}

fn parse_within(mut bytes: &[u8], depth: u32) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let (tag, wire_type) = decode_key(&mut bytes).ok()?;
        let value = match wire_type {
            WireType::Varint => Value::Varint(decode_varint(&mut bytes).ok()?),
            WireType::ThirtyTwoBit => Value::Fixed32(take(&mut bytes)?),
            WireType::SixtyFourBit => Value::Fixed64(take(&mut bytes)?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                let (content, rest) = bytes.split_at_checked(length)?;
                bytes = rest;
                let inner =
                    if depth > 0 && !content.is_empty() { parse_within(content, depth - 1) } else { None };
                inner.map_or_else(|| Value::Bytes(content.to_vec()), Value::Message)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.push(Field { tag, value });
    }
    Some(fields)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, _) = bytes.split_first_chunk::<N>()?;
    let taken = *taken;
    bytes.advance(N);
    Some(taken)
}

/// Encodes fields as a message.
pub(crate) fn encode(fields: &[Field]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in fields {
        let wire_type = match &field.value {
            Value::Varint(_) => WireType::Varint,
            Value::Fixed32(_) => WireType::ThirtyTwoBit,
            Value::Fixed64(_) => WireType::SixtyFourBit,
            Value::Bytes(_) | Value::Message(_) => WireType::LengthDelimited,
        };
        encode_key(field.tag, wire_type, &mut bytes);
        match &field.value {
            Value::Varint(number) => encode_varint(*number, &mut bytes),
            Value::Fixed32(content) => bytes.extend(content),
            Value::Fixed64(content) => bytes.extend(content),
            Value::Bytes(content) => delimited(content, &mut bytes),
            Value::Message(inner) => delimited(&encode(inner), &mut bytes),
        }
    }
    bytes
}

fn delimited(content: &[u8], bytes: &mut Vec<u8>) {
    encode_varint(content.len() as u64, bytes);
    bytes.extend(content);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_round_trips() {
        // 1: 300, 2: { 1: "hi", 3: fixed64 }, 4: "\xff"
        let message = [
            &[0x08, 0xac, 0x02, 0x12, 13, 0x0a, 2, b'h', b'i', 0x19, 1, 2, 3, 4, 5, 6, 7, 8][..],
            &[0x22, 1, 0xff],
        ]
        .concat();
        let fields = parse(&message).unwrap();
        assert_eq!(fields.len(), 3);
        assert!(matches!(&fields[1].value, Value::Message(inner) if inner.len() == 2), "{fields:?}");
        assert_eq!(encode(&fields), message);
        assert_eq!(parse(&message[..message.len() - 1]), None);
    }
}
