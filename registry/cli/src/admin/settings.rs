//! Parses and formats cluster settings, under their names in the configuration file.

use std::time::Duration;

use registry_client::text::closest;
use registry_client::units::{Unitless, parse_duration};
use registry_proto::internal::{ClusterSettings, MembershipOwner};

use crate::args::value::{self, unquote};
use crate::output::human::std_duration;

/// One setting.
pub(crate) struct Key {
    /// The name in `cluster_settings` of the configuration file.
    pub(crate) name: &'static str,
    /// The field path in AdminService errors.
    path: &'static str,
    /// The description shown with `-o wide`.
    pub(crate) meaning: &'static str,
    get: fn(&ClusterSettings) -> Value,
    set: fn(&mut ClusterSettings, &str) -> Result<(), String>,
}

/// A value, tagged with its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Value {
    Time(Duration),
    Bytes(u64),
    Count(u64),
    Switch(bool),
    Owner(MembershipOwner),
}

/// Declares a setting with its format and its field in the message.
macro_rules! key {
    ($name:literal, $path:literal, $kind:ident, $($field:ident).+, $meaning:literal) => {
        Key {
            name: $name,
            path: $path,
            meaning: $meaning,
            get: |settings| kinds::$kind::show(&key!(@get settings, $($field).+)),
            set: |settings, text| {
                key!(@set settings, $($field).+, kinds::$kind::parse(text)?);
                Ok(())
            },
        }
    };
    (@get $settings:ident, $field:ident) => { $settings.$field };
    (@get $settings:ident, $group:ident.$field:ident) => {
        $settings.$group.unwrap_or_default().$field
    };
    (@set $settings:ident, $field:ident, $value:expr) => { $settings.$field = $value };
    (@set $settings:ident, $group:ident.$field:ident, $value:expr) => {
        $settings.$group.get_or_insert_default().$field = $value
    };
}

/// All settings in display order. The registry validates their ranges and reports every violation.
#[rustfmt::skip]
pub(crate) const KEYS: [Key; 17] = [
    key!("default_ttl", "default_ttl", time, default_ttl, "lease TTL for registrations that specify none"),
    key!("guard.enabled", "guard.enabled", switch, guard.enabled, "enables mass-expiry protection"),
    key!("guard.min_leases", "guard.min_leases", count_u32, guard.min_leases, "minimum number of overdue leases that triggers protection"),
    key!("guard.percent", "guard.percent", count_u32, guard.percent, "percentage of a service's leases that must be overdue"),
    key!("guard.hold", "guard.hold", time, guard.hold, "maximum duration of protection"),
    key!("dead_member_after", "dead_member_after", time, dead_member_after, "time before an unreachable member is marked dead"),
    key!("promote_after", "promote_after", time, promote_after, "time a learner must stay caught up before promotion"),
    key!("admission_timeout", "admission_timeout", time, admission_timeout, "time allowed for an admitted node to join"),
    key!("history.events", "history.max_events", count, history.max_events, "maximum number of events retained for resuming watches"),
    key!("history.bytes", "history.max_bytes", bytes, history.max_bytes, "maximum total size of retained events"),
    key!("quotas.instances", "quotas.instances", count, quotas.instances, "maximum number of instances"),
    key!("quotas.services", "quotas.services", count, quotas.services, "maximum number of services"),
    key!("quotas.instances_per_service", "quotas.instances_per_service", count, quotas.instances_per_service, "maximum number of instances per service"),
    key!("quotas.overrides", "quotas.overrides", count, quotas.overrides, "maximum number of overrides"),
    key!("quotas.user_data_bytes", "quotas.user_data_bytes", bytes, quotas.user_data_bytes, "maximum total size of names, metadata and tags"),
    key!("membership_owner", "membership_owner", owner, membership_owner, "membership manager: autopilot, operator or manual"),
    key!("voters_target", "voters_target", count_u32, voters_target, "desired number of voters"),
];

/// Formatting and parsing for each kind of value.
mod kinds {
    use super::*;

    pub(super) mod time {
        use super::*;
        pub(crate) fn show(value: &Option<prost_types::Duration>) -> Value {
            Value::Time(value.as_ref().map(std_duration).unwrap_or_default())
        }
        pub(crate) fn parse(text: &str) -> Result<Option<prost_types::Duration>, String> {
            let time = value::duration(text)?;
            prost_types::Duration::try_from(time).map(Some).map_err(|_| "the duration is too long".to_owned())
        }
    }

    pub(super) mod bytes {
        use super::*;
        pub(crate) fn show(value: &u64) -> Value {
            Value::Bytes(*value)
        }
        pub(crate) fn parse(text: &str) -> Result<u64, String> {
            value::size(text)
        }
    }

    pub(super) mod count {
        use super::*;
        pub(crate) fn show(value: &u64) -> Value {
            Value::Count(*value)
        }
        pub(crate) fn parse(text: &str) -> Result<u64, String> {
            value::number(text)
        }
    }

    pub(super) mod count_u32 {
        use super::*;
        pub(crate) fn show(value: &u32) -> Value {
            Value::Count((*value).into())
        }
        pub(crate) fn parse(text: &str) -> Result<u32, String> {
            value::number_in(text, 0..=u32::MAX)
        }
    }

    pub(super) mod switch {
        use super::*;
        pub(crate) fn show(value: &bool) -> Value {
            Value::Switch(*value)
        }
        pub(crate) fn parse(text: &str) -> Result<bool, String> {
            unquote(text).to_ascii_lowercase().parse().map_err(|_| "expected true or false".to_owned())
        }
    }

