//! Rules for the values of single fields. Each function records at most one violation for its field.

use std::net::Ipv6Addr;

use super::Violations;
use crate::feature::Feature;
use crate::instance::InstanceState;
use crate::limits::*;

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.')
}

/// Whether `c` may appear in a service name at a feature level.
pub fn is_service_name_char(c: char, level: u32) -> bool {
    is_name_char(c) || (matches!(c, ':' | '@') && Feature::QualifiedServiceNames.is_enabled_at(level))
}

/// The problem with the size or the characters of a value, if any.
pub fn text_problem(value: &str, bytes_max: usize, is_allowed: impl Fn(char) -> bool) -> Option<String> {
    if value.len() > bytes_max {
        return Some(format!("must be at most {bytes_max} bytes, got {}", value.len()));
    }
    let (offset, c) = value.char_indices().find(|(_, c)| !is_allowed(*c))?;
    // The code point exposes look-alikes such as a typographic hyphen.
    let code_point = if c.is_ascii() { String::new() } else { format!("U+{:04X}, ", u32::from(c)) };
    Some(format!("must not contain {c:?} ({code_point}at byte {offset})"))
}

pub(crate) fn required_problem(
    value: &str,
    bytes_max: usize,
    is_allowed: impl Fn(char) -> bool,
) -> Option<String> {
    if value.is_empty() { Some("is required".into()) } else { text_problem(value, bytes_max, is_allowed) }
}

fn name_problem(value: &str, is_allowed: impl Fn(char) -> bool) -> Option<String> {
    required_problem(value, NAME_BYTES_MAX, is_allowed).or_else(|| {
        // Dubbo leaves the version and group empty if they are unset: `providers:com.example.Cart::`.
        let mut ends =
            value.chars().next().into_iter().chain(value.trim_end_matches(':').chars().next_back());
        let c = ends.find(|c| !c.is_ascii_alphanumeric())?;
        Some(format!("must begin and end with a letter or digit, not {c:?}"))
    })
}

pub(crate) fn report(violations: &mut Violations, field: &str, problem: Option<String>) {
    violations.require(problem.is_none(), field, || problem.unwrap_or_default());
}

/// The name of a namespace, zone or port.
pub fn name(violations: &mut Violations, field: &str, value: &str) {
    report(violations, field, name_problem(value, is_name_char));
}

/// A service name at a feature level.
pub fn service_name(violations: &mut Violations, field: &str, value: &str, level: u32) {
    report(violations, field, name_problem(value, |c| is_service_name_char(c, level)));
}

/// A tag at a feature level.
pub fn tag(violations: &mut Violations, field: &str, value: &str, level: u32) {
    let bytes_max = if Feature::LongTags.is_enabled_at(level) { TAGS_TOTAL_BYTES_MAX } else { TAG_BYTES_MAX };
    violations.require(!value.is_empty(), field, || "must not be empty".into());
    text(violations, field, value, bytes_max);
}

/// A metadata value at a feature level.
pub fn metadata_value(violations: &mut Violations, field: &str, value: &str, level: u32) {
    // The common case. Without an early exit, the compiler vectorizes this loop.
    let is_printable_ascii = value.bytes().fold(true, |all, byte| all & (b' '..=b'~').contains(&byte));
    if is_printable_ascii && value.len() <= METADATA_BYTES_MAX {
        return;
    }
    let multiline = Feature::MultilineMetadata.is_enabled_at(level);
    let is_allowed = |c: char| !c.is_control() || (multiline && matches!(c, '\n' | '\r' | '\t'));
    report(violations, field, text_problem(value, METADATA_BYTES_MAX, is_allowed));
}

/// An optional name.
pub fn name_or_empty(violations: &mut Violations, field: &str, value: &str) {
    if !value.is_empty() {
        name(violations, field, value);
    }
}

/// An instance ID.
pub fn instance_id(violations: &mut Violations, field: &str, value: &str) {
    let problem = required_problem(value, INSTANCE_ID_BYTES_MAX, |c| c.is_ascii_graphic() && c != '/');
    report(violations, field, problem);
}

/// A host: DNS name or IP address, without port and brackets.
pub fn host(violations: &mut Violations, field: &str, value: &str) {
    if !value.contains(':') {
        return name(violations, field, value);
    }
    violations.require(value.parse::<Ipv6Addr>().is_ok(), field, || {
        format!("must be a DNS name or an IP address without a port or brackets, got {}", quoted(value))
    });
}

/// A port.
pub fn port(violations: &mut Violations, field: &str, value: u32) {
    violations.require((1..=PORT_MAX).contains(&value), field, || {
        format!("must be between 1 and {PORT_MAX}, got {value}")
    });
}

/// An optional weight.
pub fn weight(violations: &mut Violations, field: &str, value: Option<u32>) {
    let value = value.unwrap_or(0);
    violations.require(value <= WEIGHT_MAX, field, || format!("must be at most {WEIGHT_MAX}, got {value}"));
}

/// An optional state. Returns the state, or `Unspecified` if it is unknown.
pub fn state_or_unspecified(violations: &mut Violations, field: &str, value: i32) -> InstanceState {
    let state = InstanceState::try_from(value);
    violations.require(state.is_ok(), field, || format!("unknown state {value}"));
    state.unwrap_or(InstanceState::Unspecified)
}

