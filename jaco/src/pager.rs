//! Scrolls and filters text that may be longer than the terminal, without doing any I/O.

use console::{measure_text_width, strip_ansi_codes, truncate_str};

use crate::terminal::Screen;

/// A key that was pressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key {
    Up,
    Down,
    PageUp,
    PageDown,
    Home,
    End,
    Enter,
    Escape,
    Backspace,
    Letter(char),
}

/// Decodes terminal input into keys. Unknown sequences are skipped.
pub fn keys(bytes: &[u8]) -> Vec<Key> {
    const SEQUENCES: [(&str, Key); 14] = [
        ("\x1b[A", Key::Up),
        ("\x1bOA", Key::Up),
        ("\x1b[B", Key::Down),
        ("\x1bOB", Key::Down),
        ("\x1b[5~", Key::PageUp),
        ("\x1b[6~", Key::PageDown),
        ("\x1b[H", Key::Home),
        ("\x1bOH", Key::Home),
        ("\x1b[1~", Key::Home),
        ("\x1b[F", Key::End),
        ("\x1bOF", Key::End),
        ("\x1b[4~", Key::End),
        ("\r", Key::Enter),
        ("\n", Key::Enter),
    ];
    let text = String::from_utf8_lossy(bytes);
    let mut rest: &str = &text;
    let mut keys = Vec::new();
    while let Some(start) = rest.chars().next() {
        let known = SEQUENCES.iter().find_map(|(sequence, key)| Some((rest.strip_prefix(sequence)?, *key)));
        let (after, key) = match (known, start) {
            (Some((after, key)), _) => (after, Some(key)),
            (None, '\x1b') => match rest.strip_prefix("\x1b[").or_else(|| rest.strip_prefix("\x1bO")) {
                // An unknown sequence ends with its first letter or `~`.
                Some(sequence) => (
                    sequence.split_once(|c: char| c.is_ascii_alphabetic() || c == '~').map_or("", |(_, after)| after),
                    None,
                ),
                None => (rest.get(1..).unwrap_or_default(), Some(Key::Escape)),
            },
            (None, '\x7f' | '\x08') => (rest.get(1..).unwrap_or_default(), Some(Key::Backspace)),
            (None, letter) => (
                rest.get(letter.len_utf8()..).unwrap_or_default(),
                (!letter.is_control()).then_some(Key::Letter(letter)),
            ),
        };
        keys.extend(key);
        rest = after;
    }
    keys
}

/// What to do after a key press.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAction {
    /// Continue watching.
    Continue,
    /// Quit.
    Quit,
}

/// The maximum filter length. Further input is ignored.
const MAX_FILTER_BYTES: usize = 60;

/// The scroll position and the filter.
#[derive(Debug, Default)]
pub struct Pager {
    /// The first line shown.
    start: usize,
    filter: String,
    /// Whether the user is typing the filter.
    is_typing: bool,
}

impl Pager {
    /// Returns the filter that the user typed. An empty filter shows everything.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// Handles a key press on a terminal with this many rows.
    pub fn press(&mut self, key: Key, rows: usize) -> KeyAction {
        if self.is_typing {
            self.type_filter(key);
            return KeyAction::Continue;
        }
        let page = rows.saturating_sub(2).max(1);
        match key {
            Key::Letter('q') => return KeyAction::Quit,
            Key::Letter('/') => (self.is_typing, self.filter) = (true, String::new()),
            Key::Up | Key::Letter('k') => self.start = self.start.saturating_sub(1),
            Key::Down | Key::Letter('j') => self.start = self.start.saturating_add(1),
            Key::PageUp => self.start = self.start.saturating_sub(page),
            Key::PageDown | Key::Letter(' ') => self.start = self.start.saturating_add(page),
            Key::Home | Key::Letter('g') => self.start = 0,
            Key::End | Key::Letter('G') => self.start = usize::MAX,
            Key::Escape => self.filter.clear(),
            Key::Enter | Key::Backspace | Key::Letter(_) => {}
        }
        KeyAction::Continue
    }

