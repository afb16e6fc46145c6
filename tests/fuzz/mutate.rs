//! Mutates inputs as a faulty disk or a hostile client would, but usually preserves their structure, so that
//! the damage gets past the parser.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::targets::chunks;
use crate::wire::{self, Field, Value};

/// The maximum input length: slightly more than the largest client request.
const MAX_INPUT_BYTES: usize = (1 << 20) + (64 << 10);

/// Boundary values.
const NUMBERS: [u64; 22] = [
    0,
    1,
    2,
    3,
    16,
    127,
    128,
    255,
    256,
    1_024,
    4_095,
    4_096,
    65_535,
    65_536,
    (1 << 31) - 1,
    1 << 31,
    (1 << 32) - 1,
    1 << 32,
    1 << 62,
    (1 << 63) - 1,
    1 << 63,
    u64::MAX - 1,
];

/// Strings that parsers of names, numbers and documents may not expect.
const TEXTS: [&str; 18] = [
    "",
    "a",
    "-1",
    "18446744073709551616",
    "1e999",
    "null",
    "{",
    "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[",
    "&a [*a, *a]",
    "? ",
    "\t",
    "\n\n",
    "\0",
    "\u{202e}",
    "../..",
    "[::1]:65536",
    "1/0/0/0/a",
    "5d2c0ed1-6a3a-4f0e-8a39-0242ac120002",
];

/// Generates mutations from a random seed.
pub(crate) struct Mutator {
    rng: StdRng,
    /// Inputs consist of lines instead of chunks.
    is_text: bool,
}

impl Mutator {
    pub(crate) fn new(seed: u64, is_text: bool) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), is_text }
    }

    /// Returns a mutation of a random input. The corpus must not be empty.
    pub(crate) fn next(&mut self, corpus: &[Vec<u8>]) -> Vec<u8> {
        let mut input = self.choose(corpus).clone();
        // Apply 1, 2, 4 or 8 mutations: one finds single oversights, several find unexpected combinations.
        for _ in 0..1 << self.rng.random_range(0..4) {
            if self.rng.random_bool(0.8) {
                let mut parts = self.split_parts(&input);
                let other = self.choose(corpus);
                let other = self.split_parts(other);
                self.mutate_parts(&mut parts, other);
                input = if self.is_text { parts.join(&b'\n') } else { chunks::join(&parts) };
            } else {
                self.mutate_bytes(&mut input);
            }
            input.truncate(MAX_INPUT_BYTES);
        }
        input
    }

    fn split_parts(&self, input: &[u8]) -> Vec<Vec<u8>> {
        if self.is_text {
            input.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect()
        } else {
            chunks::split(input).into_iter().map(<[u8]>::to_vec).collect()
        }
    }

    fn choose<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.rng.random_range(0..items.len())]
    }

    fn number(&mut self, current: u64) -> u64 {
        match self.rng.random_range(0..8) {
            0 => current.wrapping_add(1),
            1 => current.wrapping_sub(1),
            2 => self.rng.random(),
            3 => u64::MAX,
            _ => *self.choose(&NUMBERS),
        }
    }

    fn mutate_parts(&mut self, parts: &mut Vec<Vec<u8>>, mut other: Vec<Vec<u8>>) {
        if parts.is_empty() {
            return parts.append(&mut other);
        }
        let at = self.rng.random_range(0..parts.len());
        match self.rng.random_range(0..16) {
            0 => drop(parts.remove(at)),
            1 => parts.insert(at, parts[at].clone()),
            2 => parts.swap(at, 0),
            3 => parts.truncate(at + 1),
            4 if !other.is_empty() => {
                let from = self.rng.random_range(0..other.len());
                parts.insert(at, other.swap_remove(from));
            }
            _ => {
                // Half of the time, keep the first byte, which identifies the kind of chunk.
                let keep = usize::from(self.rng.random_bool(0.5)).min(parts[at].len());
                let content = parts[at].split_off(keep);
                let changed = self.mutate_message(content);
                parts[at].extend(changed);
            }
        }
    }

    fn mutate_message(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        match wire::parse(&bytes) {
            Some(mut fields) if !fields.is_empty() => {
                self.mutate_fields(&mut fields);
                wire::encode(&fields)
            }
            _ => {
                self.mutate_bytes(&mut bytes);
                bytes
            }
        }
    }

    fn mutate_fields(&mut self, fields: &mut Vec<Field>) {
        if fields.is_empty() {
            let (tag, number) = (self.rng.random_range(1..24), self.number(0));
            return fields.push(Field { tag, value: Value::Varint(number) });
        }
        let at = self.rng.random_range(0..fields.len());
        match self.rng.random_range(0..32) {
            0 => drop(fields.remove(at)),
            1 => fields.insert(at, fields[at].clone()),
            2 => fields.swap(at, 0),
            3 => fields[at].tag = self.rng.random_range(1..24),
            4 => self.repeat(&mut fields[at..=at].to_vec(), fields),
            5 => fields[at].value = Value::Bytes(Vec::new()),
            _ => self.mutate_value(&mut fields[at].value),
        }
    }

    /// Repeats a field many times. Rarely fills the whole input, because that takes a millisecond.
    fn repeat(&mut self, one: &mut [Field], fields: &mut Vec<Field>) {
        if self.rng.random_bool(0.2) {
            one[0].value = Value::Bytes(Vec::new());
        }
        let largest = if self.rng.random_bool(0.05) { 19 } else { 11 };
        let many = 1 << self.rng.random_range(1..=largest);
        let size = wire::encode(one).len();
        fields.extend(std::iter::repeat_n(one[0].clone(), many.min(MAX_INPUT_BYTES / size)));
    }

    fn mutate_value(&mut self, value: &mut Value) {
        match value {
            Value::Varint(number) => *number = self.number(*number),
            Value::Fixed32(bytes) => *bytes = (self.number(0) as u32).to_le_bytes(),
            Value::Fixed64(bytes) => *bytes = self.number(u64::from_le_bytes(*bytes)).to_le_bytes(),
            Value::Bytes(bytes) => self.mutate_bytes(bytes),
            Value::Message(fields) if self.rng.random_bool(0.95) => self.mutate_fields(fields),
            Value::Message(fields) => {
                let mut bytes = wire::encode(fields);
                self.mutate_bytes(&mut bytes);
                *value = Value::Bytes(bytes);
            }
        }
    }

    fn mutate_bytes(&mut self, bytes: &mut Vec<u8>) {
        let at = self.rng.random_range(0..=bytes.len());
        let end = self.rng.random_range(at..=bytes.len());
        match self.rng.random_range(0..10) {
            0 | 1 if at < bytes.len() => bytes[at] ^= 1 << self.rng.random_range(0..8),
            2 if at < bytes.len() => bytes[at] = self.rng.random(),
            3 => bytes.truncate(at),
            4 => drop(bytes.drain(at..end)),
            5 => {
                let piece = bytes[at..end].to_vec();
                bytes.splice(at..at, piece);
            }
            6 => {
                let number = self.number(0).to_le_bytes();
                let width = *self.choose(&[1, 2, 4, 8]);
                let end = bytes.len().min(at + width);
                bytes.splice(at..end, number[..width].iter().copied());
            }
            7 => {
                let length = *self.choose(&[65, 129, 254, 261, 1_025, 8_193, 65_536]);
                bytes.splice(at..end, std::iter::repeat_n(b'a', length));
            }
            _ => {
                let text = self.choose(&TEXTS).bytes();
                bytes.splice(at..end, text);
            }
        }
    }
}
