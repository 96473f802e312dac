//! Loads a YAML document: validates its encoding, parses it, and passes the parser's events to the tree builder.

use std::borrow::Cow;
use std::sync::Arc;

use jaco_types::ErrorCode;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

use super::budget::Budget;
use super::build::{Builder, EventProperties};
use super::node::Node;
use super::position::Position;
use super::quirks::{Padding, Quirk};
use crate::diagnostic::{Diagnostic, Severity};

/// Parses one YAML 1.2 document. `file` is the file name to use in positions.
///
/// Anchors, aliases and merge keys are resolved. An empty document is null.
///
/// # Errors
/// `parse_failed` if the input is not UTF-8, is not valid YAML, has more than one document, or has a key that is not a
/// string, and `request_too_large` if it exceeds the budget. Parsing stops at either error, so there is a single
/// diagnostic. `validation_failed` for each duplicate key, unknown tag and invalid use of `<<`.
pub fn load(file: &str, text: &[u8], budget: Budget) -> Result<Node, Vec<Diagnostic>> {
    let file: Arc<str> = Arc::from(file);
    let text = with_line_feeds(text);
    let mut text = Cow::Borrowed(decode(&file, &text, budget).map_err(|diagnostic| vec![*diagnostic])?);
    let mut padding = Padding::new();
    let mut repair_bytes_left = MAX_REPAIR_BYTES;
    let mut last_repair = None;
    loop {
        let mut builder = Builder::new(Arc::clone(&file), budget);
        match read_events(&text, &mut builder, &padding) {
            Ok(()) => return builder.finish(),
            Err(LoadError::Fatal(diagnostic)) => return Err(vec![*diagnostic]),
            Err(LoadError::Repairable { quirk, index, line, diagnostic }) => {
                // Stop if the last repair did not fix the error. Otherwise the same repair would run repeatedly, and
                // its work after `index` does not count toward the limit.
                if last_repair.replace((quirk, index)) == Some((quirk, index)) {
                    return Err(vec![*diagnostic]);
                }
                // A repair costs reparsing up to `index`, plus copying the text, which is about 30 times faster.
                let Some(left) = repair_bytes_left.checked_sub(index + text.len() / 32) else {
                    return Err(vec![*diagnostic]);
                };
                repair_bytes_left = left;
                let Some(repaired) = quirk.repair(&text, index, line, &mut padding) else {
                    return Err(vec![*diagnostic]);
                };
                text = Cow::Owned(repaired);
            }
        }
    }
}

/// Replaces each lone carriage return, which YAML treats as a line break, so that every line ends with a line feed.
pub(crate) fn with_line_feeds(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\r') {
        return Cow::Borrowed(text);
    }
    let replace =
        |(index, &byte): (usize, &u8)| if byte == b'\r' && text.get(index + 1) != Some(&b'\n') { b'\n' } else { byte };
    text.iter().enumerate().map(replace).collect()
}

/// Maximum number of bytes to reparse when repairing syntax errors that other parsers tolerate.
const MAX_REPAIR_BYTES: usize = 8 << 20;

/// The reason that parsing stopped early.
enum LoadError {
    Fatal(Box<Diagnostic>),
    /// A repairable syntax error at character `index`.
    Repairable {
        quirk: Quirk,
        index: usize,
        line: usize,
        diagnostic: Box<Diagnostic>,
    },
}

impl From<Box<Diagnostic>> for LoadError {
    fn from(diagnostic: Box<Diagnostic>) -> Self {
        LoadError::Fatal(diagnostic)
    }
}

fn parse_failed(message: impl Into<String>, at: &Position) -> Box<Diagnostic> {
    Box::new(Diagnostic::new(Severity::Error, ErrorCode::ParseFailed, message).at(at))
}

