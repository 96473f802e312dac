//! Converts route request counters into per-service request rates for the autoscaler. Performs no I/O.

use std::collections::BTreeMap;
use std::time::Instant;

use jaco_proto::v1;

/// A sample of a route's request counter.
pub(super) struct CounterSample {
    pub(super) route: String,
    /// The key of the route's service.
    pub(super) service: String,
    /// Responses sent since the route was added to the ingress.
    pub(super) requests: u64,
}

/// Each route's request rate between its last two samples, keyed by route.
#[derive(Default)]
pub(super) struct RequestRates(BTreeMap<String, RouteRate>);

struct RouteRate {
    service: String,
    sampled_at: Instant,
    requests: u64,
    per_second: f64,
}

impl RequestRates {
    /// Updates the rates from samples of all routes, and drops routes without a sample. A new route has rate 0 until
    /// its second sample.
    pub(super) fn update(&mut self, samples: impl Iterator<Item = CounterSample>, now: Instant) {
        let rates = samples.map(|CounterSample { route, service, requests }| {
            let per_second = self.0.get(&route).map_or(0.0, |previous| {
                // Two samples in quick succession must not turn a few requests into a high rate.
                let seconds = (now - previous.sampled_at).as_secs_f64().max(1.0);
                requests.saturating_sub(previous.requests) as f64 / seconds
            });
            (route, RouteRate { service, sampled_at: now, requests, per_second })
        });
        self.0 = rates.collect();
    }

    /// Sums the routes of each service. `in_flight` returns a route's in-flight requests.
    pub(super) fn by_service(&self, in_flight: impl Fn(&str) -> u64) -> BTreeMap<String, v1::ServiceDemand> {
        let mut services = BTreeMap::<String, v1::ServiceDemand>::new();
        for (route, rate) in &self.0 {
            let sum = services.entry(rate.service.clone()).or_default();
            sum.per_second += rate.per_second;
            sum.in_flight += in_flight(route);
        }
        services
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn counted(route: &str, service: &str, requests: u64) -> CounterSample {
        CounterSample { route: route.to_owned(), service: service.to_owned(), requests }
    }

    #[test]
    fn rate_is_the_average_since_the_previous_sample() {
        let begun = Instant::now();
        let mut rates = RequestRates::default();
        let mut rate_at = |millis, requests| {
            rates.update([counted("a", "shop/web", requests)].into_iter(), begun + Duration::from_millis(millis));
            rates.by_service(|_| 0)["shop/web"].per_second
        };
        assert_eq!(rate_at(0, 1_000), 0.0, "the first sample has no earlier sample to compute a rate from");
        assert_eq!(rate_at(3_000, 1_030), 10.0);
        assert_eq!(rate_at(3_100, 1_035), 5.0, "less than a second counts as one");
        assert_eq!(rate_at(6_100, 7), 0.0, "the counter was reset");
        assert_eq!(rate_at(8_100, 11), 2.0);
    }

    #[test]
    fn service_rate_is_the_sum_of_its_current_routes() {
        let begun = Instant::now();
        let at = |second| begun + Duration::from_secs(second);
        let all = |requests| {
            [counted("a", "shop/web", requests), counted("b", "shop/web", 2 * requests), counted("c", "blog/web", 0)]
        };
        let mut rates = RequestRates::default();
        rates.update(all(0).into_iter(), at(0));
        rates.update(all(8).into_iter(), at(2));
        let demand = |per_second, in_flight| v1::ServiceDemand { per_second, in_flight };
        assert_eq!(
            rates.by_service(|route| if route == "a" { 5 } else { 1 }),
            [("blog/web".to_owned(), demand(0.0, 1)), ("shop/web".to_owned(), demand(12.0, 6))].into()
        );
        rates.update([counted("a", "shop/web", 10)].into_iter(), at(4));
        assert_eq!(rates.by_service(|_| 0), [("shop/web".to_owned(), demand(1.0, 0))].into());
    }
}
