//! Parsers for flag values: numbers, durations, endpoints, leases, positions and key-value pairs.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use registry_client::transport::{Endpoint, parse_endpoint};
use registry_client::units::{Unitless, parse_count, parse_duration, parse_size};
use registry_proto::v1;

/// Deadlines are computed from durations, and the arithmetic panics on overflow.
const MAX_DURATION: Duration = Duration::from_secs(u32::MAX as u64);

/// Removes one pair of quotes, which `jq`, env files and container arguments pass on literally.
pub(crate) fn unquote(text: &str) -> &str {
    let text = text.trim();
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

/// A whole number, such as `300`, `"300"` or `300.0`.
pub(crate) fn number(text: &str) -> Result<u64, String> {
    parse_count(unquote(text)).map_err(|error| error.to_string())
}

/// A whole number other than 0.
pub(crate) fn positive_number(text: &str) -> Result<u64, String> {
    Some(number(text)?).filter(|number| *number > 0).ok_or_else(|| "must be at least 1".to_owned())
}

/// A whole number in `range`.
pub(crate) fn number_in(text: &str, range: RangeInclusive<u32>) -> Result<u32, String> {
    let number = u32::try_from(number(text)?).ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("must be in the range {} to {}", range.start(), range.end()))
}

/// A port, 1 to 65535.
pub(crate) fn port(text: &str) -> Result<u32, String> {
    number_in(text, 1..=65_535)
}

/// A weight, 0 to 65535.
pub(crate) fn weight(text: &str) -> Result<u32, String> {
    number_in(text, 0..=65_535)
}

/// A size such as "64MiB"; a number without a unit is bytes.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    Ok(parse_size(unquote(text)).map_err(|error| error.to_string())?.value)
}

/// A duration such as "500ms" or "1h30m"; a number without a unit is seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let parsed = parse_duration(unquote(text), Unitless::Seconds).map_err(|error| error.to_string())?;
    Ok(parsed.value.min(MAX_DURATION))
}

/// A duration other than 0.
pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("the duration must be longer than 0".to_owned()),
        time => Ok(time),
    }
}

/// `HOST:PORT` or `http://HOST:PORT`, with an IPv6 address in brackets.
pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    parse_endpoint(unquote(text)).map_err(|error| error.to_string())
}

/// Like [`endpoint`], but also accepts `https://` and keeps the scheme.
pub(crate) fn url(text: &str) -> Result<Endpoint, String> {
    Endpoint::from_str(unquote(text)).map_err(|error| error.to_string())
}

/// A lease, as printed by `register`: hexadecimal with 0x, or decimal as in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseId(pub(crate) u64);

impl FromStr for LeaseId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = unquote(text);
        let parsed = match text.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16),
            None => text.parse(),
        };
        match parsed {
            Ok(0) | Err(_) => {
                Err("expected a lease ID as printed by `register`, such as 0x1f2e3d4c5b6a7988".to_owned())
            }
            Ok(id) => Ok(Self(id)),
        }
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#018x}", self.0)
    }
}

/// A position, written as `REVISION` or `EPOCH:REVISION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Start {
    /// The epoch of the revision. `None` means the current epoch.
    pub(crate) epoch: Option<u64>,
    /// For a watch, the last revision that has already been seen.
    pub(crate) revision: u64,
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = |text: &str| number(text).map_err(|_| "expected REVISION or EPOCH:REVISION".to_owned());
        match text.split_once(':') {
            Some((epoch, revision)) => Ok(Self { epoch: Some(number(epoch)?), revision: number(revision)? }),
            None => Ok(Self { epoch: None, revision: number(text)? }),
        }
    }
}

/// `KEY=VALUE`. The value may be empty or contain `=`.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// `NAME=PORT`
pub(crate) fn named_port(text: &str) -> Result<(String, u32), String> {
    let (name, number) = pair(text).map_err(|_| "expected NAME=PORT".to_owned())?;
    Ok((name, port(&number).map_err(|problem| format!("{number:?} is not a port: {problem}"))?))
}

/// An instance state on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum State {
    /// Registered but not ready yet
    Starting,
    /// Ready for requests
    Up,
    /// Finishing in-flight requests and accepting no new ones
    Draining,
    /// Registered but not serving
    Down,
}

impl From<State> for v1::InstanceState {
    fn from(state: State) -> Self {
        match state {
            State::Starting => Self::Starting,
            State::Up => Self::Up,
            State::Draining => Self::Draining,
            State::Down => Self::Down,
        }
    }
}
