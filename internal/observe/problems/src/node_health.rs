//! Derives a node's health data from its samples. Does no I/O.

use std::collections::{BTreeMap, VecDeque};

use jaco_proto::v1::vitals::{Disk, Minute, Route};

/// The number of minutes for which a route's responses are reported.
pub(crate) const MINUTES: usize = 5;
const MINUTE_MS: u64 = 60_000;
/// Keeps the node's report small.
const MAX_ROUTES: usize = 2000;

/// Whether more than 5% of the responses are 5xx.
pub(crate) fn is_failing(minute: &Minute) -> bool {
    minute.errors.saturating_mul(20) > minute.requests
}

/// Whether the free space is below both 5% and 2 GiB.
pub(crate) fn is_nearly_full(disk: &Disk) -> bool {
    disk.free_bytes < (disk.size_bytes / 20).min(2 << 30)
}

/// The response counts of this node's routes over the last few minutes.
#[derive(Debug, Default)]
pub struct RecentResponses(BTreeMap<String, RouteSamples>);

#[derive(Debug, Default)]
struct RouteSamples {
    /// The samples, each with its time.
    samples: VecDeque<(u64, Minute)>,
    failing_since_ms: Option<u64>,
}

impl RecentResponses {
    /// Adds the response counts from one sample.
    pub fn add(&mut self, route: String, time_ms: u64, requests: u64, errors: u64) {
        if requests == 0 || (self.0.len() >= MAX_ROUTES && !self.0.contains_key(&route)) {
            return;
        }
        let route_samples = self.0.entry(route).or_default();
        let responses = Minute { requests, errors };
        route_samples.samples.push_back((time_ms, responses));
        if is_failing(&responses) {
            route_samples.failing_since_ms.get_or_insert(time_ms);
        }
    }

    /// Discards expired samples, and sums the rest by minute.
    pub fn report(&mut self, now_ms: u64) -> BTreeMap<String, Route> {
        let age = |time_ms: u64| Some((now_ms.checked_sub(time_ms)? / MINUTE_MS) as usize).filter(|age| *age < MINUTES);
        let mut report = BTreeMap::new();
        self.0.retain(|name, route| {
            route.samples.retain(|(time_ms, _)| age(*time_ms).is_some());
            let mut minutes = vec![Minute::default(); MINUTES];
            for (time_ms, responses) in &route.samples {
                if let Some(sum) = age(*time_ms).and_then(|age| minutes.get_mut(age)) {
                    *sum =
                        Minute { requests: sum.requests + responses.requests, errors: sum.errors + responses.errors };
                }
            }
            // Keep `failing_since_ms` during its first minute, because the first failing samples may not have pushed
            // that minute over the threshold yet.
            let still_counts = |since_ms: &u64| age(*since_ms) == Some(0) || minutes.iter().any(is_failing);
            route.failing_since_ms = route.failing_since_ms.filter(still_counts);
            if route.samples.is_empty() {
                return false;
            }
            report.insert(name.clone(), Route { minutes, failing_since_ms: route.failing_since_ms });
            true
        });
        report
    }
}

/// Tracks the growth of one of this node's disks.
#[derive(Debug, Default)]
pub struct DiskForecaster {
    /// The growth rate in bytes per millisecond, for each of [`DiskForecaster::PERIODS_MS`].
    rates: [Option<f64>; 2],
    endangered_since_ms: Option<u64>,
}

impl DiskForecaster {
    /// The periods over which the growth rate is measured. The forecast for a period looks four to six times as far
    /// ahead as the period is long.
    pub const PERIODS_MS: [u64; 2] = [60 * MINUTE_MS, 6 * 60 * MINUTE_MS];
    const HORIZONS_MS: [u64; 2] = [6 * 60 * MINUTE_MS, 24 * 60 * MINUTE_MS];
    /// The number of data points that [`DiskForecaster::update_rates`] needs for each period.
    pub const POINTS: u32 = 12;

    /// Calculates the growth rates from the used bytes in each period. Unknown values are NaN.
    pub fn update_rates(&mut self, used: [&[f32]; 2]) {
        for ((rate, used), period_ms) in self.rates.iter_mut().zip(used).zip(Self::PERIODS_MS) {
            *rate = steady_growth(used).map(|bytes| bytes / (period_ms / 4) as f64);
        }
    }

    /// Returns the disk's current state and forecast.
    pub fn report(&mut self, directory: String, free_bytes: u64, size_bytes: u64, now_ms: u64) -> Disk {
        let full_in_ms = |(rate, horizon_ms): (&Option<f64>, u64)| {
            Some((free_bytes as f64 / (*rate)?) as u64).filter(|remaining_ms| *remaining_ms < horizon_ms)
        };
        let full_in_ms = self.rates.iter().zip(Self::HORIZONS_MS).filter_map(full_in_ms).min();
        let disk = Disk { folder: directory, free_bytes, size_bytes, full_in_ms, endangered_since_ms: None };
        let is_at_risk = full_in_ms.is_some() || is_nearly_full(&disk);
        self.endangered_since_ms = is_at_risk.then_some(self.endangered_since_ms.unwrap_or(now_ms));
        Disk { endangered_since_ms: self.endangered_since_ms, ..disk }
    }
}

/// Returns the smallest growth from one quarter of the period to the next, so that one large image or temporary files
/// do not count as a trend.
fn steady_growth(used: &[f32]) -> Option<f64> {
    let lowest = |quarter: &[f32]| f64::from(quarter.iter().copied().fold(f32::NAN, f32::min));
    let quarters: [f64; 4] =
        Vec::from_iter(used.chunks(DiskForecaster::POINTS as usize / 4).map(lowest)).try_into().ok()?;
    let [first, second, third, fourth] = quarters;
    let steps = [second - first, third - second, fourth - third];
    steps.iter().all(|step| *step > 0.0).then(|| steps.into_iter().fold(f64::MAX, f64::min))
}
