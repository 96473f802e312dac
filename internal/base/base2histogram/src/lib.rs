//! Replaces the `base2histogram` crate, a dependency that only openraft uses, for its statistics.
//!
//! On first use, the original crate precomputes 25 MiB of lookup tables for sixteen resolutions, although openraft uses
//! only the third. This replacement has the same buckets at that resolution, and no tables. Remove it once the original
//! builds its tables on demand.
//!
//! Each value below 8 has its own bucket. From 8 up, the range between two powers of two is split into four buckets.
#![forbid(unsafe_code)]

use std::fmt;
use std::marker::PhantomData;

/// The number of buckets that cover all of `u64`: one each for 0 to 3, and four for each of the other 62 bits.
const BUCKETS: usize = 4 + 62 * 4;

/// A histogram with logarithmic buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; BUCKETS]>,
    total: u64,
    _metadata: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Histogram { counts: Box::new([0; BUCKETS]), total: 0, _metadata: PhantomData }
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value `count` times.
    pub fn record_n(&mut self, value: u64, count: u64) {
        if let Some(bucket) = self.counts.get_mut(bucket_of(value)) {
            *bucket = bucket.saturating_add(count);
            self.total = self.total.saturating_add(count);
        }
    }

    /// The number of recorded values.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the lower bound of the bucket that contains the quantile `share` (0 to 1), or 0 if the histogram is
    /// empty.
    pub fn percentile(&self, share: f64) -> u64 {
        let rank = ((self.total as f64 * share).ceil() as u64).clamp(1, self.total.max(1));
        let mut seen = 0_u64;
        for (bucket, count) in self.counts.iter().enumerate() {
            seen = seen.saturating_add(*count);
            if seen >= rank {
                return least_of(bucket);
            }
        }
        0
    }

    /// Returns the sample count and a fixed set of percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total,
            p0_1: self.percentile(0.001),
            p1: self.percentile(0.01),
            p5: self.percentile(0.05),
            p10: self.percentile(0.10),
            p50: self.percentile(0.50),
            p90: self.percentile(0.90),
            p99: self.percentile(0.99),
            p99_9: self.percentile(0.999),
        }
    }
}

fn bucket_of(value: u64) -> usize {
    if value < 4 {
        return value as usize;
    }
    let shift = 61 - value.leading_zeros();
    4 + shift as usize * 4 + ((value >> shift) & 3) as usize
}

fn least_of(bucket: usize) -> u64 {
    if bucket < 4 {
        return bucket as u64;
    }
    (4 + (bucket as u64 - 4) % 4) << ((bucket - 4) / 4)
}

/// Percentiles of a histogram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    /// The number of recorded values.
    pub samples: u64,
    /// The 0.1th percentile.
    pub p0_1: u64,
    /// The 1st percentile.
    pub p1: u64,
    /// The 5th percentile.
    pub p5: u64,
    /// The 10th percentile.
    pub p10: u64,
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} samples, p50 {}, p99 {}", self.samples, self.p50, self.p99)
    }
}

/// A list of named histograms. Each is displayed as one line of percentiles.
#[derive(Debug, Clone)]
pub struct AsciiChart<T = ()> {
    series: Vec<(String, Histogram<T>)>,
}

impl<T> Default for AsciiChart<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> AsciiChart<T> {
    /// Creates an empty chart.
    pub fn new() -> Self {
        AsciiChart { series: Vec::new() }
    }

    /// Adds a named histogram.
    #[allow(clippy::should_implement_trait)] // openraft calls the method by this name.
    pub fn add(mut self, name: &str, histogram: Histogram<T>) -> Self {
        self.series.push((name.to_owned(), histogram));
        self
    }

    /// Returns the chart for display. The compact and detailed forms are the same.
    pub fn compact(&self) -> &Self {
        self
    }

    /// Returns the chart for display. The compact and detailed forms are the same.
    pub fn detailed(&self) -> &Self {
        self
    }
}

impl<T> fmt::Display for AsciiChart<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.series.iter().try_for_each(|(name, histogram)| writeln!(f, "{name}: {}", histogram.percentile_stats()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_in_the_bucket_that_begins_at_or_before_it() {
        for bits in 0..64 {
            for value in [1_u64 << bits, (1 << bits) + (1 << bits) / 3, u64::MAX >> bits] {
                let bucket = bucket_of(value);
                assert!(least_of(bucket) <= value, "{value}");
                assert!(bucket + 1 == BUCKETS || least_of(bucket + 1) > value, "{value}");
            }
        }
    }

    #[test]
    fn percentiles_are_those_of_the_values() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        (0..99).for_each(|_| histogram.record(5));
        histogram.record_n(1000, 1);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p50, stats.p99, stats.p99_9), (100, 5, 5, 896));
    }
}
