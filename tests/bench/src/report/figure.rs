//! Holds a result with its peer, baseline and threshold, evaluates it, and renders it as table lines and JSON. Does no
//! I/O.

use serde_json::{Value, json};

use crate::stats::{Spread, pair_ratios};

/// The columns of the table.
pub(super) const HEADER: [&str; 6] = ["metric", "JACO", "baseline or peer", "ratio", "threshold", "result"];

/// A measured value, with its details.
#[derive(Debug, Clone)]
pub(crate) struct Measure {
    /// The value, in the result's unit; NaN if no round has a value.
    pub(crate) value: f64,
    /// Extra text for the table, such as latencies.
    pub(crate) detail: String,
    /// Extra numbers for the result file.
    pub(crate) numbers: Value,
    /// The per-round values if `value` is their median; otherwise empty.
    rounds: Vec<Option<f64>>,
}

impl Measure {
    /// Creates a measure without details.
    pub(crate) fn of(value: f64) -> Self {
        Measure { value, detail: String::new(), numbers: Value::Null, rounds: Vec::new() }
    }

    /// Creates a measure from the median of the rounds that have a value.
    pub(crate) fn over(rounds: Vec<Option<f64>>) -> Self {
        let measure = Measure { rounds, ..Measure::of(f64::NAN) };
        Measure { value: measure.spread().map_or(f64::NAN, |spread| spread.median), ..measure }
    }

    /// Adds text for the table.
    pub(crate) fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = detail.into();
        self
    }

    /// Adds numbers for the result file.
    pub(crate) fn numbers(mut self, numbers: Value) -> Self {
        self.numbers = numbers;
        self
    }

    /// Returns the values of the rounds that have one.
    pub(crate) fn values(&self) -> Vec<f64> {
        self.rounds.iter().flatten().copied().collect()
    }

    fn spread(&self) -> Option<Spread> {
        Spread::of(&self.values())
    }

    fn ratios_to(&self, other: &Measure) -> Option<Spread> {
        Spread::of(&pair_ratios(&self.rounds, &other.rounds))
    }

    fn render(&self, unit: &str) -> String {
        if self.value.is_nan() {
            return "no value".to_owned();
        }
        let detail = if self.detail.is_empty() { String::new() } else { format!(" ({})", self.detail) };
        format!("{} {unit}{detail}", number(self.value))
    }

    fn json(&self) -> Value {
        json!({ "value": self.value, "numbers": self.numbers, "spread": self.spread(), "by_round": self.rounds })
    }
}

/// The limit that a result must meet.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Threshold {
    /// At least this multiple of the baseline or peer.
    RatioAtLeast(f64),
    /// At most this multiple of the baseline or peer.
    RatioAtMost(f64),
    /// At most `ratio` times the peer, or at most `baseline` times the row's extra baseline.
    RatioOrBaselineAtMost { ratio: f64, baseline: f64 },
    /// At most this value, in the result's unit.
    AtMost(f64),
}

impl Threshold {
    fn render(self, unit: &str) -> String {
        match self {
            Threshold::RatioAtLeast(min) => format!(">= {min} x"),
            Threshold::RatioAtMost(max) => format!("<= {max} x"),
            Threshold::RatioOrBaselineAtMost { ratio, baseline } => format!("<= {ratio} x, or {baseline} x baseline"),
            Threshold::AtMost(max) => format!("<= {max} {unit}"),
        }
    }

    fn json(self) -> Value {
        match self {
            Threshold::RatioAtLeast(min) => json!({ "ratio_at_least": min }),
            Threshold::RatioAtMost(max) => json!({ "ratio_at_most": max }),
            Threshold::RatioOrBaselineAtMost { ratio, baseline } => {
                json!({ "ratio_at_most": ratio, "or_floor_ratio_at_most": baseline })
            }
            Threshold::AtMost(max) => json!({ "at_most": max }),
        }
    }
}

/// A JACO result, compared with one baseline or peer.
#[derive(Debug, Clone)]
pub(crate) struct Figure {
    /// Part of the benchmark, `a` to `z`.
    pub(crate) part: char,
    /// The name of the measurement.
    pub(crate) name: String,
    /// Unit of all its values.
    pub(crate) unit: &'static str,
    /// JACO's value.
    pub(crate) ours: Measure,
    /// Name and value of the baseline or peer.
    pub(crate) baseline: Option<(String, Measure)>,
    /// JACO's value divided by that of the baseline or peer. For paired rounds, the median of the per-round ratios.
    pub(crate) ratio: Option<f64>,
    /// The threshold, if there is one.
    pub(crate) threshold: Option<Threshold>,
    /// Context that a reader needs to interpret the result.
    pub(crate) note: String,
}

