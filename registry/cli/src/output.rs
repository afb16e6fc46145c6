//! Renders API responses as tables, canonical JSON or YAML.

use std::io::{self, IsTerminal as _, Write as _};

use crate::error::Error;

pub(crate) mod backup;
pub(crate) mod human;
pub(crate) mod message;
pub(crate) mod style;
pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod view;
pub(crate) mod watch;

use style::Style;
use view::View;

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable summary
    Table,
    /// Table with additional columns
    Wide,
    /// API response as canonical proto3 JSON; a watch prints one object per line
    Json,
    /// The same structure as YAML; a watch prints one document per message
    Yaml,
    /// Names only, one per line
    Name,
}

/// The options that affect rendering.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rendering {
    pub(crate) format: Format,
    pub(crate) style: Style,
    /// The current Unix time in seconds, for computing ages.
    pub(crate) now_unix_s: i64,
}

/// Rendered output: the result, and remarks that are not part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Printed {
    /// For stdout; ends with a newline unless empty.
    pub(crate) result: String,
    /// For stderr, one line each.
    pub(crate) remarks: Vec<String>,
}

/// Renders a response.
pub(crate) fn render<V: View>(response: &V, rendering: Rendering) -> Result<Printed, Error> {
    let result = match rendering.format {
        Format::Json => message::json_pretty(V::NAME, response.message())?,
        Format::Yaml => message::yaml(V::NAME, response.message())?,
        Format::Name => text::lines(response.names()),
        Format::Table => response.table(rendering, false),
        Format::Wide => response.table(rendering, true),
    };
    let remarks = match rendering.format {
        Format::Table | Format::Wide => response.remarks(rendering),
        Format::Json | Format::Yaml | Format::Name => Vec::new(),
    };
    Ok(Printed { result, remarks })
}

/// A command's stdout and stderr.
#[derive(Debug, Clone)]
pub(crate) struct Screen {
    program_name: String,
    format: Format,
    style: Style,
    error_style: Style,
    /// Whether to show progress, which requires a table format and a terminal on stderr.
    progress: bool,
}

impl Screen {
    /// Uses the standard streams. `colour` is false if the user has disabled colors.
    pub(crate) fn new(program_name: &str, format: Format, colour: bool) -> Self {
        let errors = io::stderr().is_terminal();
        Self {
            program_name: program_name.to_owned(),
            format,
            style: Style { colour: colour && io::stdout().is_terminal() },
            error_style: Style { colour: colour && errors },
            progress: errors && matches!(format, Format::Table | Format::Wide),
        }
    }

    /// The rendering options, with the current time.
    pub(crate) fn rendering(&self) -> Rendering {
        Rendering { format: self.format, style: self.style, now_unix_s: jiff::Timestamp::now().as_second() }
    }

    /// Renders and prints a response.
    pub(crate) fn show<V: View>(&self, response: &V) -> Result<(), Error> {
        let printed = render(response, self.rendering())?;
        self.print(&printed)
    }

    /// Prints the response to a change of the object `name`, such as "revoked token NAME".
    pub(crate) fn show_change(
        &self,
        message_type: &str,
        response: &impl prost::Message,
        change: &str,
        name: &str,
    ) -> Result<(), Error> {
        self.write(&match self.format {
            Format::Json => message::json_pretty(message_type, response)?,
            Format::Yaml => message::yaml(message_type, response)?,
            Format::Name => format!("{}\n", text::clean(name)),
            Format::Table | Format::Wide => format!("{change} {}\n", text::clean(name)),
        })
    }

    /// Prints the result to stdout and the remarks to stderr.
    pub(crate) fn print(&self, printed: &Printed) -> Result<(), Error> {
        self.write(&printed.result)?;
        for remark in &printed.remarks {
            self.remark(remark);
        }
        Ok(())
    }

    /// Writes to stdout and flushes it.
    pub(crate) fn write(&self, text: &str) -> Result<(), Error> {
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| Error::output(&error))
    }

    /// Prints a dimmed informational line to stderr.
    pub(crate) fn remark(&self, line: &str) {
        write_line(io::stderr().lock(), self.error_style.dim(&text::clean(line)));
    }

    /// Prints a warning to stderr, prefixed with the program name.
    pub(crate) fn warn(&self, line: &str) {
        write_line(io::stderr().lock(), format!("{}: {}", self.program_name, text::clean(line)));
    }

    /// Whether the output is a table rather than a machine-readable format.
    pub(crate) fn is_human_readable(&self) -> bool {
        matches!(self.format, Format::Table | Format::Wide)
    }

    /// Prints an error as one line, or as an object with `-o json`.
    pub(crate) fn fail(&self, error: &Error) {
        let text = match self.format {
            Format::Json => error.json(),
            _ => format!("{}: {}", self.error_style.bad(&self.program_name), text::clean(&error.to_string())),
        };
        write_line(io::stderr().lock(), text);
    }

    /// Shows a progress line until the returned guard is dropped, if progress is enabled and the wait is
    /// noticeable.
    pub(crate) fn progress(&self, activity: impl Into<String>) -> Progress {
        Progress::start(self.progress, text::clean(&activity.into()))
    }
}

/// Writes a line with a single call, so that the output of a program under `run` cannot split it. Errors are
/// ignored, because nothing depends on the line.
fn write_line(mut errors: impl io::Write, mut line: String) {
    line.push('\n');
    let _ = errors.write_all(line.as_bytes());
}

/// A terminal line that describes the current wait. Dropping it erases the line.
#[derive(Debug)]
pub(crate) struct Progress {
    task: Option<tokio::task::JoinHandle<()>>,
}

impl Progress {
    /// Most calls finish before a progress line could be read.
    const DELAY: std::time::Duration = std::time::Duration::from_millis(400);

    fn start(shown: bool, activity: String) -> Self {
        let task = shown.then(|| {
            tokio::spawn(async move {
                let started = tokio::time::Instant::now();
                tokio::time::sleep(Self::DELAY).await;
                loop {
                    let line = format!("\r\x1b[K{activity} … {} s", started.elapsed().as_secs());
                    let _ = write!(io::stderr().lock(), "{line}");
                    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                }
            })
        });
        Self { task }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
            let _ = write!(io::stderr().lock(), "\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod golden_access_test;
#[cfg(test)]
mod golden_admin_test;
#[cfg(test)]
mod golden_cluster_test;
#[cfg(test)]
mod golden_test;

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each write separately.
    struct Writes(Vec<Vec<u8>>);

    impl io::Write for &mut Writes {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.push(bytes.to_vec());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn line_is_written_with_a_single_call() {
        let mut writes = Writes(Vec::new());
        write_line(&mut writes, "draining hello/127.0.0.1:80".to_owned());
        assert_eq!(writes.0, [b"draining hello/127.0.0.1:80\n"]);
    }
}
