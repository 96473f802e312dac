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

    fn shown(&self, unit: &str) -> String {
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
pub(crate) enum Bar {
    /// At least this multiple of the baseline or peer.
    RatioAtLeast(f64),
    /// At most this multiple of the baseline or peer.
    RatioAtMost(f64),
    /// At most `ratio` times the peer, or at most `baseline` times the row's extra baseline.
    RatioOrFloorAtMost { ratio: f64, floor: f64 },
    /// At most this value, in the result's unit.
    AtMost(f64),
}

impl Bar {
    fn shown(self, unit: &str) -> String {
        match self {
            Bar::RatioAtLeast(least) => format!(">= {least} x"),
            Bar::RatioAtMost(most) => format!("<= {most} x"),
            Bar::RatioOrFloorAtMost { ratio, floor } => format!("<= {ratio} x, or {floor} x baseline"),
            Bar::AtMost(most) => format!("<= {most} {unit}"),
        }
    }

    fn json(self) -> Value {
        match self {
            Bar::RatioAtLeast(least) => json!({ "ratio_at_least": least }),
            Bar::RatioAtMost(most) => json!({ "ratio_at_most": most }),
            Bar::RatioOrFloorAtMost { ratio, floor } => {
                json!({ "ratio_at_most": ratio, "or_floor_ratio_at_most": floor })
            }
            Bar::AtMost(most) => json!({ "at_most": most }),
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
    pub(crate) floor: Option<(String, Measure)>,
    /// JACO's value divided by that of the baseline or peer. For paired rounds, the median of the per-round ratios.
    pub(crate) ratio: Option<f64>,
    /// The threshold, if there is one.
    pub(crate) bar: Option<Bar>,
    /// Context that a reader needs to interpret the result.
    pub(crate) note: String,
}

impl Figure {
    /// Creates a result with a threshold, but without a baseline or a note.
    pub(crate) fn with_bar(part: char, name: &str, unit: &'static str, ours: Measure, bar: Bar) -> Figure {
        Row::new(part, name, unit, ours).bar(bar).figure
    }
}

/// A result in the table. A result that is compared with a peer may also have a baseline.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    /// JACO's value and the peer's.
    pub(crate) figure: Figure,
    floor_beside_peer: Option<(String, Measure)>,
}

impl From<Figure> for Row {
    fn from(figure: Figure) -> Row {
        Row { figure, floor_beside_peer: None }
    }
}

impl Row {
    /// Creates a row with only JACO's value.
    pub(crate) fn new(part: char, name: &str, unit: &'static str, ours: Measure) -> Row {
        let (name, note) = (name.to_owned(), String::new());
        Row::from(Figure { part, name, unit, ours, floor: None, ratio: None, bar: None, note })
    }

    /// Adds the peer or baseline that the threshold refers to. Its rounds are paired with JACO's.
    pub(crate) fn beside(mut self, name: &str, other: Measure) -> Row {
        self.figure.ratio = self.figure.ours.ratios_to(&other).map(|ratios| ratios.median);
        self.figure.floor = Some((name.to_owned(), other));
        self
    }

    /// Adds a baseline in addition to the peer.
    pub(crate) fn floor(mut self, name: &str, floor: Measure) -> Row {
        self.floor_beside_peer = Some((name.to_owned(), floor));
        self
    }

    /// Sets the threshold.
    pub(crate) fn bar(mut self, bar: impl Into<Option<Bar>>) -> Row {
        self.figure.bar = bar.into();
        self
    }

    /// Sets the note.
    pub(crate) fn note(mut self, note: &str) -> Row {
        self.figure.note = note.to_owned();
        self
    }

    fn ratios(&self) -> Option<Spread> {
        self.figure.ours.ratios_to(&self.figure.floor.as_ref()?.1)
    }

    fn floor_ratios(&self) -> Option<Spread> {
        self.figure.ours.ratios_to(&self.floor_beside_peer.as_ref()?.1)
    }

    /// Whether the threshold is met; `None` if there is no threshold, or the required values are missing.
    fn is_met(&self) -> Option<bool> {
        let Figure { ours, ratio: to_peer, bar, .. } = &self.figure;
        match (*bar)? {
            Bar::RatioAtLeast(least) => to_peer.map(|ratio| ratio >= least),
            Bar::RatioAtMost(most) => to_peer.map(|ratio| ratio <= most),
            Bar::RatioOrFloorAtMost { ratio, floor } => {
                let by_peer = to_peer.map(|found| found <= ratio);
                let by_floor = self.floor_ratios().map(|found| found.median <= floor);
                if [by_peer, by_floor].contains(&Some(true)) { Some(true) } else { by_peer.and(by_floor) }
            }
            Bar::AtMost(most) => (!ours.value.is_nan()).then_some(ours.value <= most),
        }
    }

    /// Returns the row's table lines: the medians, followed by the spreads and the baseline. `note` is the number of
    /// its footnote.
    pub(super) fn lines(&self, note: Option<usize>) -> Vec<[String; 6]> {
        let Figure { part, name, unit, ours, floor: peer, ratio, bar, .. } = &self.figure;
        let verdict = match self.is_met() {
            None => "",
            Some(true) => "met",
            Some(false) => "MISSED",
        };
        let mark = note.map(|number| format!(" [{number}]")).unwrap_or_default();
        let medians = [
            format!("({part}) {name}{mark}"),
            ours.shown(unit),
            peer.as_ref().map(|(name, peer)| format!("{name}: {}", peer.shown(unit))).unwrap_or_default(),
            ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default(),
            bar.map(|bar| bar.shown(unit)).unwrap_or_default(),
            verdict.to_owned(),
        ];
        [Some(medians), self.line_of_spreads(), self.line_of_floor()].into_iter().flatten().collect()
    }

    fn line_of_spreads(&self) -> Option<[String; 6]> {
        let Figure { ours, floor: peer, .. } = &self.figure;
        let own = ours.spread().filter(|_| ours.rounds.len() > 1)?;
        let theirs = peer.as_ref().and_then(|(_, peer)| peer.spread()).map(range).unwrap_or_default();
        let (title, ratios) = match self.ratios() {
            Some(ratios) => (format!("spread, pairs: {}", ratios.count), range(ratios)),
            None => (format!("spread, rounds: {}", own.count), String::new()),
        };
        Some([format!("      {title}"), range(own), theirs, ratios, String::new(), String::new()])
    }

    fn line_of_floor(&self) -> Option<[String; 6]> {
        let (name, floor) = self.floor_beside_peer.as_ref()?;
        let ranged = |spread: Option<Spread>| {
            spread.filter(|spread| spread.count > 1).map(|spread| format!(", {}", range(spread))).unwrap_or_default()
        };
        let ratios = self.floor_ratios();
        Some([
            format!("      baseline, pairs: {}", ratios.map_or(0, |ratios| ratios.count)),
            String::new(),
            format!("{name}: {}{}", floor.shown(self.figure.unit), ranged(floor.spread())),
            ratios.map(|found| format!("{:.2}{}", found.median, ranged(ratios))).unwrap_or_default(),
            String::new(),
            String::new(),
        ])
    }

    /// Returns the row's entry for the result file.
    pub(super) fn json(&self) -> Value {
        let Figure { part, name, unit, ours, floor: peer, ratio, bar, note } = &self.figure;
        let floor = self
            .floor_beside_peer
            .as_ref()
            .map(|(name, floor)| json!({ "name": name, "measured": floor.json(), "ratios": self.floor_ratios() }));
        json!({
            "part": part.to_string(),
            "name": name,
            "unit": unit,
            "ours": ours.json(),
            "floor": peer.as_ref().map(|(name, peer)| json!({ "name": name, "measured": peer.json() })),
            "ratio": ratio,
            "ratios": self.ratios(),
            "floor_beside_peer": floor,
            "bar": bar.map(Bar::json),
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
    fn each_kind_of_bar_is_compared_in_its_direction() {
        let row = || Row::new('a', "commits", "/s", once(Some(70.0))).beside("append", once(Some(100.0)));
        assert_eq!(row().is_met(), None);
        let met = [Bar::RatioAtLeast(0.5), Bar::RatioAtMost(0.75), Bar::AtMost(70.0)];
        assert_eq!(met.map(|bar| row().bar(bar).is_met()), [Some(true); 3]);
        let missed = [Bar::RatioAtLeast(0.75), Bar::RatioAtMost(0.5), Bar::AtMost(69.0)];
        assert_eq!(missed.map(|bar| row().bar(bar).is_met()), [Some(false); 3]);
    }

    #[test]
    fn a_bar_with_a_floor_is_met_by_either_and_missed_by_both() {
        let is_met = |peer, floor| {
            let row = Row::new('p', "start", "s", once(Some(10.0))).beside("Swarm", once(peer));
            row.floor("engines", once(floor)).bar(Bar::RatioOrFloorAtMost { ratio: 0.8, floor: 1.05 }).is_met()
        };
        assert_eq!(is_met(Some(20.0), Some(5.0)), Some(true));
        assert_eq!(is_met(Some(10.0), Some(9.9)), Some(true));
        assert_eq!(is_met(None, Some(9.9)), Some(true));
        assert_eq!(is_met(Some(10.0), Some(5.0)), Some(false));
        assert_eq!(is_met(None, Some(5.0)), None);
    }

    #[test]
    fn a_figure_without_a_value_has_no_verdict() {
        let row = Row::new('p', "one", "ms", once(None)).bar(Bar::AtMost(150.0));
        assert_eq!(row.lines(None), [["(p) one", "no value", "", "", "<= 150 ms", ""]]);
        assert_eq!(row.json()["ours"]["value"], Value::Null);
    }

    #[test]
    fn spreads_and_the_floor_stand_below_the_medians() {
        let row = Row::new('p', "start", "s", Measure::over(vec![Some(4.0), Some(9.0), Some(6.0)]))
            .beside("Swarm", Measure::over(vec![Some(8.0), None, Some(6.0)]))
            .floor("engines", Measure::over(vec![Some(2.0), Some(3.0), Some(4.0)]));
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
