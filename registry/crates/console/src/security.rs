//! Defenses against other sites that are open in the user's browser.

use std::net::IpAddr;

use http::header::{HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;

/// The headers of every response.
pub(crate) const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    // With `no-referrer`, browsers submit forms with `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Domains that do not exist in public DNS.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".svc", ".cluster.local", ".internal"];

/// The host and port that the browser addressed.
pub(crate) fn authority(request: &Parts) -> Option<Authority> {
    match request.headers.get(HOST) {
        Some(host) => Authority::try_from(host.as_bytes()).ok(),
        None => request.uri.authority().cloned(),
    }
}

/// Prevents DNS rebinding, in which another site points its own name at the console's address.
pub(crate) fn is_allowed_host(host: &str, allowed: &[String]) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || !host.contains('.')
        || PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix))
        || allowed.iter().any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(&host))
}

/// Prevents cross-site request forgery. Pages cannot set either header, and browsers send `Sec-Fetch-Site` only
/// over HTTPS and to loopback.
pub(crate) fn is_same_origin(request: &Parts) -> bool {
    if let Some(site) = request.headers.get("sec-fetch-site") {
        return site == "same-origin";
    }
    let origin = request.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.split_once("://"));
    origin.zip(authority(request)).is_some_and(|((_, origin), authority)| authority == origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_names_must_be_configured() {
        let allowed = ["Console.example.com".to_owned()];
        for host in ["127.0.0.1", "[::1]", "LOCALHOST.", "registry-0", "a.b.svc", "console.example.com."] {
            assert!(is_allowed_host(host, &allowed), "{host}");
        }
        for host in
            ["example.com", "127.0.0.1.example", "localhost.example", "a.console.example.com", "a.xsvc"]
        {
            assert!(!is_allowed_host(host, &allowed), "{host}");
        }
    }
}
