//! Prints results to standard output, as text, JSON or YAML.

use std::io::{self, Write};

use clap::ValueEnum;
use jaco_client::Staleness;
use jaco_output::printable::Marked;
pub use jaco_output::printable::Printable;
use jaco_output::report::json_warning;

use crate::failure::Failure;
use crate::terminal::{Screen, write_stderr, write_stderr_verbatim};
use crate::text::duration;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Table,
    /// Machine-readable JSON.
    Json,
    /// YAML, readable by both people and programs.
    Yaml,
}

/// Writes views (the printable forms of results) to an output.
pub struct Printer<W: Write> {
    out: W,
    format: Format,
    quiet: bool,
    /// The terminal, or `None` for a pipe.
    screen: Option<Screen>,
    /// The number of stream items printed so far.
    items: usize,
    /// Whether the daemon's responses may be stale.
    staleness: Staleness,
    /// Whether the user was warned that the last response may be stale.
    warned: bool,
}

/// The printer that commands use.
pub type StdoutPrinter = Printer<io::Stdout>;

impl<W: Write> Printer<W> {
    /// Creates a printer. Pass `screen` only if the output is a terminal.
    pub fn new(out: W, format: Format, quiet: bool, screen: Option<Screen>) -> Self {
        Printer { out, format, quiet, screen, items: 0, staleness: Staleness::default(), warned: false }
    }

    /// Flags responses from a node without a quorum, with a warning on standard error and `stale: true` in JSON and
    /// YAML objects.
    #[must_use]
    pub fn with_staleness(self, staleness: Staleness) -> Self {
        Printer { staleness, ..self }
    }

    /// Returns whether the current response may be stale, and warns the user if the previous one was not.
    fn is_stale(&mut self) -> bool {
        let since = self.staleness.get();
        if !self.warned
            && let Some(since) = since
        {
            let text = format!(
                "stale: the connected node has had no quorum for {}, so this result may be outdated",
                duration(since)
            );
            match self.format {
                Format::Table | Format::Yaml => write_stderr(&format!("Warning: {text}")),
                Format::Json => write_stderr_verbatim(&json_warning(Some("stale"), &text)),
            }
        }
        self.warned = since.is_some();
        self.warned
    }

    /// Prints the result of a command.
    pub fn show<V: Printable>(&mut self, view: &V) -> Result<(), Failure> {
        let stale = self.is_stale();
        let text = match self.format {
            Format::Table => self.text(view),
            Format::Json => json_pretty(view, stale)?,
            Format::Yaml => yaml(view, stale)?,
        };
        self.write(&text)
    }

    /// Prints one item of a stream. Each item is one line of text or JSON, and YAML documents are separated by `---`.
    pub fn item<V: Printable>(&mut self, view: &V) -> Result<(), Failure> {
        self.items(std::slice::from_ref(view))
    }

    /// Prints several items with one write.
    pub fn items<V: Printable>(&mut self, views: &[V]) -> Result<(), Failure> {
        self.is_stale();
        let mut text = String::new();
        for view in views {
            text += &match self.format {
                Format::Table => self.screen.as_ref().map_or_else(|| view.table(), |screen| view.on_screen(screen)),
                Format::Json => json_line(view, false)?,
                Format::Yaml => self.separated(&yaml(view, false)?),
            };
            self.items += 1;
        }
        self.write(&text)
    }

    /// Prints the next state of a watch. States are separated by `---`, except in JSON, where each is a line.
    pub fn frame<V: Printable>(&mut self, view: &V) -> Result<(), Failure> {
        let stale = self.is_stale();
        let text = match self.format {
            Format::Table => self.separated(&self.text(view)),
            Format::Json => json_line(view, stale)?,
            Format::Yaml => self.separated(&yaml(view, stale)?),
        };
        self.items += 1;
        self.write(&text)
    }

    fn text<V: Printable>(&self, view: &V) -> String {
        match &self.screen {
            _ if self.quiet => view.quiet(),
            Some(screen) => view.on_screen(screen),
            None => view.table(),
        }
    }

    fn separated(&self, text: &str) -> String {
        if self.items == 0 { text.to_owned() } else { format!("---\n{text}") }
    }

    fn write(&mut self, text: &str) -> Result<(), Failure> {
        self.out.write_all(text.as_bytes())?;
        self.out.flush()?;
        Ok(())
    }
}

/// Serializes a view, adding the `stale` field if `stale` is true. A list cannot have fields, so it never includes one.
fn with_stale<V: Printable, E: std::fmt::Display>(
    view: &V,
    stale: bool,
    plain: impl Fn(&V) -> Result<String, E>,
    marked: impl Fn(&Marked<'_, V>) -> Result<String, E>,
) -> Result<String, Failure> {
    let marked = stale.then(|| marked(&Marked { view, stale })).and_then(Result::ok);
    let mut text = match marked {
        Some(text) => text,
        None => plain(view).map_err(|error| serialization_error(&error))?,
    };
    if !text.ends_with('\n') {
        text.push('\n');
    }
    Ok(text)
}

fn json_pretty<V: Printable>(view: &V, stale: bool) -> Result<String, Failure> {
    with_stale(view, stale, |view| serde_json::to_string_pretty(view), |view| serde_json::to_string_pretty(view))
}

fn json_line<V: Printable>(view: &V, stale: bool) -> Result<String, Failure> {
    with_stale(view, stale, |view| serde_json::to_string(view), |view| serde_json::to_string(view))
}

fn yaml<V: Printable>(view: &V, stale: bool) -> Result<String, Failure> {
    with_stale(view, stale, |view| serde_saphyr::to_string(view), |view| serde_saphyr::to_string(view))
}

fn serialization_error(error: &dyn std::fmt::Display) -> Failure {
    jaco_types::UserError::internal("cannot print the result in this format", error).into()
}

/// Prints help or version text that `cli` has already formatted.
pub fn print_plain(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(())
}

#[cfg(test)]
#[path = "printer/tests.rs"]
mod tests;
