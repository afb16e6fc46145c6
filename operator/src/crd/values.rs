//! Durations and sizes in the spec, parsed by [`registry_client::units`].
//!
//! The schema admits the part of that syntax whose bounds CEL can check, so that the API server rejects an
//! invalid value before it is stored.
//!
//! Not `Quantity` of k8s-openapi: its schema also takes numbers, and a rule on `quantity(self)` over a stored
//! number makes every later update of the object fail.

use std::borrow::Cow;
use std::fmt;

use kube::core::Rule;
use registry_client::units::{Unitless, parse_duration, parse_size};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

/// A duration such as `50ms`, `1.5s` or `1h30m`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span {
    text: String,
    millis: u64,
}

const TIME_UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

impl Span {
    /// A duration of `millis` milliseconds.
    pub fn from_millis(millis: u64) -> Self {
        Self { text: format_with_unit(millis, &TIME_UNITS), millis }
    }

    /// The duration in milliseconds.
    pub fn millis(&self) -> u64 {
        self.millis
    }

    /// The duration as one integer and one unit, which every server version parses.
    pub(crate) fn portable(&self) -> String {
        let unit = self.text.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_portable = TIME_UNITS.iter().any(|(name, _)| *name == unit);
        if is_portable { self.text.clone() } else { format_with_unit(self.millis, &TIME_UNITS) }
    }
}

impl JsonSchema for Span {
    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // Units descend, and only the last may have a fraction. Every match is whole milliseconds.
        let last = r"[0-9]+(\.[0-9]{1,3})?";
        let pattern =
            format!("^({last}h|([0-9]+h)?({last}(m|min)|([0-9]+(m|min))?({last}s|([0-9]+s)?[0-9]+ms)))$");
        json_schema!({ "type": "string", "maxLength": 20, "pattern": pattern })
    }
}

/// A number of bytes in Kubernetes notation, such as `10Gi`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Size {
    text: String,
    bytes: u64,
}

