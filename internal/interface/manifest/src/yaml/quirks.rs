//! Repairs syntax errors that the YAML specification forbids but Docker Compose tolerates. No repair changes a value.

use std::collections::HashMap;

/// The number of spaces that repairs inserted at the start of a line, by line number.
pub(super) type Padding = HashMap<usize, usize>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quirk {
    /// A line inside brackets is not indented enough, such as a closing bracket in the column of its key.
    OutdentedInBrackets,
    /// A continuation line of a quoted string is not indented enough.
    OutdentedInQuotes,
    /// A comment follows a quote or a bracket without whitespace.
    CommentWithoutSpace,
    TabAfterColon,
}

impl Quirk {
    /// Returns the quirk that a parser error message indicates.
    pub(super) fn of(message: &str) -> Option<Quirk> {
        match message {
            "invalid indentation" | "invalid indentation in flow construct" => Some(Quirk::OutdentedInBrackets),
            "invalid indentation in quoted scalar" => Some(Quirk::OutdentedInQuotes),
            "comments must be separated from other tokens by whitespace" => Some(Quirk::CommentWithoutSpace),
            "':' must be followed by a valid YAML whitespace" => Some(Quirk::TabAfterColon),
            _ => None,
        }
    }

    /// Returns the text with this quirk repaired. The parser reported it at character `index`, on line `line`.
    pub(super) fn repair(self, text: &str, index: usize, line: usize, padding: &mut Padding) -> Option<String> {
        let offset = text.char_indices().nth(index).map_or(text.len(), |(offset, _)| offset);
        let (before, rest) = text.split_at_checked(offset)?;
        let line_start = before.rfind('\n').map_or(0, |end| end + 1);
        match self {
            Quirk::OutdentedInBrackets => {
                let pad = padding.get(&line).copied().unwrap_or_default().max(1);
                *padding.entry(line).or_default() += pad;
                let (head, tail) = text.split_at_checked(line_start)?;
                Some(format!("{head}{}{tail}", " ".repeat(pad)))
            }
            Quirk::OutdentedInQuotes => {
                let (quoted, after) = rest.split_at_checked(quoted_length(rest)?)?;
                let pad = offset - line_start + 1;
                let breaks = quoted.matches('\n').count();
                // Any other character after the quote means that an earlier quote was not closed.
                let ends_value =
                    after.trim_start_matches([' ', '\t']).chars().next().is_none_or(|next| ",]}#\r\n".contains(next));
                if breaks == 0 || !ends_value || pad.saturating_mul(breaks) > MAX_PADDING {
                    return None;
                }
                (1..=breaks).for_each(|line_offset| *padding.entry(line + line_offset).or_default() += pad);
                Some(format!("{before}{}{after}", quoted.replace('\n', &format!("\n{}", " ".repeat(pad)))))
            }
            Quirk::CommentWithoutSpace => rest.starts_with('#').then(|| format!("{before} {rest}")),
            Quirk::TabAfterColon => {
                let key = before.trim_end_matches('\t');
                (key.len() < before.len()).then(|| format!("{key}{}{rest}", " ".repeat(before.len() - key.len())))
            }
        }
    }
}

/// Maximum number of spaces that one repair may insert.
const MAX_PADDING: usize = 64 * 1024;

/// Returns the length in bytes of the quoted string at the start of `text`.
fn quoted_length(text: &str) -> Option<usize> {
    let mut chars = text.char_indices().peekable();
    let (_, quote) = chars.next().filter(|(_, first)| matches!(first, '"' | '\''))?;
    while let Some((offset, c)) = chars.next() {
        let is_doubled = quote == '\'' && c == quote && chars.peek().is_some_and(|(_, next)| *next == quote);
        if is_doubled || (quote == '"' && c == '\\') {
            chars.next();
        } else if c == quote {
            return Some(offset + 1);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::yaml::{Budget, emit, load};

    #[test]
    fn repaired_yaml_has_the_same_values_as_valid_yaml() {
        let read = |text: &str| load("a", text.as_bytes(), Budget::default()).map(|node| emit(&node));
        for (quirky, valid) in [
            ("a:\n  b: [\"x\", \"y \\\" &&\n  z\"]\n  c: 1", "{a: {b: [x, 'y \" && z'], c: 1}}"),
            ("a:\n  b: 'it''s\n\n  so'\n", "a: {b: \"it's\\nso\"}"),
            ("ä: \"b\"# note\nc: [d]# too", "{ä: b, c: [d]}"),
            ("a:\t\tb", "a: b"),
            ("a:\n  b: 'w\rx\r\ny\nz'", "a: {b: w x y z}"),
        ] {
            assert_eq!(read(quirky).unwrap(), read(valid).unwrap(), "{quirky}");
        }
        assert!(read("a:\n  b: \"open\n  c: \"d\"\n").is_err());
        assert!(read("a:\n  b:\u{A0}c\n  d: e").unwrap_err()[0].message.contains("no-break space"));
    }
}