    fn type_filter(&mut self, key: Key) {
        match key {
            Key::Enter => self.is_typing = false,
            Key::Escape => (self.is_typing, self.filter) = (false, String::new()),
            Key::Backspace => drop(self.filter.pop()),
            Key::Letter(letter) if self.filter.len() < MAX_FILTER_BYTES => self.filter.push(letter),
            Key::Letter(_) | Key::Up | Key::Down | Key::PageUp | Key::PageDown | Key::Home | Key::End => {}
        }
        self.start = 0;
    }

    /// Renders the whole screen: the visible part of the text, and a footer with the notice or the key bindings.
    pub fn draw(&mut self, text: &str, notice: Option<&str>, screen: &Screen) -> String {
        let lines: Vec<String> = text.lines().flat_map(|line| fit_to_width(line, screen.columns)).collect();
        let visible_rows = screen.rows.saturating_sub(1);
        self.start = self.start.min(lines.len().saturating_sub(visible_rows));
        let mut frame = "\x1b[H".to_owned();
        for line in lines.iter().skip(self.start).take(visible_rows) {
            frame += &format!("{line}\x1b[K\n");
        }
        let footer = truncate_str(&self.footer(notice, visible_rows, lines.len()), screen.columns, "…").into_owned();
        frame + &format!("\x1b[J\x1b[{};1H\x1b[7m{footer}\x1b[0m", screen.rows.max(1))
    }

    fn footer(&self, notice: Option<&str>, visible_rows: usize, lines: usize) -> String {
        if self.is_typing {
            return format!(" /{}_   Enter applies the filter, Esc clears it ", self.filter);
        }
        if let Some(notice) = notice {
            return format!(" {notice} ");
        }
        let filter = if self.filter.is_empty() { "/ filter".to_owned() } else { format!("/ filter: {}", self.filter) };
        let last = self.start.saturating_add(visible_rows).min(lines);
        let position =
            if lines > visible_rows { format!("   {}-{last} of {lines}", self.start + 1) } else { String::new() };
        format!(" q quit   j k ↓ ↑ PgDn PgUp scroll   {filter}{position} ")
    }
}

/// Wraps a line to the terminal width. A wrapped line loses its colors, because a break could split an escape sequence.
fn fit_to_width(line: &str, columns: usize) -> Vec<String> {
    if measure_text_width(line) <= columns {
        return vec![line.to_owned()];
    }
    fold(&strip_ansi_codes(line), columns)
}

