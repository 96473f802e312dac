//! Defines the traits that command results implement to be printed.

use std::fmt::Display;

use serde::Serialize;

use crate::screen::Screen;
use crate::table::Table;

/// A result that a command prints. Its serialized form is the JSON and YAML output: fields keep the documented order,
/// and maps are sorted.
pub trait Printable: Serialize {
    /// Returns the text for a pipe or a file. Every line ends with a newline, and nothing is truncated.
    fn table(&self) -> String;

    /// Returns the text for a terminal. The default wraps the piped text. A view with tables overrides this to fit the
    /// tables to the terminal and wrap the remaining text. User-supplied text is left unchanged. Nothing may be
    /// truncated, because users copy names, commands, tokens and fingerprints.
    fn on_screen(&self, screen: &Screen) -> String {
        screen.wrap(&self.table())
    }

    /// Returns only the essential value, for `--quiet`. Every line ends with a newline.
    fn quiet(&self) -> String;
}

/// A result whose text is one table.
pub trait Tabular: Serialize {
    /// Whether, on a terminal, the last column wraps within the column instead of moving below its row.
    const WRAPS_LAST_COLUMN: bool = false;

    fn layout(&self) -> Table;

    /// Returns what `--quiet` prints for each row.
    fn quiet_values(&self) -> impl Iterator<Item = impl Display>;
}

impl<T: Tabular> Printable for T {
    fn table(&self) -> String {
        self.layout().render()
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if T::WRAPS_LAST_COLUMN { self.layout().fit_and_wrap(screen) } else { self.layout().fit(screen) }
    }

    fn quiet(&self) -> String {
        self.quiet_values().map(|value| format!("{value}\n")).collect()
    }
}

/// A view followed by a `stale` field, for responses from a node that has no quorum.
#[derive(Serialize)]
pub struct Marked<'a, V> {
    #[serde(flatten)]
    pub view: &'a V,
    pub stale: bool,
}
