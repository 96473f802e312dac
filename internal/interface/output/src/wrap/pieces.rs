//! Splits a line into unbreakable pieces: words, and runs of words that users copy.
//!
//! Tokens, URLs, paths, digests and domains are single words. A run is a command in backticks, a short value in double
//! quotes, or a command that a message prints without backticks.

use console::measure_text_width;

/// The executables whose commands our messages print without backticks.
const EXECUTABLES: [&str; 10] =
    ["apt-get", "chown", "firewall-cmd", "jaco", "journalctl", "nft", "sudo", "systemctl", "timedatectl", "usermod"];

/// The words that can introduce such a command in a sentence, in addition to a colon.
const BEFORE_COMMAND: [&str; 4] = ["and", "before", "or", "with"];

/// Longer text in double quotes is a message from another tool, not a value to copy.
const MAX_VALUE_WIDTH: usize = 40;

/// A part of a line that is never broken.
pub(super) struct Piece {
    pub(super) spaces_before: usize,
    pub(super) text: String,
}

impl Piece {
    pub(super) fn width(&self) -> usize {
        measure_text_width(&self.text)
    }

    /// Columns are separated by several spaces, and words by one.
    pub(super) fn begins_column(&self) -> bool {
        self.spaces_before > 1
    }
}

pub(super) fn pieces(line: &str) -> Vec<Piece> {
    let words = words(line);
    let mut rest = words.as_slice();
    let mut pieces = Vec::new();
    loop {
        let run = enclosed(rest, '`').or_else(|| quoted_value(rest)).or_else(|| bare_command(pieces.last(), rest));
        let Some((piece_words, after)) = rest.split_at_checked(run.unwrap_or(1)) else { return pieces };
        pieces.push(joined(piece_words));
        rest = after;
    }
}

fn words(line: &str) -> Vec<Piece> {
    let mut words = Vec::new();
    let mut spaces_before = 0;
    for text in line.split(' ') {
        if !text.is_empty() {
            words.push(Piece { spaces_before, text: text.to_owned() });
            spaces_before = 0;
        }
        spaces_before += 1;
    }
    words
}

fn joined(words: &[Piece]) -> Piece {
    let text = String::from_iter(words.iter().map(|word| " ".repeat(word.spaces_before) + &word.text));
    let spaces_before = words.first().map_or(0, |first| first.spaces_before);
    Piece { spaces_before, text: text.trim_start_matches(' ').to_owned() }
}

/// If the first word opens a span delimited by `delimiter`, returns the number of words in that span. Returns `None` if
/// no span starts there, or if it is never closed.
fn enclosed(words: &[Piece], delimiter: char) -> Option<usize> {
    let has_odd_delimiters = |word: &Piece| word.text.matches(delimiter).count() % 2 == 1;
    let (first, following) = words.split_first()?;
    if !has_odd_delimiters(first) {
        return None;
    }
    Some(following.iter().position(has_odd_delimiters)? + 2)
}

/// Returns the number of words in the double-quoted value at the start of `words`.
fn quoted_value(words: &[Piece]) -> Option<usize> {
    let count = enclosed(words, '"')?;
    (joined(words.get(..count)?).width() <= MAX_VALUE_WIDTH).then_some(count)
}

/// Returns the number of words in the command without backticks at the start of `words`. `previous` is the preceding
/// piece.
fn bare_command(previous: Option<&Piece>, words: &[Piece]) -> Option<usize> {
    let (executable, following) = words.split_first()?;
    if !begins_command(previous, executable) {
        return None;
    }
    let arguments = words.iter().zip(following).take_while(|(word, next)| !command_ends_between(word, next));
    Some(1 + arguments.count())
}

/// Whether a word is one of the executables, in a position where a command can start. In "the user jaco", it is only a
/// name.
fn begins_command(previous: Option<&Piece>, word: &Piece) -> bool {
    if let Some((_, after_parenthesis)) = word.text.split_once('(') {
        return EXECUTABLES.contains(&after_parenthesis);
    }
    let begins_line = previous.is_none();
    let is_introduced = previous.is_some_and(introduces_command);
    EXECUTABLES.contains(&word.text.as_str()) && (begins_line || word.begins_column() || is_introduced)
}

fn introduces_command(word: &Piece) -> bool {
    word.text.ends_with(':') || BEFORE_COMMAND.contains(&word.text.as_str())
}

/// A command ends at the end of its clause or column, or before parentheses or backticks.
fn command_ends_between(word: &Piece, next: &Piece) -> bool {
    let ends_clause = word.text.ends_with([',', ';', ':', '.', ')']);
    ends_clause || next.begins_column() || next.text.starts_with(['(', '`'])
}
