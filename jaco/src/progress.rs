//! Shows replica progress on standard error. The `meter` module shows the progress of a copy.
//!
//! On a terminal, each replica has a line that is redrawn in place. In piped output, each change is a new line.

mod meter;

use std::collections::BTreeMap;

use jaco_output::screen::wrapped;
use tokio::time::Instant;

pub use self::meter::Meter;
use crate::invocation::Invocation;
use crate::terminal::{RedrawRegion, Screen, Tone, stderr_screen, write_stderr, write_stderr_verbatim};
use crate::text::{age, natural, one_line};

/// The state of a replica's step. Lines are sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepState {
    /// The replica has failed.
    Failed,
    /// The replica is not ready yet.
    Working,
    /// The replica is ready.
    Done,
}

/// The progress of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Replica ID.
    pub id: String,
    /// What the replica is doing or waiting for.
    pub activity: String,
    /// Progress details, if known. They change so often that piped output omits them.
    pub detail: Option<String>,
    /// The step's key and value in the `details` of a timeout error, if they differ from what is displayed.
    pub error_detail: Option<(String, String)>,
    /// The state of the step.
    pub state: StepState,
}

impl Step {
    /// Returns the activity and its progress details.
    pub fn text(&self) -> String {
        match &self.detail {
            Some(detail) => format!("{} ({detail})", self.activity),
            None => self.activity.clone(),
        }
    }

    fn on_screen(&self, screen: &Screen) -> String {
        let (symbol, tone) = match self.state {
            StepState::Failed => ("✗", Tone::Bad),
            StepState::Working => ("…", Tone::Waiting),
            StepState::Done => ("✓", Tone::Good),
        };
        screen.wrap(&format!("{} {}", screen.paint(tone, symbol), one_line(&format!("{} {}", self.id, self.text()))))
    }
}

/// Shows the progress of the replicas that a change affects.
pub struct Progress {
    output: Output,
    started_at: Instant,
}

enum Output {
    Hidden,
    /// The last text written for each replica, keyed by replica ID.
    Pipe(BTreeMap<String, String>),
    /// The rows that the next update replaces.
    Terminal(RedrawRegion),
}

impl Progress {
    /// Creates a progress display, which is hidden unless the invocation shows notes.
    pub fn new(invocation: &Invocation<'_>) -> Self {
        let output = match stderr_screen() {
            _ if !invocation.shows_notes() => Output::Hidden,
            Some(screen) if screen.can_redraw => Output::Terminal(RedrawRegion::new(invocation.other_lines())),
            Some(_) | None => Output::Pipe(BTreeMap::new()),
        };
        Progress { output, started_at: Instant::now() }
    }

    /// Creates a hidden progress display.
    #[cfg(test)]
    pub fn hidden() -> Self {
        Progress { output: Output::Hidden, started_at: Instant::now() }
    }

    /// Returns whether the display shows the elapsed time, and therefore needs updates even without a change.
    pub fn is_live(&self) -> bool {
        matches!(self.output, Output::Terminal(_))
    }

    /// Shows the current steps.
    pub fn update(&mut self, steps: &[Step]) {
        match &mut self.output {
            Output::Hidden => {}
            Output::Pipe(written) => changes(written, steps).iter().for_each(|line| write_stderr(line)),
            Output::Terminal(region) => {
                let Some(screen) = stderr_screen() else { return };
                region.draw(&terminal_lines(steps, &age(self.started_at.elapsed()), &screen).join("\n"), &screen);
            }
        }
    }

    /// Prints a message that later updates do not overwrite.
    pub fn print(&mut self, text: &str) {
        self.print_verbatim(&wrapped(text, stderr_screen().as_ref()));
    }

    /// Like [`Self::print`], but for preformatted text that includes container output.
    pub fn print_verbatim(&mut self, text: &str) {
        if !matches!(self.output, Output::Hidden) && !text.is_empty() {
            write_stderr_verbatim(text);
            self.keep_lines();
        }
    }

    /// Prints a message above the steps, which the next update redraws.
    pub fn print_above(&mut self, text: &str) {
        self.print_verbatim_above(&wrapped(text, stderr_screen().as_ref()));
    }

    /// Like [`Self::print_above`], but for a line of container output, which is not wrapped.
    pub fn print_verbatim_above(&mut self, line: &str) {
        match &mut self.output {
            Output::Hidden => {}
            Output::Pipe(_) => write_stderr_verbatim(line),
            Output::Terminal(region) => region.replace_permanently(line),
        }
    }