impl Figure {
    /// Creates a result with a threshold, but without a baseline or a note.
    pub(crate) fn with_threshold(
        part: char,
        name: &str,
        unit: &'static str,
        ours: Measure,
        threshold: Threshold,
    ) -> Figure {
        Row::new(part, name, unit, ours).threshold(threshold).figure
    }
}

/// A result in the table. A result that is compared with a peer may also have a baseline.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    /// JACO's value and the peer's.
    pub(crate) figure: Figure,
    extra_baseline: Option<(String, Measure)>,
}

impl From<Figure> for Row {
    fn from(figure: Figure) -> Row {
        Row { figure, extra_baseline: None }
    }
}

impl Row {
    /// Creates a row with only JACO's value.
    pub(crate) fn new(part: char, name: &str, unit: &'static str, ours: Measure) -> Row {
        let (name, note) = (name.to_owned(), String::new());
        Row::from(Figure { part, name, unit, ours, baseline: None, ratio: None, threshold: None, note })
    }

    /// Adds the peer or baseline that the threshold refers to. Its rounds are paired with JACO's.
    pub(crate) fn versus(mut self, name: &str, other: Measure) -> Row {
        self.figure.ratio = self.figure.ours.ratios_to(&other).map(|ratios| ratios.median);
        self.figure.baseline = Some((name.to_owned(), other));
        self
    }

    /// Adds a baseline in addition to the peer.
    pub(crate) fn baseline(mut self, name: &str, baseline: Measure) -> Row {
        self.extra_baseline = Some((name.to_owned(), baseline));
        self
    }

    /// Sets the threshold.
    pub(crate) fn threshold(mut self, threshold: impl Into<Option<Threshold>>) -> Row {
        self.figure.threshold = threshold.into();
        self
    }

    /// Sets the note.
    pub(crate) fn note(mut self, note: &str) -> Row {
        self.figure.note = note.to_owned();
        self
    }

    fn ratios(&self) -> Option<Spread> {
        self.figure.ours.ratios_to(&self.figure.baseline.as_ref()?.1)
    }

    fn baseline_ratios(&self) -> Option<Spread> {
        self.figure.ours.ratios_to(&self.extra_baseline.as_ref()?.1)
    }

    /// Whether the threshold is met; `None` if there is no threshold, or the required values are missing.
    fn is_met(&self) -> Option<bool> {
        let Figure { ours, ratio: to_peer, threshold, .. } = &self.figure;
        match (*threshold)? {
            Threshold::RatioAtLeast(min) => to_peer.map(|ratio| ratio >= min),
            Threshold::RatioAtMost(max) => to_peer.map(|ratio| ratio <= max),
            Threshold::RatioOrBaselineAtMost { ratio, baseline } => {
                let by_peer = to_peer.map(|found| found <= ratio);
                let by_baseline = self.baseline_ratios().map(|found| found.median <= baseline);
                if [by_peer, by_baseline].contains(&Some(true)) { Some(true) } else { by_peer.and(by_baseline) }
            }
            Threshold::AtMost(max) => (!ours.value.is_nan()).then_some(ours.value <= max),
        }
    }

    /// Returns the row's table lines: the medians, followed by the spreads and the baseline. `note` is the number of
    /// its footnote.
    pub(super) fn lines(&self, note: Option<usize>) -> Vec<[String; 6]> {
        let Figure { part, name, unit, ours, baseline: peer, ratio, threshold, .. } = &self.figure;
        let result = match self.is_met() {
            None => "",
            Some(true) => "met",
            Some(false) => "MISSED",
        };
        let footnote = note.map(|number| format!(" [{number}]")).unwrap_or_default();
        let medians = [
            format!("({part}) {name}{footnote}"),
            ours.render(unit),
            peer.as_ref().map(|(name, peer)| format!("{name}: {}", peer.render(unit))).unwrap_or_default(),
            ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default(),
            threshold.map(|threshold| threshold.render(unit)).unwrap_or_default(),
            result.to_owned(),
        ];
        [Some(medians), self.spread_line(), self.baseline_line()].into_iter().flatten().collect()
    }

    fn spread_line(&self) -> Option<[String; 6]> {
        let Figure { ours, baseline: peer, .. } = &self.figure;
        let own = ours.spread().filter(|_| ours.rounds.len() > 1)?;
        let theirs = peer.as_ref().and_then(|(_, peer)| peer.spread()).map(range).unwrap_or_default();
        let (title, ratios) = match self.ratios() {
            Some(ratios) => (format!("spread, pairs: {}", ratios.count), range(ratios)),
            None => (format!("spread, rounds: {}", own.count), String::new()),
        };
        Some([format!("      {title}"), range(own), theirs, ratios, String::new(), String::new()])
    }

