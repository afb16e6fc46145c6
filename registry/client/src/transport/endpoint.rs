//! Endpoint syntax.

use std::str::FromStr;

use http::uri::Authority;

use crate::units::ParseError;

/// An endpoint parsed from `HOST:PORT`, `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// `HOST:PORT`.
    pub address: String,
    /// Whether the scheme selects TLS, or `None` without a scheme.
    pub tls: Option<bool>,
}

impl FromStr for Endpoint {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let text = text.trim();
        let (tls, rest) = match text.split_once("://") {
            None => (None, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(false), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(true), rest),
            Some((scheme, _)) => {
                return Err(ParseError(format!("unsupported scheme {scheme:?}; use HOST:PORT")));
            }
        };
        Ok(Self { address: parse_address(rest)?, tls })
    }
}

/// Parses `HOST:PORT` or `http://HOST:PORT` and returns `HOST:PORT`. An IPv6 address needs brackets.
/// Use [`Endpoint`] to accept `https://` as well.
///
/// ```
/// # use registry_client::transport::parse_endpoint;
/// assert_eq!(parse_endpoint("http://[::1]:8080/").as_deref(), Ok("[::1]:8080"));
/// ```
///
/// # Errors
/// The host or port is missing or invalid, or the endpoint has a path or another scheme.
pub fn parse_endpoint(text: &str) -> Result<String, ParseError> {
    match text.parse()? {
        Endpoint { tls: Some(true), .. } => {
            Err(ParseError::new("https:// cannot select TLS here; use HOST:PORT"))
        }
        Endpoint { address, .. } => Ok(address),
    }
}

fn parse_address(rest: &str) -> Result<String, ParseError> {
    let address = rest.strip_suffix('/').unwrap_or(rest);
    if address.contains('/') {
        return Err(ParseError::new("expected HOST:PORT without a path"));
    }
    let malformed = || ParseError::new("expected HOST:PORT, such as 127.0.0.1:8080");
    let parts = address.rsplit_once(':').filter(|(host, port)| !host.is_empty() && !port.ends_with(']'));
    let (host, port) = parts.ok_or_else(malformed)?;
    if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
        return Err(ParseError::new(
            "expected HOST:PORT with an IPv6 address in brackets, such as [::1]:8080",
        ));
    }
    if !matches!(port.parse::<u16>(), Ok(1..)) {
        return Err(ParseError(format!("{port:?} is not a port (1 to 65535); expected HOST:PORT")));
    }
    address.parse::<Authority>().map_err(|_| malformed())?;
    Ok(address.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_scheme_is_optional() {
        for text in ["a.example.:80", "http://a.example.:80", " HTTP://a.example.:80/ "] {
            assert_eq!(parse_endpoint(text).as_deref(), Ok("a.example.:80"));
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for (text, expected) in [
            ("https://a:80", "TLS"),
            ("dns:///a:80", "scheme \"dns\""),
            ("http://a:80/v1", "path"),
            ("http://a", "such as 127"),
            ("[::1]", "such as 127"),
            ("a b:80", "such as 127"),
            ("::1:80", "brackets"),
            ("a:0", "not a port"),
        ] {
            assert!(parse_endpoint(text).unwrap_err().0.contains(expected), "{text}");
        }
    }
}
