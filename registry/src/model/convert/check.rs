//! Field validation that collects every violation (API/G2).
//!
//! The rules are those of the highest feature level. The write path checks that the cluster has enabled it.

use std::fmt::Display;
use std::net::{IpAddr, Ipv6Addr};

use prost_types::Duration;
use registry_state::validate::{Violation, Violations, fields};
use registry_state::{FEATURE_LEVEL, limits as bounds};

use crate::error::{BadField, Error};

/// Maximum violations recorded per request: one for each entry of a full batch. A 1 MiB request could produce
/// half a million, and the caller is shown only a few.
const MAX_VIOLATIONS: usize = bounds::BATCH_MAX;

/// Collects the invalid fields of one request.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    bad: Vec<BadField>,
    prefix: String,
}

impl Checker {
    /// Records an invalid field.
    pub(crate) fn reject(&mut self, path: impl Display, problem: impl Into<String>) {
        if self.bad.len() < MAX_VIOLATIONS {
            self.bad.push(BadField::new(format!("{}{path}", self.prefix), problem));
        }
    }

    /// Records an invalid field unless `condition` is true.
    pub(crate) fn require(&mut self, condition: bool, path: impl Display, problem: impl Into<String>) {
        if !condition {
            self.reject(path, problem);
        }
    }

    /// Runs `check` with `prefix` prepended to all field paths.
    pub(crate) fn within<T>(&mut self, prefix: String, check: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.prefix, prefix);
        let result = check(self);
        self.prefix = outer;
        result
    }

    /// Returns `value` if no violation was recorded, and otherwise an error that lists the violations.
    pub(crate) fn finish<T>(self, value: T) -> Result<T, Error> {
        if self.bad.is_empty() { Ok(value) } else { Err(Error::InvalidField(self.bad)) }
    }

    /// Applies one of the state machine's field rules.
    fn apply(&mut self, path: impl Display, rule: impl FnOnce(&mut Violations)) {
        let mut violations = Violations::new();
        rule(&mut violations);
        for violation in violations.into_result().err().unwrap_or_default() {
            self.reject(&path, violation.description);
        }
    }

    /// Adds the state machine's violations, except for fields that were already reported.
    pub(crate) fn merge(&mut self, result: Result<(), Vec<Violation>>) {
        for Violation { field, description } in result.err().unwrap_or_default() {
            let is_reported = self.bad.iter().any(|bad| bad.path.strip_prefix(&self.prefix) == Some(&field));
            self.require(is_reported, field, description);
        }
    }

    /// A required name.
    pub(crate) fn name(&mut self, path: &str, name: &str) {
        self.apply(path, |found| fields::name(found, "", name));
    }

    /// A name that may be empty.
    pub(crate) fn optional_name(&mut self, path: impl Display, name: &str) {
        self.apply(path, |found| fields::name_or_empty(found, "", name));
    }

    /// A required service name.
    pub(crate) fn service_name(&mut self, name: &str) {
        self.apply("service_name", |found| fields::service_name(found, "", name, FEATURE_LEVEL));
    }

    /// A prefix of a service name; may be empty.
    pub(crate) fn name_prefix(&mut self, path: &str, prefix: &str) {
        self.characters(path, prefix, bounds::NAME_BYTES_MAX, |c| {
            fields::is_service_name_char(c, FEATURE_LEVEL)
        });
    }

    pub(crate) fn tag(&mut self, path: impl Display, tag: &str) {
        self.apply(path, |found| fields::tag(found, "", tag, FEATURE_LEVEL));
    }

    pub(crate) fn metadata_value(&mut self, path: impl Display, value: &str) {
        self.apply(path, |found| fields::metadata_value(found, "", value, FEATURE_LEVEL));
    }

    /// Validates a namespace and returns it, or the default namespace if it is empty.
    pub(crate) fn namespace(&mut self, namespace: &str) -> String {
        if namespace.is_empty() {
            return bounds::DEFAULT_NAMESPACE.to_owned();
        }
        self.optional_name("namespace", namespace);
        namespace.to_owned()
    }

    /// A required host. Returns it without IPv6 brackets or a trailing dot.
    ///
    /// The state machine resolves other equivalent spellings. Rewriting them here would change the request
    /// hash, and a retry through a node of an earlier release would fail.
    pub(crate) fn host<'a>(&mut self, host: &'a str) -> &'a str {
        let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(address) = bracketed.filter(|address| address.parse::<Ipv6Addr>().is_ok()) {
            return address;
        }
        if host.parse::<IpAddr>().is_ok() {
            return host;
        }
        let name = host.strip_suffix('.').unwrap_or(host);
        if name.contains(':') {
            self.reject("host", "must be a DNS name or an IP address, without a scheme or port");
            return name;
        }
        self.apply("host", |found| {
            fields::name(found, "", name);
            let is_reported = !found.is_empty();
            found.require(is_reported || has_dns_labels(name), "", || {
                "must be a DNS name or an IP address".into()
            });
        });
        name
    }

    /// A required port, either the main one or a named one. Returns 0 if it is invalid.
    pub(crate) fn port(&mut self, path: impl Display, port: u32) -> u16 {
        match u16::try_from(port) {
            Ok(0) => self.reject(path, "is required: 1 to 65535"),
            Ok(port) => return port,
            Err(_) => self.reject(path, format!("must be 1 to 65535, not {port}")),
        }
        0
    }

    /// An instance ID; may be empty.
    pub(crate) fn instance_id(&mut self, path: impl Display, id: &str) {
        self.characters(path, id, bounds::INSTANCE_ID_BYTES_MAX, |c| c.is_ascii_graphic() && c != '/');
    }

    /// Text of at most `max` bytes without control characters.
    pub(crate) fn text(&mut self, path: impl Display, text: &str, max: usize) {
        self.characters(path, text, max, |c| !c.is_control());
    }

    /// A key of 1 to `max` bytes of printable ASCII without spaces.
    pub(crate) fn key(&mut self, path: impl Display, key: &str, max: usize) {
        self.require(!key.is_empty(), &path, "must not be empty");
        self.characters(path, key, max, |c| c.is_ascii_graphic());
    }

    fn characters(&mut self, path: impl Display, text: &str, max: usize, is_allowed: impl Fn(char) -> bool) {
        if let Some(problem) = fields::text_problem(text, max, is_allowed) {
            self.reject(path, problem);
        }
    }

    /// A duration of `min_ms` to `max_ms` whole milliseconds, inclusive. Returns 0 if it is invalid.
    pub(crate) fn duration_ms(&mut self, path: &str, duration: Duration, min_ms: u64, max_ms: u64) -> u64 {
        let millis = duration_ms(duration);
        match millis {
            Some(ms) if (min_ms..=max_ms).contains(&ms) => return ms,
            Some(ms) => self.reject(path, format!("must be {min_ms} ms to {max_ms} ms, not {ms} ms")),
            None => self.reject(
                path,
                format!("must be {min_ms} ms to {max_ms} ms, in whole milliseconds and not negative"),
            ),
        }
        0
    }
}

