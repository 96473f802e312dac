//! Formats plain tables: a header line, and columns separated by spaces.
//!
//! Tables have no borders and no trailing spaces. Cells are never truncated, because users copy names, domains and
//! addresses. In a pipe, a table is as wide as it needs to be. On a terminal, a column that does not fit is dropped,
//! and its cells are printed below their rows:
//!
//! ```text
//! DOMAIN            SERVICE  PORT
//! shop.example.org  web      8080
//!   hosts: node-1.example.org,node-2.example.org
//! ```
//!
//! A very long name in the first column would take space from every row. Such a name is printed alone above its other
//! cells if that makes the output shorter, and the columns are then sized for the remaining rows.

use console::measure_text_width;

use crate::screen::{Screen, Tone};
use crate::text::one_line;
use crate::wrap::{wrap, wrap_with_indent};

/// The spaces between two columns in a pipe.
const GAP: usize = 3;

/// The spaces between two columns on a terminal, where width is limited.
const NARROW_GAP: usize = 2;

/// The indent of cells that are printed below their row.
const INDENT: usize = 2;

/// The placeholder for a missing value.
const DASH: &str = "-";

/// A table under construction.
#[derive(Debug)]
pub struct Table {
    headings: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(headings: &[&str]) -> Self {
        Table { headings: headings.iter().map(|heading| (*heading).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row. Control characters in its cells are replaced with spaces.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| one_line(&cell)).collect());
    }

    /// Renders the table for a terminal, or for a pipe if `screen` is `None`.
    pub fn text(&self, screen: Option<&Screen>) -> String {
        screen.map_or_else(|| self.render(), |screen| self.fit(screen))
    }

    /// Renders the table for a pipe. Every line ends with a newline.
    pub fn render(&self) -> String {
        let widths = self.widths();
        self.lines().map(|cells| line(cells.iter().map(|cell| (cell.clone(), None)), &widths, GAP, None)).collect()
    }

    /// Renders the table for a terminal, with bold headings and colored states. A line exceeds the terminal width only
    /// if a single word does.
    pub fn fit(&self, screen: &Screen) -> String {
        let aligned = self.render_styled(&fit_widths(&self.widths(), screen.columns), screen);
        if !self.rows.iter().any(|cells| has_long_name(cells, screen)) {
            return aligned;
        }
        let split = self.render_with_split_rows(screen);
        if split.lines().count() < aligned.lines().count() { split } else { aligned }
    }

    /// Like [`Self::fit`], for a table whose last column contains sentences: a long cell there wraps onto the following
    /// lines.
    pub fn fit_and_wrap(&self, screen: &Screen) -> String {
        let widths = self.widths();
        let mut min_widths = widths.clone();
        min_widths.pop();
        min_widths.extend(self.headings.last().map(|heading| measure_text_width(heading)));
        if fit_widths(&min_widths, screen.columns).contains(&None) {
            return self.fit(screen);
        }
        wrap(&self.render_styled(&Vec::from_iter(widths.into_iter().map(Some)), screen), screen.columns)
    }

    /// Renders the lines for a terminal. Cells in a column without a width are printed below their rows.
    fn render_styled(&self, widths: &[Option<usize>], screen: &Screen) -> String {
        let rows = self.rows.iter().map(|cells| self.render_row(cells, widths, screen));
        self.render_header(widths, screen) + &String::from_iter(rows)
    }

    /// Renders the lines for a terminal, with columns sized for the rows that have no long name. The other rows keep
    /// only their first column inline.
    fn render_with_split_rows(&self, screen: &Screen) -> String {
        let regular_rows = self.rows.iter().filter(|cells| !has_long_name(cells, screen));
        let regular = Table { headings: self.headings.clone(), rows: regular_rows.cloned().collect() };
        let regular_widths = fit_widths(&regular.widths(), screen.columns);
        let only_name = fit_widths(&self.widths(), 0);
        let mut text = self.render_header(&regular_widths, screen);
        for cells in &self.rows {
            let widths = if has_long_name(cells, screen) { &only_name } else { &regular_widths };
            text += &self.render_row(cells, widths, screen);
        }
        text
    }

    fn render_header(&self, widths: &[Option<usize>], screen: &Screen) -> String {
        let inline = self.headings.iter().zip(widths).filter(|(_, width)| width.is_some());
        let cells = inline.map(|(heading, _)| (heading.clone(), Some(Tone::Heading)));
        line(cells, &inline_widths(widths), NARROW_GAP, Some(screen))
    }

