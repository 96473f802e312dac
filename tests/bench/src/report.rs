//! Collects the results of a run, and renders them as tables and JSON. Only [`Report::write`] does I/O.

mod figure;
mod stages;

use std::path::Path;

use serde::Serialize;
use serde_json::{Map, Value, json};

pub(crate) use figure::{Figure, Measure, Row, Threshold};
pub(crate) use stages::{Milestone, Stages};

/// Maximum length of a failed round's reason in the table, in characters. The result file contains the full text.
const MAX_REASON_WIDTH: usize = 300;

/// A round in which a candidate failed.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct FailedRound {
    /// The measurement.
    pub(crate) what: String,
    /// The round number, starting at 1.
    pub(crate) round: usize,
    /// The candidate's name.
    pub(crate) candidate: &'static str,
    /// Whether the candidate is JACO, whose failure fails the run.
    pub(crate) is_ours: bool,
    /// The error.
    pub(crate) reason: String,
}

impl FailedRound {
    fn line(&self) -> String {
        let FailedRound { what, round, candidate, is_ours, reason } = self;
        let label = if *is_ours { "FAILED" } else { "EXCLUDED" };
        let reason: String = reason.replace('\n', " ").chars().take(MAX_REASON_WIDTH).collect();
        format!("{label} {what}, round {round} of {candidate}: {reason}\n")
    }
}

/// All results of a run.
#[derive(Debug, Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    stages: Vec<Stages>,
    /// Tables with custom columns: the rendered text, and the key and value for the result file.
    tables: Vec<(String, &'static str, Value)>,
    /// Measurements that could not run, with the reason.
    skipped: Vec<(String, String)>,
    /// Parts that failed, with the reason.
    failed: Vec<(String, String)>,
    failed_rounds: Vec<FailedRound>,
}

impl Report {
    /// Adds a result row.
    pub(crate) fn add(&mut self, row: impl Into<Row>) {
        self.rows.push(row.into());
    }

    /// Adds a table that breaks down the duration of an operation by stage.
    pub(crate) fn add_stages(&mut self, stages: Stages) {
        self.stages.push(stages);
    }

    /// Adds a table whose first line is the header. `json` is written to the result file under `key`.
    pub(crate) fn add_table<const COLUMNS: usize>(
        &mut self,
        key: &'static str,
        lines: &[[String; COLUMNS]],
        json: Value,
    ) {
        self.tables.push((aligned(lines), key, json));
    }

    /// Records a measurement that cannot run on this machine.
    pub(crate) fn skip(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.skipped.push((what.into(), reason.into()));
    }

    /// Records a failed part.
    pub(crate) fn fail(&mut self, what: impl Into<String>, reason: impl Into<String>) {
        self.failed.push((what.into(), reason.into()));
    }

    /// Records a round in which a candidate failed.
    pub(crate) fn fail_round(&mut self, round: FailedRound) {
        self.failed_rounds.push(round);
    }

    /// Whether a part or one of JACO's rounds failed.
    pub(crate) fn has_failures(&self) -> bool {
        !self.failed.is_empty() || self.failed_rounds.iter().any(|round| round.is_ours)
    }

    /// Renders the result table with its notes, the stage tables, and the skipped and failed measurements.
    pub(crate) fn table(&self) -> String {
        let mut text = self.figures();
        for stages in &self.stages {
            text.push_str(&format!("\n{}\n{}", stages.title, aligned(&stages.lines())));
        }
        text.extend(self.tables.iter().map(|(table, ..)| format!("\n{table}")));
        text.push('\n');
        for (what, reason) in &self.skipped {
            text.push_str(&format!("SKIPPED {what}: {reason}\n"));
        }
        text.extend(self.failed_rounds.iter().map(FailedRound::line));
        for (what, reason) in &self.failed {
            text.push_str(&format!("FAILED {what}: {reason}\n"));
        }
        text
    }

    fn figures(&self) -> String {
        let mut notes: Vec<&str> = Vec::new();
        let mut lines = vec![figure::HEADER.map(str::to_owned)];
        for row in &self.rows {
            let note = row.figure.note.as_str();
            if !note.is_empty() && !notes.contains(&note) {
                notes.push(note);
            }
            lines.extend(row.lines(notes.iter().position(|known| *known == note).map(|position| position + 1)));
        }
        let mut text = aligned(&lines);
        for (number, note) in notes.iter().enumerate() {
            text.push_str(&format!("[{}] {note}\n", number + 1));
        }
        text
    }

    /// Writes the result file. `about` describes when and where the run took place.
    pub(crate) fn write(&self, path: &Path, about: Map<String, Value>) -> std::io::Result<()> {
        let named = |list: &[(String, String)]| -> Vec<Value> {
            list.iter().map(|(what, reason)| json!({ "what": what, "reason": reason })).collect()
        };
        let mut all = about;
        all.insert("figures".to_owned(), self.rows.iter().map(Row::json).collect());
        all.insert("stages".to_owned(), self.stages.iter().map(Stages::json).collect());
        all.extend(self.tables.iter().map(|(_, key, json)| ((*key).to_owned(), json.clone())));
        all.insert("skipped".to_owned(), named(&self.skipped).into());
        all.insert("failed".to_owned(), named(&self.failed).into());
        all.insert("failed_rounds".to_owned(), json!(self.failed_rounds));
        std::fs::write(path, format!("{:#}\n", Value::Object(all)))
    }
}

fn aligned<const COLUMNS: usize>(lines: &[[String; COLUMNS]]) -> String {
    let mut widths = [0; COLUMNS];
    for line in lines {
        for (width, cell) in widths.iter_mut().zip(line) {
            *width = cell.chars().count().max(*width);
        }
    }
    let mut text = String::new();
    for line in lines {
        let cells: Vec<String> = line.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        text.push_str(cells.join("  ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_names_misses_skips_and_failures_and_has_each_note_once() {
        let mut report = Report::default();
        for _ in 0..2 {
            report.add(
                Row::new('a', "commits", "ms", Measure::of(70.0)).threshold(Threshold::AtMost(50.0)).note("same disk"),
            );
        }
        report.skip("f", "no corpus");
        report.fail("b", "no engine");
        let table = report.table();
        assert!(table.contains("(a) commits [1]"), "{table}");
        assert_eq!(table.matches("MISSED").count(), 2);
        assert_eq!(table.matches("same disk").count(), 1);
        assert!(table.contains("SKIPPED f: no corpus") && table.contains("FAILED b: no engine"));
        assert!(report.has_failures());
    }
}