/// Wraps a line at `width`, between words where possible. Longer words are split too, because line wrapping is disabled
/// in full-screen mode.
fn fold(line: &str, width: usize) -> Vec<String> {
    let width = width.max(1);
    let mut lines = vec![String::new()];
    let mut used = 0;
    for word in line.split_inclusive(' ') {
        let length = measure_text_width(word.trim_end());
        if used > 0 && used + length > width {
            lines.push(String::new());
            used = 0;
        }
        for c in word.chars() {
            let length = measure_text_width(c.encode_utf8(&mut [0; 4]));
            // A trailing space does not count toward the width.
            if used + length > width && c != ' ' {
                lines.push(String::new());
                used = 0;
            }
            used += length;
            if let Some(last) = lines.last_mut() {
                last.push(c);
            }
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(lines: usize) -> String {
        (1..=lines).map(|line| format!("line {line}\n")).collect()
    }

    #[test]
    fn keys_are_decoded_from_the_bytes_of_a_terminal() {
        assert_eq!(
            keys(b"qj\x1b[A\x1bOB\x1b[6~\x7f\r"),
            [Key::Letter('q'), Key::Letter('j'), Key::Up, Key::Down, Key::PageDown, Key::Backspace, Key::Enter]
        );
        assert_eq!(keys("ü\x1b[1;5C\x01x".as_bytes()), [Key::Letter('ü'), Key::Letter('x')]);
        assert_eq!(keys(b"\x1b"), [Key::Escape]);
        assert_eq!(keys(b"\x1b[12"), []);
        assert_eq!(keys(&[0xff, b'q']).last(), Some(&Key::Letter('q')));
    }

    #[test]
    fn long_text_scrolls_and_the_footer_lists_the_keys() {
        let screen = Screen::plain(80, 24);
        let mut pager = Pager::default();
        let frame = pager.draw(&text(100), None, &screen);
        assert!(
            frame.starts_with("\x1b[Hline 1\x1b[K\n") && frame.contains("line 23\x1b[K") && !frame.contains("line 24")
        );
        assert!(frame.contains("\x1b[24;1H\x1b[7m q quit") && frame.contains("/ filter   1-23 of 100"), "{frame:?}");
        let shown = |pager: &mut Pager, key: Key| {
            assert_eq!(pager.press(key, 24), KeyAction::Continue);
            let frame = pager.draw(&text(100), None, &screen);
            frame.trim_start_matches("\x1b[H").split('\x1b').next().unwrap().to_owned()
        };
        let steps = [
            (Key::Down, "line 2"),
            (Key::PageDown, "line 24"),
            (Key::Letter('k'), "line 23"),
            (Key::End, "line 78"),
            (Key::Down, "line 78"),
            (Key::Up, "line 77"),
            (Key::PageUp, "line 55"),
            (Key::Home, "line 1"),
            (Key::Up, "line 1"),
        ];
        for (key, start) in steps {
            assert_eq!(shown(&mut pager, key), start, "{key:?}");
        }
        assert_eq!(pager.press(Key::Letter('q'), 24), KeyAction::Quit);
    }

    #[test]
    fn while_a_filter_is_typed_letters_have_no_other_meaning() {
        let mut pager = Pager::default();
        for key in keys(b"/qjk\x7f") {
            assert_eq!(pager.press(key, 24), KeyAction::Continue);
        }
        assert_eq!(pager.filter(), "qj");
        assert!(pager.draw("", None, &Screen::plain(80, 24)).contains(" /qj_   Enter"));
        pager.press(Key::Enter, 24);
        assert!(pager.draw("", None, &Screen::plain(80, 24)).contains("/ filter: qj"));
        assert_eq!(pager.press(Key::Letter('q'), 24), KeyAction::Quit);
        pager.press(Key::Escape, 24);
        assert_eq!(pager.filter(), "");
        for _ in 0..1000 {
            pager.is_typing = true;
            pager.press(Key::Letter('x'), 24);
        }
        assert_eq!(pager.filter().len(), MAX_FILTER_BYTES);
    }

    #[test]
    fn long_lines_break_between_words_and_lose_nothing() {
        assert_eq!(fold("one two three", 7), ["one two", "three"]);
        assert_eq!(fold("one", 7), ["one"]);
        assert_eq!(fold("", 7), [""]);
        assert_eq!(fold("a 0123456789 b", 4), ["a", "0123", "4567", "89 b"]);
        assert_eq!(fold("ab", 0), ["a", "b"]);
    }

    #[test]
    fn no_line_is_longer_than_the_terminal_and_none_is_lost() {
        let screen = Screen::plain(20, 5);
        let frame = Pager::default().draw("  more: jaco logs a-long-name/web\n", Some("n1 does not answer"), &screen);
        assert!(frame.contains("  more: jaco logs\x1b[K\na-long-name/web"), "{frame:?}");
        assert!(frame.ends_with("\x1b[5;1H\x1b[7m n1 does not answer \x1b[0m"), "{frame:?}");
        assert_eq!(fit_to_width("\x1b[1ma-long-name.example.org\x1b[0m", 20), ["a-long-name.example.", "org"]);
        Pager::default().draw(&text(9), None, &Screen::plain(0, 0));
    }
}
