//! Durations in Go's notation, such as `1m30.5s`.

use std::fmt;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::error::{BadRequest, Result, quoted};

const SECOND: u128 = 1_000_000_000;

pub(crate) fn parse(field: &str, text: &str) -> Result<Duration> {
    nanoseconds(text).map(Duration::from_nanos).ok_or_else(|| {
        BadRequest::new(field, format!("{} is not a duration such as 500ms, 10s or 1h30m", quoted(text)))
    })
}

fn nanoseconds(text: &str) -> Option<u64> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total: u128 = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        total = total.checked_add(term(number, unit)?)?;
        if tail.is_empty() {
            return i64::try_from(total).ok().map(i64::unsigned_abs);
        }
        rest = tail;
    }
}

fn term(number: &str, unit: &str) -> Option<u128> {
    let unit = match unit {
        "ns" => 1,
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => SECOND,
        "m" => 60 * SECOND,
        "h" => 3_600 * SECOND,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') {
        return None;
    }
    // Further digits are far below a nanosecond.
    let fraction = &fraction[..fraction.len().min(18)];
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    Some(digits.checked_mul(unit)? / 10_u128.pow(fraction.len() as u32))
}

/// Milliseconds, formatted as Go does. Zero means "not set" and is empty.
#[derive(Clone, Copy, Default)]
pub(crate) struct Millis(pub(crate) u64);

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (minutes, seconds) = (self.0 / 60_000, (self.0 % 60_000) as f64 / 1_000.0);
        match self.0 {
            0 => Ok(()),
            1..1_000 => write!(f, "{}ms", self.0),
            1_000..60_000 => write!(f, "{seconds}s"),
            60_000..3_600_000 => write!(f, "{minutes}m{seconds}s"),
            _ => write!(f, "{}h{}m{seconds}s", minutes / 60, minutes % 60),
        }
    }
}

impl Serialize for Millis {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_go_durations() {
        for (text, millis, canonical) in [
            ("0", 0, ""),
            ("2000µs", 2, "2ms"),
            (".5s", 500, "500ms"),
            ("+10.s", 10_000, "10s"),
            ("1m30.5s", 90_500, "1m30.5s"),
            ("120000ms", 120_000, "2m0s"),
            ("1.50000000000000000000000000000000000000001h", 5_400_000, "1h30m0s"),
        ] {
            assert_eq!(parse("", text), Ok(Duration::from_millis(millis)), "{text}");
            assert_eq!(Millis(millis).to_string(), canonical);
        }
    }

    #[test]
    fn rejects_malformed_negative_and_overflowing_durations() {
        for text in ["", "10", "s", ".s", "1d", "-1s", "1s2", "1 s", "1..5s", "1m+1s", "2562048h"] {
            assert!(parse("", text).is_err(), "{text}");
        }
    }
}
