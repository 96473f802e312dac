//! Wraps text at word boundaries for a terminal. Does no I/O.
//!
//! Only spaces are replaced, and a line that fits is left unchanged. Anything that a user might copy is never broken,
//! even if it is wider than the terminal: the terminal then soft-wraps it, so a selection contains no newline. `pieces`
//! finds those parts.

mod pieces;

use console::{measure_text_width, strip_ansi_codes};

use self::pieces::{Piece, pieces};

/// The indent of a list item, and the additional indent of continuation lines in an item or message.
const INDENT_STEP: usize = 2;

/// Text wraps within its own column only if that column is at least this wide.
const MIN_COLUMN_WIDTH: usize = 24;

/// Wraps each line of `text` that is wider than `width` columns. Color codes take no columns, and wide characters take
/// two.
pub fn wrap(text: &str, width: usize) -> String {
    let lines = text.split('\n').map(|line| {
        if measure_text_width(line) <= width {
            return line.to_owned();
        }
        let pieces = pieces(line);
        fill(&pieces, hanging_indent(&pieces, width), width)
    });
    Vec::from_iter(lines).join("\n")
}

/// Wraps one line in the same way, but indents its continuation lines by `indent` columns.
pub fn wrap_with_indent(line: &str, indent: usize, width: usize) -> String {
    fill(&pieces(line), indent, width)
}

/// Returns the indent of a line's continuation lines, which depends on the line's form:
///
/// ```text
/// Details:   the last column of     Error: a message or list    Plain text continues below
///            a row wraps there        item has a hanging indent its first word.
/// ```
fn hanging_indent(pieces: &[Piece], width: usize) -> usize {
    let Some(first) = pieces.first() else { return 0 };
    let indent = first.spaces_before;
    if let Some(column) = last_column(pieces) {
        return if column + MIN_COLUMN_WIDTH <= width { column } else { indent + INDENT_STEP };
    }
    let word = strip_ansi_codes(&first.text);
    let is_symbol = first.width() == 1 && !word.contains(char::is_alphanumeric);
    let is_label = word.ends_with(':');
    let is_item = indent == INDENT_STEP;
    if is_symbol || is_label || is_item { indent + INDENT_STEP } else { indent }
}

/// Returns where the last column of a row starts, or `None` for a line without columns.
fn last_column(pieces: &[Piece]) -> Option<usize> {
    let last = pieces.iter().rposition(Piece::begins_column).filter(|position| *position > 0)?;
    let before: usize = pieces.iter().take(last).map(|piece| piece.spaces_before + piece.width()).sum();
    Some(before + pieces.get(last)?.spaces_before)
}

/// Puts as many pieces on each line as fit.
fn fill(pieces: &[Piece], indent: usize, width: usize) -> String {
    let mut text = String::new();
    let mut used = 0;
    for (position, piece) in pieces.iter().enumerate() {
        let fits_here = used + piece.spaces_before + piece.width() <= width;
        let is_too_wide = piece.width() > width;
        // A break here would leave a symbol or label alone on its line, and gain nothing.
        let stays_with_label = position == 1 && is_too_wide;
        let mut spaces = piece.spaces_before;
        if position > 0 && !fits_here && !stays_with_label {
            text.push('\n');
            used = 0;
            // Reduce the indent if a digest fits only with a smaller one.
            spaces = if is_too_wide { indent.min(INDENT_STEP) } else { indent.min(width - piece.width()) };
        }
        text += &" ".repeat(spaces);
        text += &piece.text;
        used += spaces + piece.width();
    }
    text
}

#[cfg(test)]
mod tests;
