//! Formats plain tables: a header line, and columns that are separated by blanks.
//!
//! There are no borders and no trailing blanks. In a pipe a table is as wide as it needs to be;
//! on a terminal its cells are cut until it fits, or its last column is wrapped.

use console::{measure_text_width, truncate_str};

use crate::screen::{Screen, Tone};
use crate::text::one_line;
use crate::wrap::wrap;

/// Blanks between two columns in a pipe.
const GAP: usize = 3;

/// Blanks between two columns on a terminal, which has little room.
const NARROW_GAP: usize = 2;

/// A table that is being filled.
#[derive(Debug)]
pub struct Table {
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(headings: &[&str]) -> Self {
        Table { headings: headings.iter().map(|heading| (*heading).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row. Control characters in its cells become blanks.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.map(|cell| one_line(&cell)).into());
    }

    /// The text for a terminal, or without one for a pipe.
    pub fn text(&self, screen: Option<&Screen>) -> String {
        screen.map_or_else(|| self.render(), |screen| self.fit(screen))
    }

    /// The text for a pipe. Every line ends with a line break.
    pub fn render(&self) -> String {
        let widths = self.widths();
        self.lines().map(|cells| line(cells.iter().map(|cell| (cell.clone(), None)), &widths, GAP, None)).collect()
    }

    /// The text for a terminal: bold headings, coloured states, and no line longer than the screen is wide.
    pub fn fit(&self, screen: &Screen) -> String {
        self.painted(&self.fit_widths(&self.widths(), screen), screen)
    }

    /// The same for a table whose last column must be read whole: a long cell there goes on in the next lines.
    pub fn fit_and_wrap(&self, screen: &Screen) -> String {
        let mut wanted = self.widths();
        let whole = wanted.pop();
        wanted.extend(self.headings.last().map(|heading| measure_text_width(heading)));
        let mut widths = self.fit_widths(&wanted, screen);
        widths.pop();
        widths.extend(whole);
        wrap(&self.painted(&widths, screen), screen.columns)
    }

    fn fit_widths(&self, wanted: &[usize], screen: &Screen) -> Vec<usize> {
        let gaps = NARROW_GAP * self.headings.len().saturating_sub(1);
        fitted(wanted, screen.columns.saturating_sub(gaps))
    }

    /// The lines for a terminal, with the cells cut to these widths.
    fn painted(&self, widths: &[usize], screen: &Screen) -> String {
        let tones = |row: usize, column: usize, cell: &str| {
            let is_state =
                self.headings.get(column).is_some_and(|heading| matches!(heading.as_str(), "STATE" | "STATUS"));
            match row {
                0 => Some(Tone::Heading),
                _ if is_state => Tone::of_state(cell),
                _ => None,
            }
        };
        let line = |(row, cells): (usize, &Vec<String>)| {
            let cells = cells.iter().zip(widths).enumerate();
            let cells = cells.map(|(column, (cell, width))| (clipped(cell, *width), tones(row, column, cell)));
            line(cells, widths, NARROW_GAP, Some(screen))
        };
        self.lines().enumerate().map(line).collect()
    }

    fn lines(&self) -> impl Iterator<Item = &Vec<String>> {
        std::iter::once(&self.headings).chain(&self.rows)
    }

    fn widths(&self) -> Vec<usize> {
        let cells = |column: usize| self.lines().filter_map(move |line| line.get(column));
        let width = |column: usize| cells(column).map(|cell| measure_text_width(cell)).max();
        (0..self.headings.len()).map(|column| width(column).unwrap_or_default()).collect()
    }
}

/// One line of cells that are no wider than their columns.
fn line(
    cells: impl Iterator<Item = (String, Option<Tone>)>,
    widths: &[usize],
    gap: usize,
    screen: Option<&Screen>,
) -> String {
    let mut line = String::new();
    // Blanks are written before the next cell that has text, so that no line ends with them.
    let mut blanks = 0;
    for ((cell, tone), width) in cells.zip(widths) {
        let length = measure_text_width(&cell);
        if length > 0 {
            line.extend(std::iter::repeat_n(' ', blanks));
            blanks = 0;
            match (screen, tone) {
                (Some(screen), Some(tone)) => line.push_str(&screen.paint(tone, &cell)),
                (Some(_) | None, _) => line.push_str(&cell),
            }
        }
        blanks += width.saturating_sub(length) + gap;
    }
    line.push('\n');
    line
}

/// Column widths that fit into `room`. The widest column shrinks first; of equal ones the last. The first column has
/// the names of the rows, so it may stay one and a half times as wide as the others.
fn fitted(wanted: &[usize], room: usize) -> Vec<usize> {
    let mut widths: Vec<usize> = wanted.iter().map(|width| (*width).min(room)).collect();
    for _ in room..widths.iter().sum() {
        let weight = |column: usize, width: usize| width * if column == 0 { 2 } else { 3 };
        let widest = widths.iter_mut().enumerate().max_by_key(|(column, width)| weight(*column, **width));
        if let Some((_, widest)) = widest.filter(|(_, width)| **width > 1) {
            *widest -= 1;
        }
    }
    widths
}

/// A cell cut to a width. Sentences lose their end. Names lose their middle, as they often
/// differ only at the end: `-web-10`, `:1.27`.
fn clipped(cell: &str, width: usize) -> String {
    if measure_text_width(cell) <= width || cell.contains(' ') {
        return truncate_str(cell, width, "…").into_owned();
    }
    let room = width.saturating_sub(1) / 2;
    let begins = cell.char_indices().map(|(begin, _)| begin);
    let tail = begins.filter_map(|begin| cell.get(begin..)).find(|tail| measure_text_width(tail) <= room);
    let tail = tail.unwrap_or_default();
    let head = truncate_str(cell, width.saturating_sub(1 + measure_text_width(tail)), "");
    format!("{head}…{tail}")
}

/// The cell for a value, or `-` if there is none.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_nothing_trails() {
        let mut table = Table::new(&["NAME", "REASON"]);
        table.row(["a-long-name".into(), String::new()]);
        table.row(["b".into(), "line\nend".into()]);
        assert_eq!(table.render(), "NAME          REASON\na-long-name\nb             line end\n");
    }

    #[test]
    fn in_a_pipe_a_table_is_as_wide_as_it_needs() {
        let mut table = Table::new(&["X"]);
        table.row(["y".repeat(500)]);
        assert!(table.render().contains(&"y".repeat(500)));
    }

    #[test]
    fn an_empty_table_is_its_header() {
        assert_eq!(Table::new(&["A", "B"]).render(), "A   B\n");
    }

    #[test]
    fn on_a_terminal_names_keep_their_ends_and_sentences_their_begin() {
        let mut table = Table::new(&["NAME", "STATE", "REASON"]);
        table.row(["a-very-long-project-name-web-10".into(), "RUNNING".into(), "it has ended again and again".into()]);
        table.row(["b".into(), "FAILED".into(), "größer".into()]);
        let text = table.fit(&Screen::plain(40, 24));
        assert_eq!(
            text,
            "NAME                STATE    REASON\na-very-lo…e-web-10  RUNNING  it has end…\nb                   FAILED   größer\n"
        );
        assert!(table.fit(&Screen::plain(200, 24)).contains("a-very-long-project-name-web-10"));
        // Narrower than any table: nothing to read, and nothing that fails.
        for columns in 0..12 {
            table.fit(&Screen::plain(columns, 1));
        }
    }

    #[test]
    fn a_wrapped_last_column_loses_nothing() {
        let mut table = Table::new(&["NAME", "DETAILS"]);
        table.row(["web".into(), "image=registry.example/web:1 by=ann".into()]);
        table.row(["db".into(), String::new()]);
        assert_eq!(
            table.fit_and_wrap(&Screen::plain(36, 24)),
            "NAME  DETAILS\nweb   image=registry.example/web:1\n      by=ann\ndb\n"
        );
        assert_eq!(table.fit_and_wrap(&Screen::plain(80, 24)), table.fit(&Screen::plain(80, 24)));
    }

    #[test]
    fn states_have_colours_where_a_terminal_shows_them() {
        let mut table = Table::new(&["NAME", "STATE"]);
        table.row(["FAILED".into(), "FAILED".into()]);
        let screen = Screen { colours: true, ..Screen::plain(80, 24) };
        assert_eq!(table.fit(&screen), "\x1b[1mNAME\x1b[0m    \x1b[1mSTATE\x1b[0m\nFAILED  \x1b[31mFAILED\x1b[0m\n");
    }
}
