//! Shows the progress of replicas on standard error.
//!
//! On a terminal each replica has a line, which is redrawn in place. In a pipe each change is a new line.

use std::collections::BTreeMap;

use console::truncate_str;
use tokio::time::Instant;

use crate::failure::write_stderr;
use crate::terminal::{Screen, Tone, stderr_screen};
use crate::text::{age, natural, one_line};

/// How far a replica is. The lines are sorted in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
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
    /// Replica id.
    pub id: String,
    /// What it is doing or waiting for.
    pub doing: String,
    /// How far that is, when it is known. It changes so often that a pipe does not show it.
    pub measure: Option<String>,
    /// How far the replica is.
    pub standing: Standing,
}

impl Step {
    /// What it is doing, and how far that is.
    pub fn text(&self) -> String {
        match &self.measure {
            Some(measure) => format!("{} ({measure})", self.doing),
            None => self.doing.clone(),
        }
    }
}

/// Shows the progress of the replicas that a change concerns.
pub struct Progress {
    output: Output,
    begun: Instant,
}

enum Output {
    Nowhere,
    /// The last text that was written about each replica, by replica id.
    Pipe(BTreeMap<String, String>),
    /// The number of lines that the next update replaces.
    Terminal {
        lines: usize,
    },
}

impl Progress {
    /// Shows nothing unless `wanted`.
    pub fn new(wanted: bool) -> Self {
        let output = match stderr_screen() {
            _ if !wanted => Output::Nowhere,
            Some(screen) if screen.replaces => Output::Terminal { lines: 0 },
            Some(_) | None => Output::Pipe(BTreeMap::new()),
        };
        Progress { output, begun: Instant::now() }
    }

    /// Whether it shows the elapsed time, and so needs updates also without a change.
    pub fn is_live(&self) -> bool {
        matches!(self.output, Output::Terminal { .. })
    }

    /// Shows the steps as they are now.
    pub fn update(&mut self, steps: &[Step]) {
        match &mut self.output {
            Output::Nowhere => {}
            Output::Pipe(written) => changes(written, steps).iter().for_each(|line| write_stderr(line)),
            Output::Terminal { lines } => {
                let Some(screen) = stderr_screen() else { return };
                let block = block(steps, &age(self.begun.elapsed()), &screen);
                let up = if *lines > 0 { format!("\x1b[{lines}A\x1b[J") } else { String::new() };
                *lines = block.len();
                write_stderr(&(up + &block.join("\n")));
            }
        }
    }

    /// Writes a text that later updates do not replace.
    pub fn say(&mut self, text: &str) {
        if !matches!(self.output, Output::Nowhere) && !text.is_empty() {
            write_stderr(text.trim_end());
            self.keep_lines();
        }
    }

    /// Writes a line above the steps. The next update draws them again.
    pub fn print_above(&mut self, line: &str) {
        match &mut self.output {
            Output::Nowhere => {}
            Output::Pipe(_) | Output::Terminal { lines: 0 } => write_stderr(line),
            Output::Terminal { lines } => write_stderr(&format!("\x1b[{}A\x1b[J{line}", std::mem::take(lines))),
        }
    }

    /// Keeps the present lines: another text was written below them, so the next update must not replace them.
    pub fn keep_lines(&mut self) {
        if let Output::Terminal { lines } = &mut self.output {
            *lines = 0;
        }
    }
}

/// The lines for the replicas that have changed since the last call.
fn changes(written: &mut BTreeMap<String, String>, steps: &[Step]) -> Vec<String> {
    let mut lines = Vec::new();
    written.retain(|id, _| {
        let stays = steps.iter().any(|step| step.id == *id);
        if !stays {
            lines.push(one_line(&format!("{id}: gone")));
        }
        stays
    });
    for step in steps {
        if written.get(&step.id) != Some(&step.doing) {
            lines.push(one_line(&format!("{}: {}", step.id, step.doing)));
            written.insert(step.id.clone(), step.doing.clone());
        }
    }
    lines
}

/// The lines for a terminal: failures first, and cut to the terminal's width and height.
fn block(steps: &[Step], elapsed: &str, screen: &Screen) -> Vec<String> {
    let mut steps: Vec<&Step> = steps.iter().collect();
    steps.sort_by(|a, b| a.standing.cmp(&b.standing).then_with(|| natural(&a.id, &b.id)));
    let done = steps.iter().filter(|step| step.standing == Standing::Done).count();
    // Two lines are left for the summary and the cursor.
    let room = screen.rows.saturating_sub(2).max(1);
    let line = |step: &&Step| {
        let (mark, tone) = match step.standing {
            Standing::Failed => ("✗", Tone::Bad),
            Standing::Working => ("…", Tone::Waiting),
            Standing::Done => ("✓", Tone::Good),
        };
        let text = one_line(&format!("{} {}", step.id, step.text()));
        format!("{} {}", screen.paint(tone, mark), truncate_str(&text, screen.columns.saturating_sub(2), "…"))
    };
    let mut lines: Vec<String> = steps.iter().take(room).map(line).collect();
    let hidden = match steps.len().saturating_sub(room) {
        0 => String::new(),
        hidden => format!(", {hidden} not shown"),
    };
    let summary = format!("{done} of {} steps done after {elapsed}{hidden}", steps.len());
    lines.push(truncate_str(&summary, screen.columns, "…").into_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: &str, doing: &str, standing: Standing) -> Step {
        Step { id: id.into(), doing: doing.into(), measure: None, standing }
    }

    #[test]
    fn in_a_pipe_only_changes_are_written() {
        let mut written = BTreeMap::new();
        let pulling = |measure: &str| Step {
            measure: Some(measure.into()),
            ..step("shop-web-0", "pulling web:1", Standing::Working)
        };
        assert_eq!(changes(&mut written, &[pulling("layers 1/3")]), ["shop-web-0: pulling web:1"]);
        assert!(changes(&mut written, &[pulling("layers 2/3")]).is_empty());
        let running = [step("shop-web-0", "running", Standing::Done)];
        assert_eq!(changes(&mut written, &running), ["shop-web-0: running"]);
        assert_eq!(changes(&mut written, &[]), ["shop-web-0: gone"]);
    }

    #[test]
    fn on_a_terminal_failures_are_first_and_nothing_scrolls() {
        let mut steps: Vec<Step> =
            (0..40).map(|index| step(&format!("web-{index}"), "running", Standing::Done)).collect();
        steps.push(step("web-40", &"no such image ".repeat(20), Standing::Failed));
        steps.push(step("web-41", "starting", Standing::Working));
        let lines = block(&steps, "12s", &Screen::plain(80, 24));
        assert_eq!(lines.len(), 23);
        assert!(lines.iter().all(|line| console::measure_text_width(line) <= 80), "{lines:?}");
        assert!(lines[0].starts_with("✗ web-40 no such image"), "{lines:?}");
        assert_eq!(lines[1..4], ["… web-41 starting", "✓ web-0 running", "✓ web-1 running"]);
        assert_eq!(lines[22], "40 of 42 steps done after 12s, 20 not shown");
        assert_eq!(block(&steps[..1], "1s", &Screen::plain(80, 1)).len(), 2);
    }
}