    fn render_row(&self, cells: &[String], widths: &[Option<usize>], screen: &Screen) -> String {
        let mut inline = Vec::new();
        let mut below = Vec::new();
        for ((heading, cell), width) in self.headings.iter().zip(cells).zip(widths) {
            let has_value = !cell.is_empty() && cell != DASH;
            if width.is_some() {
                inline.push((cell.clone(), tone_of(heading, cell)));
            } else if has_value {
                below.push(labeled(heading, cell, screen));
            }
        }
        line(inline.into_iter(), &inline_widths(widths), NARROW_GAP, Some(screen))
            + &lines_below(&below, screen.columns)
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

/// Whether a row's first cell takes more than half of the terminal width.
fn has_long_name(cells: &[String], screen: &Screen) -> bool {
    cells.first().is_some_and(|name| measure_text_width(name) > screen.columns / 2)
}

fn inline_widths(widths: &[Option<usize>]) -> Vec<usize> {
    widths.iter().flatten().copied().collect()
}

/// Renders one line of cells that fit their columns.
fn line(
    cells: impl Iterator<Item = (String, Option<Tone>)>,
    widths: &[usize],
    gap: usize,
    screen: Option<&Screen>,
) -> String {
    let mut line = String::new();
    // Write padding only before the next non-empty cell, so that no line has trailing spaces.
    let mut padding = 0;
    for ((cell, tone), width) in cells.zip(widths) {
        let length = measure_text_width(&cell);
        if length > 0 {
            line.extend(std::iter::repeat_n(' ', padding));
            padding = 0;
            match (screen, tone) {
                (Some(screen), Some(tone)) => line.push_str(&screen.paint(tone, &cell)),
                (Some(_) | None, _) => line.push_str(&cell),
            }
        }
        padding += width.saturating_sub(length) + gap;
    }
    line.push('\n');
    line
}

fn tone_of(heading: &str, cell: &str) -> Option<Tone> {
    if matches!(heading, "STATE" | "STATUS") { Tone::of_state(cell) } else { None }
}

/// Returns the widths of the columns that fit into `max_width`, from left to right, and `None` for the others. The
/// first column is always kept, because it identifies the rows.
fn fit_widths(natural_widths: &[usize], max_width: usize) -> Vec<Option<usize>> {
    let mut widths = Vec::new();
    let mut offset = 0;
    for width in natural_widths {
        if !widths.is_empty() && offset + width > max_width {
            widths.push(None);
            continue;
        }
        widths.push(Some(*width));
        offset += width + NARROW_GAP;
    }
    widths
}

/// Prefixes a cell with its column name. A list that is too long for one line gets spaces after its commas, so that it
/// can wrap.
fn labeled(heading: &str, cell: &str, screen: &Screen) -> String {
    let label = heading.to_lowercase().replace('_', " ") + ": ";
    let is_too_long = INDENT + label.len() + measure_text_width(cell) > screen.columns;
    let text = if is_too_long && !cell.contains(' ') { cell.replace(',', ", ") } else { cell.to_owned() };
    match tone_of(heading, cell) {
        Some(tone) => label + &screen.paint(tone, &text),
        None => label + &text,
    }
}

/// Lays out a row's labeled cells, with as many per line as fit.
fn lines_below(cells: &[String], max_width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for cell in cells {
        match lines.last_mut() {
            Some(last) if measure_text_width(last) + NARROW_GAP + measure_text_width(cell) <= max_width => {
                last.push_str(&" ".repeat(NARROW_GAP));
                last.push_str(cell);
            }
            Some(_) | None => lines.push(" ".repeat(INDENT) + cell),
        }
    }
    lines.iter().map(|line| wrap_with_indent(line, 2 * INDENT, max_width) + "\n").collect()
}

/// Returns the cell for a value, or `-` if there is none.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| DASH.to_owned(), |value| value.to_string())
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
    fn column_that_does_not_fit_the_terminal_is_printed_below_its_rows() {
        let mut table = Table::new(&["NAME", "LAST_ERROR", "STATE", "IMAGE", "PORTS"]);
        let row =
            ["a-very-long-project-name-web-10", "it has ended again and again and again", "FAILED", "web:1", "80"];
        table.row(row.map(str::to_owned));
        table.row(["größer", "-", "RUNNING", "", "-"].map(str::to_owned));
        let expected = "\
NAME                             STATE
a-very-long-project-name-web-10  FAILED
  last error: it has ended again and
    again and again
  image: web:1  ports: 80
größer                           RUNNING
";
        assert_eq!(table.fit(&Screen::plain(40, 24)), expected);
        assert_eq!(table.fit(&Screen::plain(200, 24)).lines().count(), 3);
        for columns in 0..40 {
            let screen = Screen::plain(columns, 1);
            for text in [table.fit(&screen), table.fit_and_wrap(&screen)] {
                assert!(row.iter().flat_map(|cell| cell.split(' ')).all(|word| text.contains(word)), "{text}");
            }
        }
    }

    #[test]
    fn a_list_that_is_too_long_for_a_line_breaks_between_its_names() {
        let mut table = Table::new(&["NAME", "HOSTS"]);
        table.row(["web".into(), "node-1.example,node-2.example,node-3.example".into()]);
        assert_eq!(
            table.fit(&Screen::plain(40, 24)),
            "NAME\nweb\n  hosts: node-1.example, node-2.example,\n    node-3.example\n"
        );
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
    fn states_are_colored_if_the_terminal_supports_it() {
        let mut table = Table::new(&["NAME", "STATE"]);
        table.row(["FAILED".into(), "FAILED".into()]);
        let screen = Screen { colors: true, ..Screen::plain(80, 24) };
        assert_eq!(table.fit(&screen), "\x1b[1mNAME\x1b[0m    \x1b[1mSTATE\x1b[0m\nFAILED  \x1b[31mFAILED\x1b[0m\n");
        assert!(table.fit(&Screen { columns: 13, ..screen }).contains("\x1b[31mFAILED\x1b[0m"));
    }
}
