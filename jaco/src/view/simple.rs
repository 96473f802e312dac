//! Formats results that are one sentence or one table.

use serde::Serialize;
use serde_json::{Map, Value};

use crate::printer::Printable;
use crate::table::Table;
use crate::terminal::Screen;

/// A text for people, and its facts for programs.
#[derive(Debug, Serialize)]
pub struct Sentence {
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    subject: String,
    #[serde(flatten)]
    facts: Map<String, Value>,
}

impl Sentence {
    /// `subject` is the first fact, and all that `--quiet` prints.
    pub fn new(text: String, key: &str, subject: impl std::fmt::Display) -> Self {
        Sentence { text, subject: subject.to_string(), facts: Map::new() }.with(key, subject.to_string())
    }

    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.facts.insert(key.to_owned(), value.into());
        self
    }
}

impl Printable for Sentence {
    fn table(&self) -> String {
        format!("{}\n", self.text)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.subject)
    }
}

/// A table for people, and a list of objects for programs.
#[derive(Serialize)]
pub struct Listing {
    #[serde(skip)]
    table: Table,
    #[serde(skip)]
    names: String,
    #[serde(skip)]
    notes: Vec<(bool, String)>,
    #[serde(flatten)]
    objects: Map<String, Value>,
}

impl Listing {
    /// `--quiet` prints the first column.
    pub fn new<const N: usize>(
        key: &str,
        headings: [&str; N],
        rows: impl Iterator<Item = (Value, [String; N])>,
    ) -> Self {
        let (mut table, mut names, mut objects) = (Table::new(&headings), String::new(), Vec::new());
        for (object, cells) in rows {
            names.extend(cells.first().map(|name| crate::text::one_line(name) + "\n"));
            table.row(cells);
            objects.push(object);
        }
        Listing { table, names, notes: Vec::new(), objects: Map::from_iter([(key.to_owned(), objects.into())]) }
    }

    /// Adds paragraphs below the table, each with whether it tells of a failure.
    pub fn with_notes(self, notes: impl Iterator<Item = (bool, String)>) -> Self {
        Listing { notes: notes.collect(), ..self }
    }
}

impl Printable for Listing {
    fn table(&self) -> String {
        self.table.render() + &notes(&self.notes, None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.table.fit(screen) + &notes(&self.notes, Some(screen))
    }

    fn quiet(&self) -> String {
        self.names.clone()
    }
}

/// Names with commas between them, or a dash.
pub(super) fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    if names.is_empty() { "-".to_owned() } else { names.join(",") }
}

pub(super) fn notes(notes: &[(bool, String)], screen: Option<&Screen>) -> String {
    notes.iter().map(|(failed, text)| super::explain::marked(*failed, text, screen)).collect()
}
