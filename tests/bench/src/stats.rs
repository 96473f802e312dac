//! Calculates medians, quantiles, spreads and paired ratios. Does no I/O.

use std::time::Duration;

use serde::Serialize;
use serde_json::{Value, json};

/// Returns the nearest-rank quantile at `share` (0 to 1), or 0 if there are no values.
pub(crate) fn quantile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1).min(sorted.len().saturating_sub(1))).copied().unwrap_or(0.0)
}

/// Returns the median. For an even count, that is the mean of the two middle values.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable_by(f64::total_cmp);
    let upper = sorted.len() / 2;
    match (sorted.get(upper.wrapping_sub(1)), sorted.get(upper)) {
        (Some(below), Some(above)) if sorted.len().is_multiple_of(2) => f64::midpoint(*below, *above),
        (_, Some(middle)) => *middle,
        (_, None) => 0.0,
    }
}

/// Returns the median of the per-round ratios. Noise that lasts a whole round affects both values, so it cancels out.
pub(crate) fn paired_ratio(ours: &[f64], baseline: &[f64]) -> f64 {
    let ratios: Vec<f64> = ours
        .iter()
        .zip(baseline)
        .filter(|(_, baseline)| **baseline > 0.0)
        .map(|(ours, baseline)| ours / baseline)
        .collect();
    median(&ratios)
}

/// Returns the ratio for each round in which both sides have a value.
pub(crate) fn pair_ratios(ours: &[Option<f64>], theirs: &[Option<f64>]) -> Vec<f64> {
    let pairs = ours.iter().zip(theirs).filter_map(|(ours, theirs)| ours.zip(*theirs));
    pairs.filter(|(_, theirs)| *theirs > 0.0).map(|(ours, theirs)| ours / theirs).collect()
}

/// The median, minimum and maximum of some values.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) greatest: f64,
    /// The number of values.
    pub(crate) count: usize,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub(crate) fn of(values: &[f64]) -> Option<Spread> {
        let least = values.iter().copied().reduce(f64::min)?;
        Some(Spread { median: median(values), least, greatest: quantile(values, 1.0), count: values.len() })
    }
}

/// The throughput and latency of one round.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Load {
    /// Operations per second.
    pub(crate) per_second: f64,
    /// Median latency, in microseconds.
    pub(crate) p50: f64,
    /// 99th percentile latency, in microseconds.
    pub(crate) p99: f64,
}

impl Load {
    /// Calculates the load from the latencies of all operations in a round, and the round's duration.
    pub(crate) fn of(latencies: &[Duration], took: Duration) -> Load {
        let micros: Vec<f64> = latencies.iter().map(|latency| latency.as_secs_f64() * 1e6).collect();
        Load {
            per_second: latencies.len() as f64 / took.as_secs_f64().max(f64::MIN_POSITIVE),
            p50: quantile(&micros, 0.5),
            p99: quantile(&micros, 0.99),
        }
    }

    /// Returns the medians across rounds.
    pub(crate) fn over(rounds: &[Load]) -> Load {
        let of = |field: fn(&Load) -> f64| median(&rounds.iter().map(field).collect::<Vec<_>>());
        Load { per_second: of(|round| round.per_second), p50: of(|round| round.p50), p99: of(|round| round.p99) }
    }

    /// Returns the load as JSON, for the result file.
    pub(crate) fn json(&self) -> Value {
        json!({ "per_second": self.per_second, "p50_us": self.p50, "p99_us": self.p99 })
    }

    /// Formats the latencies for the table.
    pub(crate) fn latencies(&self) -> String {
        format!("p50 {} p99 {}", micros(self.p50), micros(self.p99))
    }
}

/// Formats microseconds for display.
pub(crate) fn micros(value: f64) -> String {
    if value < 1_000.0 { format!("{value:.0} us") } else { format!("{:.1} ms", value / 1_000.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_quantiles_of_few_values() {
        assert_eq!(median(&[]), 0.0);
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(quantile(&[], 0.99), 0.0);
        assert_eq!(quantile(&[5.0], 0.99), 5.0);
        let hundred: Vec<f64> = (1..=100).map(f64::from).collect();
        assert_eq!(quantile(&hundred, 0.5), 50.0);
        assert_eq!(quantile(&hundred, 0.99), 99.0);
    }

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        // In the second round, the machine was half as fast for both sides.
        assert_eq!(paired_ratio(&[80.0, 40.0, 82.0], &[100.0, 50.0, 100.0]), 0.8);
        assert_eq!(paired_ratio(&[1.0], &[0.0]), 0.0);
    }
}