const BINARY_UNITS: [(&str, u64); 6] =
    [("Pi", 1 << 50), ("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10), ("", 1)];
const DECIMAL_UNITS: [(&str, u64); 5] = [
    ("P", 1_000_000_000_000_000),
    ("T", 1_000_000_000_000),
    ("G", 1_000_000_000),
    ("M", 1_000_000),
    ("k", 1_000),
];

impl Size {
    /// A size of `bytes` bytes.
    pub fn from_bytes(bytes: u64) -> Self {
        Self { text: format_with_unit(bytes, &BINARY_UNITS), bytes }
    }

    /// The size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size as a Kubernetes quantity of whole bytes.
    pub(crate) fn quantity(&self) -> String {
        let is_quantity = !self.text.contains('.') && quantity_bytes(&self.text).is_some();
        if is_quantity { self.text.clone() } else { format_with_unit(self.bytes, &BINARY_UNITS) }
    }
}

impl JsonSchema for Size {
    fn schema_name() -> Cow<'static, str> {
        "Size".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let pattern = r"^(0|[1-9][0-9]*)((\.[0-9]+)?([kMGTP]|[KMGTP]i))?B?$";
        json_schema!({ "type": "string", "maxLength": 20, "pattern": pattern })
    }
}

/// Parses any Kubernetes quantity into bytes, including fractions, exponents and the `m` suffix. Rounds up,
/// as Kubernetes does. `None` if the text is invalid or out of range.
pub fn quantity_bytes(text: &str) -> Option<u64> {
    let number_end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(number_end);
    if number.is_empty() {
        return None;
    }
    let known = BINARY_UNITS.iter().chain(&DECIMAL_UNITS).find(|(name, _)| *name == unit);
    if let (Some((_, factor)), Ok(whole)) = (known, number.parse::<u64>()) {
        return whole.checked_mul(*factor);
    }
    let factor = match (known, unit) {
        (Some((_, factor)), _) => *factor as f64,
        (None, "m") => 0.001,
        (None, "E") => 1e18,
        (None, "Ei") => (1_u64 << 60) as f64,
        (None, exponent) => 10_f64.powi(exponent.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    let bytes = (number.parse::<f64>().ok()? * factor).ceil();
    // About 2^63. No volume is larger, and below that the conversion is precise enough.
    (0.0..9.2e18).contains(&bytes).then_some(bytes as u64)
}

/// Formats the number with the largest unit that divides it.
fn format_with_unit(number: u64, units: &[(&str, u64)]) -> String {
    let fitting = units.iter().find(|(_, factor)| number >= *factor && number.is_multiple_of(*factor));
    match (fitting, units.last()) {
        (Some((unit, factor)), _) => format!("{}{unit}", number / factor),
        (None, Some((unit, _))) => format!("{number}{unit}"),
        (None, None) => number.to_string(),
    }
}

/// The CEL expression for the duration in `field`.
pub(super) fn cel_duration(field: &str) -> String {
    format!("duration({field}.replace('min', 'm'))")
}

/// The CEL expression for the size in `field`.
pub(super) fn cel_size(field: &str) -> String {
    format!("quantity({field}.replace('B', ''))")
}

/// A validation rule with inclusive bounds for the duration at `path`.
pub(super) fn duration_between(path: &str, min: &str, max: &str) -> Rule {
    let value = cel_duration("self");
    Rule::new(format!("{value} >= duration('{min}') && {value} <= duration('{max}')"))
        .message(format!("{path} must be between {min} and {max}").as_str())
}

/// A validation rule with inclusive bounds for the size at `path`.
pub(super) fn size_between(path: &str, min: &str, max: &str) -> Rule {
    let value = cel_size("self");
    Rule::new(format!(
        "{value}.compareTo(quantity('{min}')) >= 0 && {value}.compareTo(quantity('{max}')) <= 0"
    ))
    .message(format!("{path} must be between {min} and {max}").as_str())
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parsed =
            parse_duration(&text, Unitless::Rejected).map_err(|error| format!("{text:?}: {error}"))?;
        let millis = parsed.value.as_millis().try_into().map_err(|_| format!("{text:?} is too long"))?;
        Ok(Self { text, millis })
    }
}

impl TryFrom<String> for Size {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let bytes = parse_size(&text).map_err(|error| format!("{text:?}: {error}"))?.value;
        Ok(Self { text, bytes })
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        span.text
    }
}

impl From<Size> for String {
    fn from(size: Size) -> Self {
        size.text
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

// Compare by value, so that rewriting 60s as 1m is not a change.
impl PartialEq for Span {
    fn eq(&self, other: &Self) -> bool {
        self.millis == other.millis
    }
}

impl Eq for Span {}

impl PartialEq for Size {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Size {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_formatted_with_units() {
        for (text, millis) in [("0s", 0), ("50ms", 50), ("15s", 15_000), ("5m", 300_000), ("1h", 3_600_000)] {
            assert_eq!(Span::try_from(text.to_owned()).unwrap().millis(), millis, "{text}");
        }
        for (millis, text) in [(0, "0ms"), (50, "50ms"), (60_000, "1m"), (90_000, "90s"), (7_200_000, "2h")] {
            assert_eq!(Span::from_millis(millis).to_string(), text);
        }
        assert_eq!(Span::try_from("60s".to_owned()), Ok(Span::from_millis(60_000)));
        for bad in ["", "15", "s", "-1s", "1x", "99999999999999999999h", "18446744073709551615h"] {
            assert!(Span::try_from(bad.to_owned()).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_are_parsed_and_keep_their_spelling() {
        for (text, bytes) in
            [("1", 1), ("1k", 1000), ("20480Mi", 20 << 30), ("20Gi", 20 << 30), ("2T", 2_000_000_000_000)]
        {
            let size = Size::try_from(text.to_owned()).unwrap();
            assert_eq!((size.bytes(), size.to_string().as_str()), (bytes, text));
        }
        assert_eq!(Size::from_bytes(64 << 20).to_string(), "64Mi");
        assert_eq!(Size::try_from("20Gi".to_owned()), Size::try_from("20480Mi".to_owned()));
        for bad in ["", "Gi", "-1Gi", "1m", "99999999Pi"] {
            assert!(Size::try_from(bad.to_owned()).is_err(), "{bad}");
        }
    }

    #[test]
    fn all_quantity_notations_are_parsed() {
        for (text, bytes) in [
            ("10Gi", Some(10 << 30)),
            ("1.5Gi", Some(3 << 29)),
            ("1e3", Some(1000)),
            ("1E3", Some(1000)),
            ("1500m", Some(2)),
            ("1Ei", Some(1 << 60)),
            ("128974848", Some(128_974_848)),
            ("", None),
            ("Gi", None),
            ("-1", None),
            ("1x", None),
            ("99Ei", None),
        ] {
            assert_eq!(quantity_bytes(text), bytes, "{text}");
        }
    }
}
