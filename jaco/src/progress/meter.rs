//! Shows the progress of a copy or another long-running step.

use std::time::{Duration, Instant};

use jaco_types::size_text;

use crate::invocation::Invocation;
use crate::terminal::{RedrawRegion, Screen, stderr_screen, write_stderr};
use crate::text::one_line;

/// The interval between lines for the same stage, if the output cannot be redrawn.
const NEW_LINE_INTERVAL: Duration = Duration::from_secs(10);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A single progress line. Piped output gets a new line for each stage, and every ten seconds.
pub struct Meter {
    /// `None` if nothing is shown.
    subject: Option<String>,
    stage: String,
    bytes: u64,
    shown_at: Option<Instant>,
    region: RedrawRegion,
}

impl Meter {
    /// Creates a meter. With an empty `subject`, it shows nothing.
    pub fn new(subject: &str, invocation: &Invocation<'_>) -> Self {
        let subject = (!subject.is_empty() && invocation.shows_notes()).then(|| subject.to_owned());
        let region = RedrawRegion::new(invocation.other_lines());
        Meter { subject, stage: "copying".to_owned(), bytes: 0, shown_at: None, region }
    }

    /// Sets the stage and its byte count. A new stage is shown immediately.
    pub fn show(&mut self, stage: &str, bytes: u64) {
        let is_new_stage = self.stage != stage;
        self.stage = stage.to_owned();
        self.bytes = bytes;
        if is_new_stage || self.is_due() {
            self.print();
        }
    }

    /// Adds to the byte count of the current stage.
    pub fn add(&mut self, count: usize) {
        self.bytes += count as u64;
        if self.is_due() {
            self.print();
        }
    }

    /// Reports completion, if anything was shown before.
    pub fn finish(&mut self) {
        if self.shown_at.is_some() {
            self.show("done", self.bytes);
        }
    }

    fn is_due(&self) -> bool {
        let waited = self.shown_at.map_or(Duration::MAX, |at| at.elapsed());
        waited >= NEW_LINE_INTERVAL || (waited >= REDRAW_INTERVAL && redrawable_screen().is_some())
    }

    fn print(&mut self) {
        let Some(subject) = &self.subject else { return };
        let amount = if self.bytes > 0 { format!(", {}", size_text(self.bytes)) } else { String::new() };
        let line = one_line(&format!("{subject}: {}{amount}", self.stage));
        self.shown_at = Some(Instant::now());
        match redrawable_screen() {
            Some(screen) => self.region.draw(&screen.wrap(&line), &screen),
            None => write_stderr(&line),
        }
    }
}

fn redrawable_screen() -> Option<Screen> {
    stderr_screen().filter(|screen| screen.can_redraw)
}
