//! Terminal colors.

/// Applies colors if they are enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Style {
    /// If false, text is returned unchanged.
    pub(crate) colour: bool,
}

/// The meaning of a value, which determines its color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    /// Healthy.
    Good,
    /// In transition, or worth checking.
    Attention,
    /// Failed or unhealthy.
    Bad,
    /// Neutral.
    Plain,
}

impl Style {
    /// Colors `text` according to `tone`.
    pub(crate) fn tone(self, tone: Tone, text: &str) -> String {
        let code = match tone {
            Tone::Good => "32",
            Tone::Attention => "33",
            Tone::Bad => "31",
            Tone::Plain => return text.to_owned(),
        };
        self.paint(code, text)
    }

    /// The style of headings.
    pub(crate) fn bold(self, text: &str) -> String {
        self.paint("1", text)
    }

    /// The style of remarks.
    pub(crate) fn dim(self, text: &str) -> String {
        self.paint("2", text)
    }

    /// The style of errors.
    pub(crate) fn bad(self, text: &str) -> String {
        self.tone(Tone::Bad, text)
    }

    fn paint(self, code: &str, text: &str) -> String {
        if self.colour { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}
