//! Parses setting values and checks their bounds.

use std::error::Error;

use registry_client::text::closest;
use registry_client::units::{Unitless, parse_count, parse_duration, parse_size};
use serde_json::Value;

use super::keys::{Key, Kind, format_value};
use super::layers::Layers;

impl Layers {
    /// A duration in milliseconds, a size in bytes or a count. Returns the lower bound after an error.
    pub(super) fn number(&mut self, key: &'static Key) -> u64 {
        self.optional_number(key).unwrap_or_else(|| bounds(key.kind).0)
    }

    /// Like [`Self::number`], but `None` if the value is invalid, or is unset and has no default.
    pub(super) fn optional_number(&mut self, key: &'static Key) -> Option<u64> {
        let (value, origin) = self.value(key)?;
        let (min, max) = bounds(key.kind);
        let problem = match parse_number(key.kind, &as_text(&value)) {
            Ok(number) if (min..=max).contains(&number) => return Some(number),
            Ok(_) => {
                let hint = match (key.kind, parse_count(&as_text(&value))) {
                    (Kind::Time { .. }, Ok(_)) => " (a number without a unit means milliseconds)",
                    (Kind::Size { .. }, Ok(_)) => " (a number without a unit means bytes)",
                    _ => "",
                };
                format!(
                    "must be between {} and {}{hint}",
                    format_value(key.kind, min),
                    format_value(key.kind, max)
                )
            }
            Err(error) => error.to_string(),
        };
        self.invalid.push(key.path);
        self.errors.push(format!("{} = {} ({origin}): {problem}", key.path, display_value(&value)));
        None
    }

    /// A string or a choice; `None` if the value is invalid, or is unset and has no default.
    pub(super) fn text(&mut self, key: &'static Key) -> Option<String> {
        let (value, origin) = self.value(key)?;
        if let (Value::String(given), Kind::CaselessChoice(words)) = (&value, key.kind)
            && let Some(word) = words.iter().find(|word| word.eq_ignore_ascii_case(given.trim()))
        {
            return Some((*word).to_owned());
        }
        let problem = match (&value, key.kind) {
            (Value::String(word), Kind::Choice(words) | Kind::CaselessChoice(words))
                if !words.contains(&word.as_str()) =>
            {
                format!("must be one of {}{}", words.join(", "), suggestion(word, words))
            }
            (Value::String(text), _) if !text.is_empty() => return Some(text.clone()),
            _ => "must be a non-empty string".to_owned(),
        };
        self.errors.push(format!("{} = {} ({origin}): {problem}", key.path, display_value(&value)));
        None
    }

    /// A boolean; false if it is unset or invalid.
    pub(super) fn switch(&mut self, key: &'static Key) -> bool {
        let Some((value, origin)) = self.value(key) else { return false };
        match as_text(&value).trim().to_ascii_lowercase().as_str() {
            "true" => true,
            "false" => false,
            _ => {
                let other = display_value(&value);
                self.errors.push(format!("{} = {other} ({origin}): must be true or false", key.path));
                false
            }
        }
    }

    /// A string or number with its own syntax; `None` if it is unset or invalid.
    pub(super) fn parsed<T>(
        &mut self,
        key: &'static Key,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let (value, _) = self.value(key)?;
        parse(as_text(&value).trim()).map_err(|problem| self.reject(key, &problem)).ok()
    }

    /// The valid items of a list.
    pub(super) fn list<T>(&mut self, key: &'static Key, parse: impl Fn(&str) -> Result<T, String>) -> Vec<T> {
        let texts = match self.value(key) {
            Some((Value::Array(items), _)) => items.iter().map(as_text).collect(),
            Some((value, _)) => vec![as_text(&value)],
            None => Vec::new(),
        };
        let mut items = Vec::new();
        for text in texts.iter().flat_map(|text| text.split(',')).flat_map(str::split_whitespace) {
            match parse(text) {
                Ok(item) => items.push(item),
                Err(problem) => self.reject(key, &format!("item {}: {problem}", display_value(&text.into()))),
            }
        }
        items
    }

    /// Records an error, with the value and its origin.
    pub(super) fn reject(&mut self, key: &'static Key, problem: &str) {
        let (value, origin) = self.value(key).unwrap_or_default();
        self.errors.push(format!("{} = {} ({origin}): {problem}", key.path, display_value(&value)));
    }

    fn value(&self, key: &'static Key) -> Option<(Value, String)> {
        if let Some(given) = self.given.get(key.path) {
            return Some((given.value.clone(), given.origin.clone()));
        }
        let default = (!key.default.is_empty()).then(|| Value::String(key.default.to_owned()))?;
        Some((default, "the default".to_owned()))
    }
}

fn bounds(kind: Kind) -> (u64, u64) {
    match kind {
        Kind::Time { min, max } | Kind::Size { min, max } | Kind::Count { min, max } => (min, max),
        _ => (0, 0),
    }
}

fn parse_number(kind: Kind, text: &str) -> Result<u64, Box<dyn Error>> {
    Ok(match kind {
        Kind::Time { .. } => {
            let duration = parse_duration(text, Unitless::Milliseconds)?.value;
            if !duration.subsec_nanos().is_multiple_of(1_000_000) {
                return Err("must be a whole number of milliseconds".into());
            }
            duration.as_millis().try_into().unwrap_or(u64::MAX)
        }
        Kind::Size { .. } => parse_size(text)?.value,
        _ => parse_count(text)?,
    })
}

/// The value without quotes, so that `8080` and `"8080"` parse alike.
pub(super) fn as_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The value for an error message: unquoted, on one line and truncated.
pub(super) fn display_value(value: &Value) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.to_string() };
    let text: String = as_text(value).chars().map(escape).collect();
    if text.chars().count() <= 80 { text } else { text.chars().take(77).chain("...".chars()).collect() }
}

/// An error message suffix that suggests a near match; empty if there is none.
pub(super) fn suggestion(word: &str, known: &[&str]) -> String {
    closest(word, known.iter().copied()).map(|near| format!(" (did you mean {near}?)")).unwrap_or_default()
}