    /// Keeps the current lines. Other text was written below them, so the next update must not overwrite them.
    fn keep_lines(&mut self) {
        if let Output::Terminal(region) = &mut self.output {
            region.keep();
        }
    }
}

/// Returns a line for each replica that changed since the last call.
fn changes(written: &mut BTreeMap<String, String>, steps: &[Step]) -> Vec<String> {
    let mut lines = Vec::new();
    written.retain(|id, _| {
        let stays = steps.iter().any(|step| step.id == *id);
        if !stays {
            lines.push(one_line(&format!("{id}: removed")));
        }
        stays
    });
    for step in steps {
        if written.get(&step.id) != Some(&step.activity) {
            lines.push(one_line(&format!("{}: {}", step.id, step.activity)));
            written.insert(step.id.clone(), step.activity.clone());
        }
    }
    lines
}

/// Returns the lines for a terminal, with failures first. They are limited to the terminal height, because rows that
/// have scrolled off cannot be redrawn.
fn terminal_lines(steps: &[Step], elapsed: &str, screen: &Screen) -> Vec<String> {
    let mut steps: Vec<&Step> = steps.iter().collect();
    steps.sort_by(|a, b| a.state.cmp(&b.state).then_with(|| natural(&a.id, &b.id)));
    let done = steps.iter().filter(|step| step.state == StepState::Done).count();
    let summary = |hidden: usize| {
        let hidden = if hidden > 0 { format!(", {hidden} not shown") } else { String::new() };
        screen.wrap(&format!("{done} of {} steps done after {elapsed}{hidden}", steps.len()))
    };
    // The cursor takes one row.
    let mut rows_left = screen.rows.saturating_sub(1 + screen.rows_of(&summary(steps.len()))).max(1);
    let mut lines = Vec::new();
    let mut shown = 0;
    'steps: for step in &steps {
        for (position, line) in step.on_screen(screen).lines().enumerate() {
            let Some(left) = rows_left.checked_sub(screen.rows_of(line)) else { break 'steps };
            rows_left = left;
            lines.push(line.to_owned());
            shown += usize::from(position == 0);
        }
    }
    lines.push(summary(steps.len() - shown));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: &str, activity: &str, state: StepState) -> Step {
        Step { id: id.into(), activity: activity.into(), detail: None, error_detail: None, state }
    }

    #[test]
    fn in_a_pipe_only_changes_are_written() {
        let mut written = BTreeMap::new();
        let pulling = |detail: &str| Step {
            detail: Some(detail.into()),
            ..step("shop-web-0", "pulling web:1", StepState::Working)
        };
        assert_eq!(changes(&mut written, &[pulling("layers 1/3")]), ["shop-web-0: pulling web:1"]);
        assert!(changes(&mut written, &[pulling("layers 2/3")]).is_empty());
        let running = [step("shop-web-0", "running", StepState::Done)];
        assert_eq!(changes(&mut written, &running), ["shop-web-0: running"]);
        assert_eq!(changes(&mut written, &[]), ["shop-web-0: removed"]);
    }

    #[test]
    fn on_a_terminal_failures_are_first_and_nothing_scrolls() {
        let mut steps: Vec<Step> =
            (0..40).map(|index| step(&format!("web-{index}"), "running", StepState::Done)).collect();
        steps.push(step("web-40", &"no such image ".repeat(20), StepState::Failed));
        steps.push(step("web-41", "starting", StepState::Working));
        let lines = terminal_lines(&steps, "12s", &Screen::plain(80, 24));
        assert_eq!(lines.len(), 23);
        assert_eq!(lines[..4].join(" ").matches("image").count(), 20, "the reason is whole");
        assert!(lines.iter().all(|line| console::measure_text_width(line) <= 80), "{lines:?}");
        assert!(lines[0].starts_with("✗ web-40 no such image"), "{lines:?}");
        assert_eq!(lines[4..7], ["… web-41 starting", "✓ web-0 running", "✓ web-1 running"]);
        assert_eq!(lines[22], "40 of 42 steps done after 12s, 23 not shown");
        assert_eq!(terminal_lines(&steps[..1], "1s", &Screen::plain(80, 1)).len(), 2);
    }
}