/// A required state.
pub fn state(violations: &mut Violations, field: &str, value: i32) {
    let state = InstanceState::try_from(value).unwrap_or(InstanceState::Unspecified);
    violations.require(state != InstanceState::Unspecified, field, || {
        "must be STARTING, UP, DRAINING or DOWN".into()
    });
}

/// An optional lease TTL in milliseconds.
pub fn lease_ttl(violations: &mut Violations, field: &str, ttl_ms: Option<u64>) {
    let fits = ttl_ms.is_none_or(|ttl| ttl == 0 || (TTL_MS_MIN..=TTL_MS_MAX).contains(&ttl));
    violations.require(fits, field, || "must be 0 (permanent) or 1 s to 1 h, in whole milliseconds".into());
}

/// An optional override TTL in milliseconds.
pub fn override_ttl(violations: &mut Violations, field: &str, ttl_ms: Option<u64>) {
    let fits = ttl_ms.is_none_or(|ttl| (OVERRIDE_TTL_MS_MIN..=OVERRIDE_TTL_MS_MAX).contains(&ttl));
    violations.require(fits, field, || "must be 1 s to 90 d".into());
}

/// Text without control characters.
pub fn text(violations: &mut Violations, field: &str, value: &str, bytes_max: usize) {
    report(violations, field, text_problem(value, bytes_max, |c| !c.is_control()));
}

/// Number of elements.
pub fn count(violations: &mut Violations, field: &str, len: usize, max: usize) {
    violations.require(len <= max, field, || format!("has {len} elements, at most {max} are allowed"));
}

/// A metadata key.
pub fn metadata_key(violations: &mut Violations, field: &str, key: &str) {
    let problem = required_problem(key, METADATA_KEY_BYTES_MAX, |c| c.is_ascii_graphic());
    report(violations, field, problem.map(|problem| format!("key {problem}")));
}

/// `request_id.client`.
pub fn client(violations: &mut Violations, field: &str, value: &str) {
    report(
        violations,
        field,
        required_problem(value, CLIENT_BYTES_MAX, |c| c.is_ascii_graphic() || c == ' '),
    );
}

/// Truncates and escapes a value for an error message.
pub(super) fn shown(value: &str) -> String {
    const SHOWN_CHARS: usize = 40;
    let mut short: String = value.chars().take(SHOWN_CHARS).flat_map(char::escape_debug).collect();
    if value.chars().nth(SHOWN_CHARS).is_some() {
        short.push('…');
    }
    short
}

/// Like [`shown`], but independent of the compiler's Unicode tables, for rejections that are replicated.
pub(crate) fn shown_ascii(value: &str) -> String {
    value.chars().flat_map(char::escape_default).take(64).collect()
}

fn quoted(value: &str) -> String {
    format!("\"{}\"", shown(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_rejected(check: impl FnOnce(&mut Violations)) -> bool {
        let mut violations = Violations::new();
        check(&mut violations);
        !violations.is_empty()
    }

    #[test]
    fn names_have_limited_length_and_alphanumeric_ends() {
        for good in ["a", "A-1_b.c", "0", &"n".repeat(253)] {
            assert!(!is_rejected(|v| name(v, "", good)), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "a/b", "ä", "a\0b", &"n".repeat(254)] {
            assert!(is_rejected(|v| name(v, "", bad)), "{bad}");
        }
    }

    #[test]
    fn hosts_are_names_or_addresses_without_brackets() {
        for good in ["localhost", "10.0.0.1", "2001:db8::1", "::1", "::ffff:10.0.0.1", "my_host.example"] {
            assert!(!is_rejected(|v| host(v, "", good)), "{good}");
        }
        for bad in ["", "[::1]", "host:80", ":", "a b", "host/", "fe80::1%eth0"] {
            assert!(is_rejected(|v| host(v, "", bad)), "{bad}");
        }
    }

    #[test]
    fn ids_text_and_clients_reject_unprintable_characters() {
        assert!(!is_rejected(|v| instance_id(v, "", "[::1]:80")));
        for bad in ["", "a b", "a/b", "a\n", "ä"] {
            assert!(is_rejected(|v| instance_id(v, "", bad)), "{bad}");
        }
        assert!(!is_rejected(|v| text(v, "", "größer als", 20)));
        assert!(is_rejected(|v| text(v, "", "line\nbreak", 20)) && is_rejected(|v| text(v, "", "ä", 1)));
        assert!(!is_rejected(|v| client(v, "", "my program 1")) && is_rejected(|v| client(v, "", "")));
    }

    #[test]
    fn ttls_have_lower_and_upper_bounds() {
        for good in [None, Some(0), Some(1_000), Some(3_600_000)] {
            assert!(!is_rejected(|v| lease_ttl(v, "", good)), "{good:?}");
        }
        for bad in [Some(1), Some(999), Some(3_600_001), Some(u64::MAX)] {
            assert!(is_rejected(|v| lease_ttl(v, "", bad)), "{bad:?}");
        }
        assert!(
            is_rejected(|v| override_ttl(v, "", Some(0)))
                && !is_rejected(|v| override_ttl(v, "", Some(1_000)))
        );
    }

    #[test]
    fn error_descriptions_are_short_and_printable() {
        let mut violations = Violations::new();
        name(&mut violations, "zone", &format!("{}\n{}", "a".repeat(10), "b".repeat(240)));
        let found = violations.into_result().unwrap_err();
        assert_eq!(found[0].field, "zone");
        assert!(found[0].description.len() < 200 && found[0].description.contains("\\n"));
    }
}
