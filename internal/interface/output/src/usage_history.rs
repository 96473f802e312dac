//! Formats the output of `top --since`.

mod chart;

use std::time::Duration;

use jaco_proto::v1;
use serde::Serialize;

use crate::printable::Printable;
use crate::quantity::QUANTITIES;
use crate::screen::{Screen, Tone, wrapped};
use crate::text::{duration, one_line, timestamp, timestamp_seconds};

const LABEL_COLUMNS: usize = 10;
const VALUE_COLUMNS: usize = 11;

/// Returns the number of data points that fit into a line of this width.
pub fn points_for(columns: usize) -> u32 {
    columns.saturating_sub(LABEL_COLUMNS + 2 * VALUE_COLUMNS).clamp(12, 240) as u32
}

/// The time series for a period.
#[derive(Debug, Serialize)]
pub struct UsageHistory {
    /// The start time of the first data point.
    pub start: String,
    pub step_seconds: u64,
    pub curves: Vec<Curve>,
    pub changes: Vec<DeploymentChange>,
    /// The nodes whose data is missing, each with the reason.
    pub missing: std::collections::BTreeMap<String, String>,
    #[serde(skip)]
    start_ms: u64,
    #[serde(skip)]
    points: usize,
    /// Whether to chart only the primary metrics.
    #[serde(skip)]
    is_overview: bool,
}

/// A time series. A value is `null` where nothing was measured.
#[derive(Debug, Serialize)]
pub struct Curve {
    pub kind: String,
    pub name: String,
    pub deployment: String,
    pub quantity: String,
    pub mean: Option<f32>,
    pub peak: Option<f32>,
    pub means: Vec<Option<f32>>,
    pub peaks: Vec<Option<f32>>,
}

#[derive(Debug, Serialize)]
pub struct DeploymentChange {
    pub deployment: String,
    pub kind: String,
    pub revision: u64,
    pub at: String,
    #[serde(skip)]
    point: usize,
}

impl UsageHistory {
    pub fn new(wire: v1::UsageHistory, is_overview: bool) -> UsageHistory {
        let known = |value: f32| Some(value).filter(|value| value.is_finite());
        let curve = |v1::Curve { kind, name, deployment, quantity, means, peaks, mean, peak }| {
            let [means, peaks] = [means, peaks].map(|values| values.into_iter().map(known).collect());
            Curve { kind, name, deployment, quantity, mean: known(mean), peak: known(peak), means, peaks }
        };
        let change = |v1::usage_history::Change { deployment, kind, revision, at_ms }| {
            let point = (at_ms.saturating_sub(wire.start_ms) / wire.step_ms.max(1)) as usize;
            DeploymentChange { deployment, kind, revision, at: timestamp(at_ms), point }
        };
        UsageHistory {
            start: timestamp(wire.start_ms),
            step_seconds: wire.step_ms / 1000,
            curves: wire.curves.into_iter().map(curve).collect(),
            changes: wire.changes.into_iter().map(change).collect(),
            missing: wire.missing,
            start_ms: wire.start_ms,
            points: wire.points as usize,
            is_overview,
        }
    }

    fn series_by_subject(&self) -> impl Iterator<Item = &[Curve]> {
        self.curves.chunk_by(|previous, next| {
            (&previous.kind, &previous.deployment, &previous.name) == (&next.kind, &next.deployment, &next.name)
        })
    }