    pub(super) mod owner {
        use super::*;
        pub(crate) fn show(value: &i32) -> Value {
            Value::Owner(MembershipOwner::try_from(*value).unwrap_or_default())
        }
        pub(crate) fn parse(text: &str) -> Result<i32, String> {
            let owner = match unquote(text).to_ascii_lowercase().as_str() {
                "autopilot" => MembershipOwner::Autopilot,
                "operator" => MembershipOwner::Operator,
                "manual" => MembershipOwner::Manual,
                _ => return Err("expected autopilot, operator or manual".to_owned()),
            };
            Ok(owner.into())
        }
    }
}

const UNITS: [(&str, u64); 3] = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

impl Key {
    /// Formats the value in a form that `settings set` accepts.
    pub(crate) fn show(&self, settings: &ClusterSettings) -> String {
        match (self.get)(settings) {
            Value::Time(time) => exact_time(time),
            Value::Bytes(bytes) => {
                let unit = UNITS.iter().find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit));
                unit.map_or_else(|| bytes.to_string(), |(name, unit)| format!("{}{name}", bytes / unit))
            }
            Value::Count(number) => number.to_string(),
            Value::Switch(on) => on.to_string(),
            Value::Owner(MembershipOwner::Unspecified) => "-".to_owned(),
            Value::Owner(owner) => {
                owner.as_str_name().trim_start_matches("MEMBERSHIP_OWNER_").to_ascii_lowercase()
            }
        }
    }
}

/// Formats a duration in the largest unit that represents it exactly: "90s", "5min", "1500ms".
fn exact_time(time: Duration) -> String {
    match (time.as_secs(), time.subsec_nanos()) {
        (0, 0) => "0s".to_owned(),
        (_, nanos) if nanos != 0 => format!("{}ms", time.as_millis()),
        (seconds, _) if seconds.is_multiple_of(3_600) => format!("{}h", seconds / 3_600),
        (seconds, _) if seconds.is_multiple_of(60) => format!("{}min", seconds / 60),
        (seconds, _) => format!("{seconds}s"),
    }
}

/// An invalid `KEY=VALUE` argument: the key and the reason.
pub(crate) type Problem = (String, String);

fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name || key.path == name)
}

fn unknown(name: &str) -> String {
    let names = KEYS.iter().map(|key| key.name);
    let groups = names.clone().filter_map(|name| Some(name.split_once('.')?.0));
    let in_group = names.clone().find(|known| known.split_once('.').is_some_and(|(_, last)| last == name));
    match in_group.or_else(|| closest(name, names.chain(groups).filter(|known| *known != name))) {
        Some(similar) => format!("no such setting (did you mean {similar:?}?)"),
        None => "no such setting; `settings get` lists them".to_owned(),
    }
}

/// A warning if `text` is a duration that would mean something else in the configuration file.
pub(crate) fn unitless_warning(name: &str, text: &str) -> Option<String> {
    let is_duration = matches!((find(name)?.get)(&ClusterSettings::default()), Value::Time(_));
    let parsed = parse_duration(unquote(text), Unitless::Seconds).ok()?;
    (is_duration && parsed.unitless && !parsed.value.is_zero()).then(|| {
        format!(
            "{name}={text} has no unit and is read as seconds, but the configuration file would read it as \
             milliseconds; write {name}={}",
            exact_time(parsed.value)
        )
    })
}

/// Applies `KEY=VALUE` changes, and reports all problems together.
pub(crate) fn apply(
    settings: &ClusterSettings,
    changes: &[(String, String)],
) -> Result<ClusterSettings, Vec<Problem>> {
    let mut settings = *settings;
    let mut problems = Vec::new();
    for (index, (name, text)) in changes.iter().enumerate() {
        let outcome = match find(name) {
            None => Err(unknown(name)),
            Some(_) if changes[..index].iter().any(|(earlier, _)| earlier == name) => {
                Err("specified more than once".to_owned())
            }
            Some(key) => (key.set)(&mut settings, text).map_err(|problem| format!("{text:?}: {problem}")),
        };
        if let Err(problem) = outcome {
            problems.push((name.clone(), problem));
        }
    }
    if problems.is_empty() { Ok(settings) } else { Err(problems) }
}

/// Selects settings by name or group, or all if `prefixes` is empty. Reports prefixes that match nothing.
pub(crate) fn select(prefixes: &[String]) -> Result<Vec<&'static Key>, Vec<Problem>> {
    let matches_prefix = |key: &Key, prefix: &str| {
        let rest = key.name.strip_prefix(prefix).or_else(|| key.path.strip_prefix(prefix));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.') || prefix.ends_with('.'))
    };
    let unmatched: Vec<Problem> = prefixes
        .iter()
        .filter(|prefix| !KEYS.iter().any(|key| matches_prefix(key, prefix)))
        .map(|prefix| (prefix.clone(), unknown(prefix)))
        .collect();
    if !unmatched.is_empty() {
        return Err(unmatched);
    }
    let wanted =
        |key: &&Key| prefixes.is_empty() || prefixes.iter().any(|prefix| matches_prefix(key, prefix));
    Ok(KEYS.iter().filter(wanted).collect())
}

/// Converts a field path in a registry error to the name of the setting.
pub(crate) fn key_of(path: &str) -> String {
    let bare = path.strip_prefix("settings.").unwrap_or(path);
    let bare = bare.strip_suffix("_ms").unwrap_or(bare);
    KEYS.iter().find(|key| key.path == bare).map_or_else(|| bare.to_owned(), |key| key.name.to_owned())
}

#[cfg(test)]
#[path = "settings_test.rs"]
pub(crate) mod tests;
