//! Formats results that are one sentence or one table.

use serde::Serialize;
use serde_json::{Value, json};

use crate::printable::Printable;
use crate::screen::Screen;
use crate::table::Table;

/// A human-readable message, with its machine-readable fields.
#[derive(Debug, Serialize)]
pub struct Sentence {
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    subject: String,
    #[serde(flatten)]
    facts: Value,
}

impl Sentence {
    /// `subject` is all that `--quiet` prints. `facts` holds the JSON fields, typically as a struct from
    /// [`crate::facts`]; its keys are printed in sorted order.
    pub fn new(text: String, subject: impl std::fmt::Display, facts: &impl Serialize) -> Self {
        Sentence { text, subject: subject.to_string(), facts: json!(facts) }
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

/// A human-readable table, with a machine-readable list of objects.
#[derive(Serialize)]
pub struct Listing {
    #[serde(skip)]
    table: Table,
    #[serde(skip)]
    second_table: Option<Table>,
    #[serde(skip)]
    names: String,
    #[serde(skip)]
    notes: Vec<(bool, String)>,
    #[serde(flatten)]
    objects: Value,
}

impl Listing {
    /// `--quiet` prints the first column. `facts` wraps the row objects in the top-level JSON object, typically a
    /// struct from [`crate::facts`].
    pub fn new<Object, Facts: Serialize, const N: usize>(
        facts: impl FnOnce(Vec<Object>) -> Facts,
        headings: [&str; N],
        rows: impl Iterator<Item = (Object, [String; N])>,
    ) -> Self {
        let mut table = Table::new(&headings);
        let mut names = String::new();
        let mut objects = Vec::new();
        for (object, cells) in rows {
            names.extend(cells.first().map(|name| crate::text::one_line(name) + "\n"));
            table.row(cells);
            objects.push(object);
        }
        Listing { table, second_table: None, names, notes: Vec::new(), objects: json!(facts(objects)) }
    }

    /// Adds a second table, unless it has no rows.
    pub fn with_table<const N: usize>(mut self, headings: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Self {
        for cells in rows {
            self.second_table.get_or_insert_with(|| Table::new(&headings)).row(cells);
        }
        self
    }

    /// Adds paragraphs below the table, each with whether it reports a failure.
    pub fn with_notes(self, notes: impl Iterator<Item = (bool, String)>) -> Self {
        Listing { notes: notes.collect(), ..self }
    }
}

impl Printable for Listing {
    fn table(&self) -> String {
        let second = self.second_table.as_ref().map(|table| format!("\n{}", table.render()));
        self.table.render() + &second.unwrap_or_default() + &notes(&self.notes, None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        let second = self.second_table.as_ref().map(|table| format!("\n{}", table.fit(screen)));
        self.table.fit(screen) + &second.unwrap_or_default() + &notes(&self.notes, Some(screen))
    }

    fn quiet(&self) -> String {
        self.names.clone()
    }
}

/// Returns a comma-separated list of names, or a dash if there are none.
pub(super) fn list_or_dash<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    if names.is_empty() { "-".to_owned() } else { names.join(",") }
}

pub(super) fn notes(notes: &[(bool, String)], screen: Option<&Screen>) -> String {
    notes.iter().map(|(failed, text)| super::explain::status_paragraph(*failed, text, screen)).collect()
}
