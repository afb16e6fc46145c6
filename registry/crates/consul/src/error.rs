//! The error of every parser in this crate.

use std::fmt;

/// Invalid or unsupported input. The message names the field and the cause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadRequest(String);

pub(crate) type Result<T> = std::result::Result<T, BadRequest>;

impl BadRequest {
    pub(crate) fn new(field: &str, problem: impl fmt::Display) -> Self {
        Self(format!("{field}: {problem}"))
    }
}

/// Quotes and shortens client input for an error message.
pub fn quoted(text: &str) -> String {
    let shown = &text[..text.floor_char_boundary(80)];
    format!("{shown:?}{}", if shown.len() < text.len() { "..." } else { "" })
}