/// Converts a duration to milliseconds. Returns `None` if it is negative, malformed or has a fraction of a
/// millisecond.
pub fn duration_ms(duration: Duration) -> Option<u64> {
    let seconds = u64::try_from(duration.seconds).ok()?;
    let nanos = u64::try_from(duration.nanos).ok()?;
    if nanos >= 1_000_000_000 || !nanos.is_multiple_of(1_000_000) {
        return None;
    }
    seconds.checked_mul(1_000)?.checked_add(nanos / 1_000_000)
}

/// Escapes and truncates a map key for use in a field path.
pub(crate) fn path_key(key: &str) -> String {
    const MAX_CHARS: usize = 32;
    let mut text: String = key.chars().take(MAX_CHARS).flat_map(char::escape_debug).collect();
    if key.chars().nth(MAX_CHARS).is_some() {
        text.push_str("...");
    }
    text
}

/// Whether every label is valid in DNS. A numeric last label indicates a malformed IPv4 address.
fn has_dns_labels(host: &str) -> bool {
    let label_ok =
        |label: &str| (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-');
    let last = host.rsplit('.').next().unwrap_or(host);
    host.split('.').all(label_ok) && !last.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(check: impl FnOnce(&mut Checker)) -> Vec<BadField> {
        let mut checker = Checker::default();
        check(&mut checker);
        match checker.finish(()) {
            Ok(()) => Vec::new(),
            Err(Error::InvalidField(bad)) => bad,
            Err(other) => panic!("{other}"),
        }
    }

    #[test]
    fn names_follow_the_api_rules() {
        for good in ["a", "A.b-c_9", &"x".repeat(253), "0"] {
            assert_eq!(problems(|checker| checker.name("zone", good)), [], "{good}");
        }
        let long = "x".repeat(254);
        for bad in ["", "-a", "a-", ".", "a/b", "a b", "ä", "a\0", "\u{202e}a", "..", "%2e", &long] {
            assert_eq!(problems(|checker| checker.name("zone", bad)).len(), 1, "{bad:?}");
        }
    }

    #[test]
    fn hosts_are_names_or_addresses() {
        for good in ["localhost", "10.0.0.1", "::1", "2001:db8::7", "a_b.svc.cluster.local", "x-1"] {
            assert_eq!(problems(|checker| assert_eq!(checker.host(good), good)), [], "{good}");
        }
        let long = format!("{}.a", "x".repeat(252));
        for bad in [
            "",
            ".",
            "a..",
            "[a]",
            "[::1]:80",
            "a:80",
            "10.0.0.256",
            "a..b",
            "-a.b",
            "a b",
            "a/b",
            "é",
            "1",
            &long,
        ] {
            assert_eq!(problems(|checker| _ = checker.host(bad)).len(), 1, "{bad:?}");
        }
    }

    #[test]
    fn ports_are_16_bits_and_not_0() {
        assert_eq!(problems(|checker| assert_eq!(checker.port("port", 65_535), 65_535)), []);
        assert_eq!(problems(|checker| assert_eq!(checker.port("port", 0), 0)).len(), 1);
        assert_eq!(problems(|checker| assert_eq!(checker.port("port", 65_536), 0)).len(), 1);
        assert_eq!(problems(|checker| assert_eq!(checker.port("port", u32::MAX), 0)).len(), 1);
    }

    #[test]
    fn durations_are_whole_milliseconds() {
        assert_eq!(duration_ms(Duration { seconds: 15, nanos: 5_000_000 }), Some(15_005));
        for (seconds, nanos) in
            [(-1, 0), (0, -1), (0, 1), (0, 1_000_000_000), (i64::MAX, 0), (i64::MIN, i32::MIN)]
        {
            assert_eq!(duration_ms(Duration { seconds, nanos }), None, "{seconds} {nanos}");
        }
    }

    #[test]
    fn recorded_violations_are_bounded() {
        let found = problems(|checker| (0..100_000).for_each(|_| checker.name("tag", "")));
        assert_eq!(found.len(), MAX_VIOLATIONS);
    }

    #[test]
    fn keys_in_paths_are_escaped_and_truncated() {
        assert_eq!(path_key("grpc"), "grpc");
        assert_eq!(path_key("a\u{0}\u{202e}"), "a\\0\\u{202e}");
        assert!(path_key(&"x".repeat(65_536)).len() < 40);
    }
}
