//! Small templates that pages share. Each escapes its own values.

use askama::Template;
use askama::filters::HtmlSafe;
use jiff::Timestamp;
use registry_state::{Counts, InstanceState};

use crate::format;

/// A symbol of `icons.html`.
#[derive(Template)]
#[template(
    ext = "html",
    source = r##"<svg class="icon" aria-hidden="true"><use href="#icon-{{ self.0 }}"/></svg>"##
)]
pub(crate) struct Icon<'a>(pub(crate) &'a str);

impl HtmlSafe for Icon<'_> {}

/// A status. Its tone selects a color and a symbol.
#[derive(Clone, Copy, Template)]
#[template(ext = "html", source = r#"<span class="badge {{ tone }}">{{ Icon(tone) }}{{ label }}</span>"#)]
pub(crate) struct Badge {
    pub(crate) tone: &'static str,
    pub(crate) label: &'static str,
}

impl HtmlSafe for Badge {}

impl Badge {
    pub(crate) const fn good(label: &'static str) -> Self {
        Self { tone: "good", label }
    }

    pub(crate) const fn warn(label: &'static str) -> Self {
        Self { tone: "warn", label }
    }

    pub(crate) const fn bad(label: &'static str) -> Self {
        Self { tone: "bad", label }
    }

    pub(crate) const fn info(label: &'static str) -> Self {
        Self { tone: "info", label }
    }

    pub(crate) const fn neutral(label: &'static str) -> Self {
        Self { tone: "neutral", label }
    }
}

impl From<InstanceState> for Badge {
    fn from(state: InstanceState) -> Self {
        match state {
            InstanceState::Starting => Self::info("Starting"),
            InstanceState::Up => Self::good("Up"),
            InstanceState::Draining => Self::warn("Draining"),
            InstanceState::Down | InstanceState::Unspecified => Self::bad("Down"),
        }
    }
}

/// The instance states, with their values in URLs and forms.
pub(crate) const STATES: [(&str, InstanceState); 4] = [
    ("up", InstanceState::Up),
    ("starting", InstanceState::Starting),
    ("draining", InstanceState::Draining),
    ("down", InstanceState::Down),
];

pub(crate) fn parse_state(text: &str) -> Option<InstanceState> {
    STATES.into_iter().find(|(value, _)| *value == text).map(|(_, state)| state)
}

/// The `<option>` elements of all states, with one value selected.
#[derive(Template)]
#[template(path = "state_options.html")]
pub(crate) struct StateOptions<'a>(pub(crate) &'a str);

impl HtmlSafe for StateOptions<'_> {}

/// A bar of instances by state.
#[derive(Template)]
#[template(path = "meter.html")]
pub(crate) struct Meter<'a>(pub(crate) &'a Counts);

impl HtmlSafe for Meter<'_> {}

/// A point in time relative to now, with the exact time as a tooltip.
#[derive(Template)]
#[template(
    ext = "html",
    source = r#"<time datetime="{{ at }}" title="{{ at }}">{{ self.relative() }}</time>"#
)]
pub(crate) struct Time {
    at: Timestamp,
}

impl HtmlSafe for Time {}

impl Time {
    pub(crate) fn from_unix_ms(unix_ms: u64) -> Self {
        Self { at: Timestamp::from_second((unix_ms / 1_000).cast_signed()).unwrap_or(Timestamp::MAX) }
    }

    fn relative(&self) -> String {
        let elapsed = Timestamp::now().duration_since(self.at);
        match elapsed.as_secs() {
            -1..=1 => "now".to_owned(),
            2.. => format!("{} ago", format::duration(elapsed.unsigned_abs())),
            _ => format!("in {}", format::duration(elapsed.unsigned_abs())),
        }
    }
}
