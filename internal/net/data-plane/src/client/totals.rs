//! Sums the ingress statistics of all generations. Does no I/O.
//!
//! A counter must never decrease while the daemon runs, even when a generation exits. Like all of the daemon's other
//! counters, it starts at zero when the daemon starts.

use std::collections::BTreeMap;

use jaco_ingress::{RequestStats, RouteStats, Stats};

#[derive(Default)]
pub(super) struct Totals {
    /// The counters since the daemon started. The gauges are zero.
    counters: Stats,
    /// The latest sample of each running generation.
    latest: BTreeMap<u64, Stats>,
}

impl Totals {
    /// Adds a generation that this daemon has started. It serves the queued connections before its first sample.
    pub(super) fn count_from_zero(&mut self, generation: u64) {
        self.latest.insert(generation, Stats::default());
    }

    /// Adds a sample. The first sample of an unknown generation is only the baseline for its counters.
    pub(super) fn record(&mut self, generation: u64, sample: Stats) {
        let previous = self.latest.get(&generation).unwrap_or(&sample);
        add_increase(&mut self.counters, previous, &sample);
        self.latest.insert(generation, sample);
        self.counters.routes.retain(|name, _| self.latest.values().any(|sample| sample.routes.contains_key(name)));
    }

    /// Drops the gauges of the generations that have exited.
    pub(super) fn retain(&mut self, is_running: impl Fn(u64) -> bool) {
        self.latest.retain(|generation, _| is_running(*generation));
    }

    pub(super) fn sum(&self) -> Stats {
        let mut sum = self.counters.clone();
        for sample in self.latest.values() {
            sum.active_connections += sample.active_connections;
            sum.waiting_bytes += sample.waiting_bytes;
            for (name, route) in &sample.routes {
                let sum = sum.routes.entry(name.clone()).or_default();
                sum.in_flight += route.in_flight;
                sum.upstream_in_flight += route.upstream_in_flight;
                sum.connections += route.connections;
            }
        }
        sum
    }
}

/// A counter that has decreased was reset, because its route was removed and added again.
fn increase(previous: u64, current: u64) -> u64 {
    current.checked_sub(previous).unwrap_or(current)
}

fn add_increase(total: &mut Stats, previous: &Stats, current: &Stats) {
    add_requests(&mut total.finished, &previous.finished, &current.finished);
    total.connections += increase(previous.connections, current.connections);
    total.rejected_connections += increase(previous.rejected_connections, current.rejected_connections);
    total.parks += increase(previous.parks, current.parks);
    total.retries += increase(previous.retries, current.retries);
    total.upstream_failures += increase(previous.upstream_failures, current.upstream_failures);
    total.dropped_log_lines += increase(previous.dropped_log_lines, current.dropped_log_lines);
    let new_route = RouteStats::default();
    for (name, current) in &current.routes {
        let previous = previous.routes.get(name).unwrap_or(&new_route);
        let total = total.routes.entry(name.clone()).or_default();
        add_requests(&mut total.finished, &previous.finished, &current.finished);
        total.received_bytes += increase(previous.received_bytes, current.received_bytes);
        total.sent_bytes += increase(previous.sent_bytes, current.sent_bytes);
    }
}

fn add_requests(total: &mut RequestStats, previous: &RequestStats, current: &RequestStats) {
    let counts = |stats: &RequestStats| stats.requests.into_iter().chain(stats.durations);
    let totals = total.requests.iter_mut().chain(&mut total.durations);
    for (total, (previous, current)) in totals.zip(counts(previous).zip(counts(current))) {
        *total += increase(previous, current);
    }
    total.duration_micros += increase(previous.duration_micros, current.duration_micros);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(requests: u64, in_flight: u64) -> Stats {
        let finished = RequestStats { requests: [0, requests, 0, 0, 0], ..RequestStats::default() };
        let route = RouteStats { finished: finished.clone(), in_flight, ..RouteStats::default() };
        Stats { finished, routes: [("a".to_owned(), route)].into(), ..Stats::default() }
    }

    #[test]
    fn counters_start_at_zero_and_survive_a_generation_and_gauges_do_not() {
        let mut totals = Totals::default();
        totals.record(1, sample(500, 3));
        assert_eq!(totals.sum(), sample(0, 3), "an earlier daemon has counted these requests");
        totals.count_from_zero(2);
        totals.record(1, sample(510, 2));
        totals.record(2, sample(7, 4));
        assert_eq!(totals.sum(), sample(17, 6));
        totals.retain(|generation| generation == 2);
        assert_eq!(totals.sum(), sample(17, 4));
        totals.record(2, Stats { routes: BTreeMap::new(), ..sample(7, 0) });
        assert!(totals.sum().routes.is_empty());
    }
}
