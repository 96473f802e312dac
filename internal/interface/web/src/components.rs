//! Renders the UI components that several pages share. Performs no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_text::{age, timestamp_seconds};
use maud::{Markup, html};

/// The visual style of a state. Each has its own shape as well as a color.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warning,
    Busy,
    Good,
    Off,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Tone::Bad => "bad",
            Tone::Warning => "warning",
            Tone::Busy => "busy",
            Tone::Good => "good",
            Tone::Off => "off",
        }
    }
}

pub(crate) fn state(tone: Tone, label: &str) -> Markup {
    html! { span class={ "state " (tone.class()) } { (label.replace('_', " ")) } }
}

/// Renders an API message, with text in backticks formatted as code.
pub(crate) fn formatted_message(text: &str) -> Markup {
    html! {
        @for (number, piece) in text.split('`').enumerate() {
            @if number % 2 == 1 { code { (piece) } } @else { (piece) }
        }
    }
}

/// Formats a UTC time such as `2026-12-29 14:05:00`, in the form that the log search accepts.
pub(crate) fn exact_time(time_ms: u64) -> String {
    timestamp_seconds(time_ms).replace('T', " ").replace('Z', "")
}

/// Renders a relative time such as `4m ago` or `in 3d`, with the exact time as a tooltip.
pub(crate) fn relative_time(time_ms: impl Into<Option<u64>>, now_ms: u64) -> Markup {
    let Some(time_ms) = time_ms.into() else { return empty_value() };
    let interval = age(Duration::from_millis(time_ms.abs_diff(now_ms)));
    // Another node's clock may be slightly ahead.
    let text = if time_ms > now_ms + 2000 { format!("in {interval}") } else { format!("{interval} ago") };
    html! { time datetime=(timestamp_seconds(time_ms)) title={ (exact_time(time_ms)) " UTC" } { (text) } }
}

pub(crate) fn empty_value() -> Markup {
    html! { span.faint { "–" } }
}

pub(crate) fn text(text: impl std::fmt::Display) -> Markup {
    let text = text.to_string();
    if text.is_empty() {
        empty_value()
    } else {
        html! { (text) }
    }
}

/// Formats a count with its noun, such as `1 node` or `3 nodes`.
pub(crate) fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A table row, with an optional note below it.
pub(crate) struct Row<const N: usize> {
    pub(crate) cells: [Markup; N],
    pub(crate) note: Option<Markup>,
}

impl<const N: usize> From<[Markup; N]> for Row<N> {
    fn from(cells: [Markup; N]) -> Self {
        Row { cells, note: None }
    }
}

/// The heading of a column of buttons, which is visible only to screen readers.
pub(crate) const ACTIONS: &str = "Actions";

/// Renders a table. On a phone, each row becomes a block whose cells show their column headings.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = impl Into<Row<N>>>) -> Markup {
    html! {
        table {
            thead { tr { @for heading in headings { th scope="col" { span.unseen[heading == ACTIONS] { (heading) } } } } }
            @for row in rows {
                @let Row { cells, note } = row.into();
                tbody {
                    tr {
                        @for (heading, cell) in headings.iter().zip(cells) {
                            td.actions[*heading == ACTIONS] data-heading=(heading) { (cell) }
                        }
                    }
                    @if let Some(note) = note { tr.remark { td colspan=(N) { (note) } } }
                }
            }
        }
    }
}

pub(crate) fn section(title: &str, content: &Markup) -> Markup {
    html! { section { h2 { (title) } div.card { (content) } } }
}

/// Renders an empty state, with the command that creates the first item.
pub(crate) fn empty_state(sentence: &str, command: &str) -> Markup {
    html! { div.empty { p { (formatted_message(sentence)) } @if !command.is_empty() { pre.command { (command) } } } }
}

/// Renders the number of items omitted from a long list, and the command that lists them all.
pub(crate) fn truncation_notice(count: usize, shown: usize, command: &str) -> Markup {
    html! { @if count > shown { p.more { "Not shown: " (count - shown) " more. To see all, run " code { (command) } } } }
}

pub(crate) fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> Markup {
    let readable = |(key, value): (&'a String, &'a String)| match key.strip_suffix("_at_ms").zip(value.parse().ok()) {
        Some((event, time_ms)) => (event, format!("{} UTC", exact_time(time_ms))),
        None => (key.as_str(), value.clone()),
    };
    html! { @for (key, value) in pairs.into_iter().map(readable) { span.pair { span.faint { (key.replace('_', " ")) } " " (formatted_message(&value)) } " " } }
}

/// Renders the last output of a failed container and of its health check.
pub(crate) fn outputs(details: &BTreeMap<String, String>) -> Markup {
    html! {
        @for (key, heading) in [("health_output", "Health check output"), ("last_log", "Last log lines")] {
            @if let Some(output) = details.get(key).filter(|output| !output.trim().is_empty()) {
                figure.output { figcaption { (heading) } pre { (printable(output.trim_end())) } }
            }
        }
    }
}

/// Strips ANSI color and cursor sequences, and other control characters, from process output.
pub(crate) fn printable(output: &str) -> String {
    let mut pieces = output.split("\x1b[");
    let first = pieces.next().unwrap_or_default().chars();
    let remaining_text = pieces.flat_map(|piece| piece.chars().skip_while(|c| (' '..='?').contains(c)).skip(1));
    first.chain(remaining_text).filter(|c| !c.is_control() || matches!(c, '\n' | '\t')).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ansi_sequences_are_stripped_from_output() {
        assert_eq!(printable("\x1b[1;31mred\x1b[0m\tü\r\n\x07\x1b[2Jend\x1b["), "red\tü\nend");
    }

    #[test]
    fn a_timestamp_in_details_is_rendered_as_a_date() {
        let details = BTreeMap::from([("expires_at_ms".to_owned(), "1700000000000".to_owned())]);
        assert!(pairs(&details).0.contains("expires</span> 2023-11-14 22:13:20 UTC"));
    }

    #[test]
    fn backticks_become_code_and_html_is_escaped() {
        assert_eq!(formatted_message("<b> run `a <c>`").into_string(), "&lt;b&gt; run <code>a &lt;c&gt;</code>");
    }
}