    fn baseline_line(&self) -> Option<[String; 6]> {
        let (name, baseline) = self.extra_baseline.as_ref()?;
        let ranged = |spread: Option<Spread>| {
            spread.filter(|spread| spread.count > 1).map(|spread| format!(", {}", range(spread))).unwrap_or_default()
        };
        let ratios = self.baseline_ratios();
        Some([
            format!("      baseline, pairs: {}", ratios.map_or(0, |ratios| ratios.count)),
            String::new(),
            format!("{name}: {}{}", baseline.render(self.figure.unit), ranged(baseline.spread())),
            ratios.map(|found| format!("{:.2}{}", found.median, ranged(ratios))).unwrap_or_default(),
            String::new(),
            String::new(),
        ])
    }

    /// Returns the row's entry for the result file.
    pub(super) fn json(&self) -> Value {
        let Figure { part, name, unit, ours, baseline: peer, ratio, threshold, note } = &self.figure;
        let baseline = self.extra_baseline.as_ref().map(
            |(name, baseline)| json!({ "name": name, "measured": baseline.json(), "ratios": self.baseline_ratios() }),
        );
        json!({
            "part": part.to_string(),
            "name": name,
            "unit": unit,
            "ours": ours.json(),
            "floor": peer.as_ref().map(|(name, peer)| json!({ "name": name, "measured": peer.json() })),
            "ratio": ratio,
            "ratios": self.ratios(),
            "floor_beside_peer": baseline,
            "bar": threshold.map(Threshold::json),
            "met": self.is_met(),
            "note": note,
        })
    }
}

fn number(value: f64) -> String {
    let digits = if value.abs() >= 100.0 { 0 } else { 2 };
    format!("{value:.digits$}")
}

fn range(spread: Spread) -> String {
    format!("{} to {}", number(spread.least), number(spread.greatest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn once(value: Option<f64>) -> Measure {
        Measure::over(vec![value])
    }

    #[test]
    fn each_threshold_kind_compares_in_its_direction() {
        let row = || Row::new('a', "commits", "/s", once(Some(70.0))).versus("append", once(Some(100.0)));
        assert_eq!(row().is_met(), None);
        let met = [Threshold::RatioAtLeast(0.5), Threshold::RatioAtMost(0.75), Threshold::AtMost(70.0)];
        assert_eq!(met.map(|threshold| row().threshold(threshold).is_met()), [Some(true); 3]);
        let missed = [Threshold::RatioAtLeast(0.75), Threshold::RatioAtMost(0.5), Threshold::AtMost(69.0)];
        assert_eq!(missed.map(|threshold| row().threshold(threshold).is_met()), [Some(false); 3]);
    }

    #[test]
    fn a_combined_threshold_is_met_by_either_peer_or_baseline() {
        let is_met = |peer, baseline| {
            let row = Row::new('p', "start", "s", once(Some(10.0))).versus("Swarm", once(peer));
            row.baseline("engines", once(baseline))
                .threshold(Threshold::RatioOrBaselineAtMost { ratio: 0.8, baseline: 1.05 })
                .is_met()
        };
        assert_eq!(is_met(Some(20.0), Some(5.0)), Some(true));
        assert_eq!(is_met(Some(10.0), Some(9.9)), Some(true));
        assert_eq!(is_met(None, Some(9.9)), Some(true));
        assert_eq!(is_met(Some(10.0), Some(5.0)), Some(false));
        assert_eq!(is_met(None, Some(5.0)), None);
    }

    #[test]
    fn a_row_without_a_value_is_neither_met_nor_missed() {
        let row = Row::new('p', "one", "ms", once(None)).threshold(Threshold::AtMost(150.0));
        assert_eq!(row.lines(None), [["(p) one", "no value", "", "", "<= 150 ms", ""]]);
        assert_eq!(row.json()["ours"]["value"], Value::Null);
    }

    #[test]
    fn spreads_and_the_baseline_follow_the_medians() {
        let row = Row::new('p', "start", "s", Measure::over(vec![Some(4.0), Some(9.0), Some(6.0)]))
            .versus("Swarm", Measure::over(vec![Some(8.0), None, Some(6.0)]))
            .baseline("engines", Measure::over(vec![Some(2.0), Some(3.0), Some(4.0)]));
        let expected = [
            ["(p) start [1]", "6.00 s", "Swarm: 7.00 s", "0.75", "", ""],
            ["      spread, pairs: 2", "4.00 to 9.00", "6.00 to 8.00", "0.50 to 1.00", "", ""],
            ["      baseline, pairs: 3", "", "engines: 3.00 s, 2.00 to 4.00", "2.00, 1.50 to 3.00", "", ""],
        ];
        assert_eq!(row.lines(Some(1)), expected);
        assert_eq!(row.json()["ratios"], json!({ "median": 0.75, "least": 0.5, "greatest": 1.0, "count": 2 }));
        assert_eq!(row.json()["floor"]["measured"]["by_round"], json!([8.0, null, 6.0]));
    }
}