    fn draw(&self, screen: Option<&Screen>) -> String {
        let paint = |tone, text: &str| screen.map_or_else(|| text.to_owned(), |screen| screen.paint(tone, text));
        if self.curves.is_empty() {
            return String::new();
        }
        let line = |label: &str, chart: &str, [mean, peak]: [&str; 2]| {
            let indented = format!("  {label}");
            let text = format!("{indented:<LABEL_COLUMNS$}{chart}{mean:>VALUE_COLUMNS$}{peak:>VALUE_COLUMNS$}");
            text.trim_end().to_owned() + "\n"
        };
        let end_ms = self.start_ms + self.step_seconds * 1000 * self.points as u64;
        let [start, end] = [self.start_ms, end_ms].map(timestamp_seconds);
        let step = duration(Duration::from_secs(self.step_seconds));
        let mut text = wrapped(&format!("{start} to {end}, in steps of {step}\n"), screen);
        let axis = chart::axis(self.start_ms, self.step_seconds * 1000, self.points);
        text += &(paint(Tone::Dim, line("UTC", &axis, ["MEAN", "PEAK"]).trim_end()) + "\n");
        for curves in self.series_by_subject() {
            let Some(first) = curves.first() else { continue };
            text += &(paint(Tone::Heading, &one_line(&format!("{} {}", first.kind, first.name))) + "\n");
            for curve in curves {
                let known = QUANTITIES.iter().find(|quantity| quantity.name == curve.quantity);
                let Some(quantity) = known.filter(|quantity| quantity.is_primary || !self.is_overview) else {
                    continue;
                };
                let [mean, peak] =
                    [curve.mean, curve.peak].map(|value| value.map_or("-".to_owned(), quantity.format_value));
                text += &line(quantity.label, &chart::bars(&curve.means, quantity.min_axis_top), [&mean, &peak]);
            }
            let changes =
                self.changes.iter().filter(|change| change.deployment == first.deployment && first.kind != "volume");
            if let Some(arrows) = chart::arrows(changes.map(|change| change.point), self.points) {
                text += &line("deploys", &arrows, ["", ""]);
            }
        }
        text
    }
}

impl Printable for UsageHistory {
    fn table(&self) -> String {
        self.draw(None)
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.draw(Some(screen))
    }

    fn quiet(&self) -> String {
        self.series_by_subject().filter_map(<[Curve]>::first).map(|curve| one_line(&curve.name) + "\n").collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history() -> v1::UsageHistory {
        let curve = |kind: &str, name: &str, quantity: &str, top: f32| v1::Curve {
            kind: kind.into(),
            name: name.into(),
            deployment: "shop".into(),
            quantity: quantity.into(),
            means: (0..48).map(|point| if point < 4 { f32::NAN } else { top * (point / 6) as f32 / 7.0 }).collect(),
            peaks: vec![f32::NAN; 48],
            mean: top / 2.0,
            peak: top * 2.0,
        };
        let change = |deployment: &str, at_ms| v1::usage_history::Change {
            deployment: deployment.into(),
            at_ms,
            ..Default::default()
        };
        v1::UsageHistory {
            start_ms: 1_798_761_600_000,
            step_ms: 1_800_000,
            points: points_for(80),
            curves: vec![
                curve("service", "shop/web", "memory_bytes", 7e8),
                curve("service", "shop/web", "sent_per_second", 5e8),
                curve("service", "shop/web", "of_a_later_release", 1.0),
                curve("route", "shop.test/\x1b[2J", "errors_per_second", 0.007),
            ],
            changes: vec![change("shop", 1_798_804_800_000), change("blog", 1_798_761_600_000)],
            missing: Default::default(),
        }
    }

    #[test]
    fn a_day_fits_into_80_columns_with_its_deploys() {
        let text = UsageHistory::new(history(), false).on_screen(&Screen::plain(80, 24));
        let expected = "\
2027-01-01T00:00:00Z to 2027-01-02T00:00:00Z, in steps of 30m
  UTC     |00:00      |06:00      |12:00      |18:00             MEAN       PEAK
service shop/web
  memory      ..▂▂▂▂▂▂▃▃▃▃▃▃▄▄▄▄▄▄▅▅▅▅▅▅▆▆▆▆▆▆▇▇▇▇▇▇██████    350.0MB      1.4GB
  net out     ..▂▂▂▂▂▂▃▃▃▃▃▃▄▄▄▄▄▄▅▅▅▅▅▅▆▆▆▆▆▆▇▇▇▇▇▇██████  250.0MB/s    1.0GB/s
  deploys                         ^
route shop.test/ [2J
  5xx         ..▂▂▂▂▂▂▃▃▃▃▃▃▄▄▄▄▄▄▅▅▅▅▅▅▆▆▆▆▆▆▇▇▇▇▇▇██████    <0.01/s     0.01/s
  deploys                         ^
";
        assert_eq!(text, expected);
        assert!(text.lines().all(|line| line.chars().count() <= 80));
        assert!(!UsageHistory::new(history(), true).table().contains("net out"));
    }

    #[test]
    fn json_has_null_where_nothing_was_measured() {
        let json = serde_json::json!(UsageHistory::new(history(), true));
        assert_eq!(
            serde_json::json!([json["curves"][1]["means"][3], json["curves"][1]["means"][4]]),
            serde_json::json!([null, 0.0])
        );
    }
}
