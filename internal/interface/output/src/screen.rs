//! Describes a terminal, and colors and wraps text for it. Does no I/O.

use crate::wrap::wrap;

/// Longer lines are hard to read, even on a wide terminal.
const MAX_TEXT_WIDTH: usize = 80;

/// The properties of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Screen {
    /// The width in characters.
    pub columns: usize,
    /// The height in lines.
    pub rows: usize,
    /// Whether to use colors.
    pub colors: bool,
    /// Whether the terminal supports cursor movement, so that output can be redrawn.
    pub can_redraw: bool,
    /// The current time, for calculating ages, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// The meaning of a color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// Healthy.
    Good,
    /// In progress, or worth checking.
    Waiting,
    /// A failure.
    Bad,
    /// A column or section heading.
    Heading,
    /// Of little interest.
    Dim,
}

impl Tone {
    /// Returns the tone for a replica, deployment or node state as printed in tables, or `None` for any other word.
    pub fn of_state(word: &str) -> Option<Tone> {
        match word {
            "RUNNING" | "COMPLETED" | "ACTIVE" | "READY" => Some(Tone::Good),
            "FAILED" | "DOWN" | "DRAIN_TIMEOUT" | "ISOLATION_UNAVAILABLE" => Some(Tone::Bad),
            "PENDING" | "PULLING" | "DEGRADED" | "UPDATING" | "JOINING" | "DRAINING" | "UNREACHABLE" => {
                Some(Tone::Waiting)
            }
            "STOPPED" => Some(Tone::Dim),
            _ => None,
        }
    }
}

impl Screen {
    /// Describes a terminal from its size and the environment variables.
    pub fn new((rows, columns): (u16, u16), env_var: impl Fn(&str) -> Option<String>, now_ms: u64) -> Screen {
        let is_set = |name: &str| env_var(name).is_some_and(|value| !value.is_empty());
        let can_redraw = env_var("TERM").is_some_and(|name| !matches!(name.as_str(), "" | "dumb"));
        Screen {
            columns: columns.into(),
            rows: rows.into(),
            colors: can_redraw && !is_set("NO_COLOR"),
            can_redraw,
            now_ms,
        }
    }

    /// Returns the text in the tone's color, if this terminal uses colors.
    pub fn paint(&self, tone: Tone, text: &str) -> String {
        if !self.colors || text.is_empty() {
            return text.to_owned();
        }
        let code = match tone {
            Tone::Good => "32",
            Tone::Waiting => "33",
            Tone::Bad => "31",
            Tone::Heading => "1",
            Tone::Dim => "2",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Returns the width for prose. Tables use the full terminal width.
    pub fn text_width(&self) -> usize {
        self.columns.min(MAX_TEXT_WIDTH)
    }

    /// Wraps long lines at word boundaries.
    pub fn wrap(&self, text: &str) -> String {
        wrap(text, self.text_width())
    }

    /// Returns the number of rows that the text occupies, including lines that the terminal wraps.
    pub fn rows_of(&self, text: &str) -> usize {
        text.split('\n').map(|line| console::measure_text_width(line).div_ceil(self.columns.max(1)).max(1)).sum()
    }

    /// Returns a terminal without colors and with a fixed time, for tests.
    pub fn plain(columns: usize, rows: usize) -> Screen {
        Screen { columns, rows, colors: false, can_redraw: true, now_ms: 1_700_000_060_000 }
    }
}

/// Wraps the text for a terminal, or returns it unchanged for a pipe.
pub fn wrapped(text: &str, screen: Option<&Screen>) -> String {
    screen.map_or_else(|| text.to_owned(), |screen| screen.wrap(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colors_depend_on_term_and_no_color() {
        let screen = |term: Option<&str>, no_color: Option<&str>| {
            let env_var = |name: &str| if name == "TERM" { term } else { no_color }.map(str::to_owned);
            let screen = Screen::new((24, 80), env_var, 0);
            (screen.colors, screen.can_redraw)
        };
        assert_eq!(screen(Some("xterm"), None), (true, true));
        assert_eq!(screen(Some("xterm"), Some("")), (true, true));
        assert_eq!(screen(Some("xterm"), Some("1")), (false, true));
        assert_eq!(screen(Some("dumb"), None), (false, false));
        assert_eq!(screen(None, None), (false, false));
    }

    #[test]
    fn text_breaks_at_80_columns_or_those_of_a_narrower_terminal_and_not_in_a_pipe() {
        let text = "12345678 ".repeat(12) + "end";
        let widths = |screen: Option<Screen>| Vec::from_iter(wrapped(&text, screen.as_ref()).lines().map(str::len));
        assert_eq!(widths(Some(Screen::plain(200, 24))), [80, 30]);
        assert_eq!(widths(Some(Screen::plain(79, 24))), [71, 39]);
        assert_eq!(widths(None), [111]);
    }

    #[test]
    fn line_that_the_terminal_wraps_takes_several_rows() {
        let screen = Screen::plain(4, 24);
        assert_eq!(["", "abcd", "abcde", "a\n\n日本語"].map(|text| screen.rows_of(text)), [1, 1, 2, 4]);
    }

    #[test]
    fn every_state_has_a_tone() {
        use jaco_types::{DeploymentStatus, NodeState, ReplicaState};
        let replicas = ReplicaState::ALL.iter().map(|state| state.as_str());
        let deployments = DeploymentStatus::ALL.iter().map(|state| state.as_str());
        for word in replicas.chain(deployments).chain(NodeState::ALL.iter().map(|state| state.as_str())) {
            assert!(Tone::of_state(&word.to_ascii_uppercase()).is_some(), "{word}");
        }
    }
}
