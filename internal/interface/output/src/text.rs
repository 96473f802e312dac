//! Sanitizes text for a terminal, and re-exports the formatters that the dashboard shares.

pub use jaco_text::{age, duration, natural, now_ms, parse_duration, parse_time, timestamp, timestamp_seconds};

/// Converts untrusted text to one printable line. Newlines and control characters become spaces, so that no message can
/// move the cursor or forge another line.
pub fn one_line(text: &str) -> String {
    text.split(|c: char| c.is_control()).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Sanitizes a line of container output for a terminal. Colors are kept; other control characters are removed, so that
/// the output cannot control the terminal.
pub fn keep_only_colors(line: &str) -> String {
    let mut sanitized = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(at) = rest.find(|c: char| c.is_control() && c != '\t') {
        let (before, after) = rest.split_at(at);
        let (color, tail) = after.split_at(color_length(after).unwrap_or_default());
        sanitized.push_str(before);
        sanitized.push_str(color);
        let mut tail = tail.chars();
        if color.is_empty() {
            tail.next();
        }
        rest = tail.as_str();
    }
    sanitized.push_str(rest);
    sanitized
}

/// Returns the length in bytes of the color or style sequence (`ESC [ 1 ; 31 m`) at the start of `text`.
fn color_length(text: &str) -> Option<usize> {
    let codes = text.strip_prefix("\x1b[")?;
    let end = codes.find(|c: char| !(c.is_ascii_digit() || matches!(c, ';' | ':')))?;
    codes.get(end..)?.starts_with('m').then_some("\x1b[".len() + end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_output_may_set_colors_but_not_control_the_terminal() {
        for (line, expected) in [
            ("plain\ttext – ü", "plain\ttext – ü"),
            ("\x1b[1;31mred\x1b[0m \x1b[m", "\x1b[1;31mred\x1b[0m \x1b[m"),
            ("\x1b[2J\x1b[1;1Hgone\r\n", "[2J[1;1Hgone"),
            ("\x1b]52;c;ZXZpbA==\x07 \u{9b}31m \x1b", "]52;c;ZXZpbA== 31m "),
            ("\x1b\x1b[31m", "\x1b[31m"),
        ] {
            assert_eq!(keep_only_colors(line), expected, "{line:?}");
        }
    }

    #[test]
    fn untrusted_text_cannot_move_the_cursor() {
        assert_eq!(one_line("a\nb\x1b[2Jc"), "a b [2Jc");
    }
}
