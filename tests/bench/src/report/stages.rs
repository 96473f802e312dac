//! Breaks down the duration of an operation by the median time at which it reaches each stage. Does no I/O.

use serde_json::{Value, json};

use crate::stats::Spread;

/// The time at which one operation reached a stage.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Milestone {
    /// The name of the stage.
    pub(crate) stage: &'static str,
    /// Seconds since a reference time.
    pub(crate) at: f64,
}

/// The milestones of many operations of the same kind.
#[derive(Debug, Clone)]
pub(crate) struct Stages {
    /// Describes the operation and the reference time.
    pub(crate) title: String,
    /// The milestones, in any order.
    pub(crate) milestones: Vec<Milestone>,
}

impl Stages {
    /// Returns the spread of each stage in milliseconds, sorted by median.
    fn spreads(&self) -> Vec<(&'static str, Spread)> {
        let mut spreads: Vec<(&'static str, Spread)> = Vec::new();
        for Milestone { stage, .. } in &self.milestones {
            if spreads.iter().any(|(known, _)| known == stage) {
                continue;
            }
            let of_stage = self.milestones.iter().filter(|milestone| milestone.stage == *stage);
            let times: Vec<f64> = of_stage.map(|milestone| milestone.at * 1e3).collect();
            spreads.extend(Spread::of(&times).map(|spread| (*stage, spread)));
        }
        spreads.sort_by(|(_, one), (_, other)| one.median.total_cmp(&other.median));
        spreads
    }

    /// Returns the table lines, including the header.
    pub(super) fn lines(&self) -> Vec<[String; 5]> {
        let mut lines = vec![["stage", "median, ms", "since previous stage", "spread", "samples"].map(str::to_owned)];
        let mut above = 0.0;
        for (stage, Spread { median, least, greatest, count }) in self.spreads() {
            let (at, since) = (format!("{median:.0}"), format!("{:+.0}", median - above));
            lines.push([stage.to_owned(), at, since, format!("{least:.0} to {greatest:.0}"), count.to_string()]);
            above = median;
        }
        lines
    }

    /// Returns the entry for the result file.
    pub(super) fn json(&self) -> Value {
        let stages: Vec<Value> =
            self.spreads().iter().map(|(stage, spread)| json!({ "stage": stage, "ms": spread })).collect();
        json!({ "title": self.title, "stages": stages })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_are_listed_in_the_order_of_their_medians() {
        let milestones = [("started", 0.5), ("created", 0.125), ("started", 0.25), ("started", 1.0)];
        let stages =
            Stages { title: String::new(), milestones: milestones.map(|(stage, at)| Milestone { stage, at }).to_vec() };
        let expected = [["created", "125", "+125", "125 to 125", "1"], ["started", "500", "+375", "250 to 1000", "3"]];
        assert_eq!(stages.lines()[1..], expected);
    }
}