/// Validates the size, encoding and characters. Non-printable characters, as YAML defines them, are rejected here
/// because the parser treats a NUL as the end of the input.
fn decode<'a>(file: &Arc<str>, text: &'a [u8], budget: Budget) -> Result<&'a str, Box<Diagnostic>> {
    if text.len() > budget.text_bytes {
        let message = format!("the file exceeds the limit of {} bytes", budget.text_bytes);
        let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::RequestTooLarge, message);
        diagnostic.at = Some(Position { file: Arc::clone(file), line: 1, column: 1 });
        diagnostic.details.insert("limit".to_owned(), budget.text_bytes.to_string());
        return Err(Box::new(diagnostic));
    }
    let text = text.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(text);
    let decoded = std::str::from_utf8(text).map_err(|error| {
        let valid = text.get(..error.valid_up_to()).unwrap_or_default();
        let at = position_after(file, &String::from_utf8_lossy(valid));
        parse_failed("the file is not valid UTF-8", &at)
    })?;
    match decoded.char_indices().find(|(_, c)| !printable(*c)) {
        Some((index, c)) => {
            let at = position_after(file, decoded.get(..index).unwrap_or_default());
            Err(parse_failed(format!("character U+{:04X} is not allowed in YAML", u32::from(c)), &at))
        }
        None => Ok(decoded),
    }
}

/// YAML 1.2.2, production 1 (`c-printable`).
fn printable(c: char) -> bool {
    match c {
        '\t' | '\n' | '\r' | '\u{85}' => true,
        '\u{FEFF}' => false,
        c => c >= ' ' && !('\u{7F}'..='\u{9F}').contains(&c) && !matches!(c, '\u{FFFE}' | '\u{FFFF}'),
    }
}

fn position_after(file: &Arc<str>, before: &str) -> Position {
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().map_or(0, |last| last.chars().count()) + 1;
    Position { file: Arc::clone(file), line, column }
}

fn read_events(text: &str, builder: &mut Builder, padding: &Padding) -> Result<(), LoadError> {
    let mut parser = Parser::new_from_str(text);
    let mut documents = 0usize;
    let position_of = |builder: &Builder, marker: &Marker| {
        let line = marker.line().max(1);
        let inserted_columns = padding.get(&line).copied().unwrap_or_default();
        builder.position(line, (marker.col() + 1).saturating_sub(inserted_columns).max(1))
    };
    while let Some(event) = parser.next_event() {
        let (event, span) = event.map_err(|error| {
            let marker = error.marker();
            let at = position_of(builder, marker);
            let has_no_break_space =
                text.lines().skip(at.line.saturating_sub(2)).take(2).any(|line| line.contains('\u{A0}'));
            let hint = if has_no_break_space {
                "; replace the no-break space (U+00A0) near this position, which looks like a regular space"
            } else {
                ""
            };
            let diagnostic = parse_failed(format!("invalid YAML: {}{hint}", error.info()), &at);
            match Quirk::of(error.info()) {
                Some(quirk) => LoadError::Repairable { quirk, index: marker.index(), line: at.line, diagnostic },
                None => LoadError::Fatal(diagnostic),
            }
        })?;
        let at = position_of(builder, &span.start);
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
            Event::DocumentStart(_) => {
                documents += 1;
                if documents > 1 {
                    let message = "unexpected second YAML document; a manifest must be a single document";
                    return Err(parse_failed(message, &at).into());
                }
            }
            Event::Alias(anchor) => builder.alias(anchor, &at)?,
            Event::Scalar(text, style, anchor, tag) => {
                let tagged = EventProperties { at, anchor, tag: tag.as_deref() };
                builder.scalar(text.into_owned(), style == ScalarStyle::Plain, tagged)?;
            }
            Event::SequenceStart(anchor, tag) => {
                builder.open(false, EventProperties { at, anchor, tag: tag.as_deref() })?
            }
            Event::MappingStart(anchor, tag) => {
                builder.open(true, EventProperties { at, anchor, tag: tag.as_deref() })?
            }
            Event::SequenceEnd | Event::MappingEnd => builder.close()?,
        }
    }
    Ok(())
}
