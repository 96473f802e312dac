use jaco_ingress::{DURATION_BUCKETS_MICROS, Stats};

use super::*;

#[derive(Debug)]
struct IngressMetrics(Stats);

impl Collector for IngressMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        ingress::ingress(&mut encoder, &self.0)
    }
}

fn text_of(stats: Stats) -> String {
    let mut registry = Registry::with_prefix("jaco");
    registry.register_collector(Box::new(IngressMetrics(stats)));
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    text
}

#[test]
fn the_last_bucket_of_durations_has_no_bound() {
    let mut stats = Stats::default();
    stats.finished.duration_micros = 12_500_000;
    stats.finished.durations[0] = 2;
    stats.finished.durations[DURATION_BUCKETS_MICROS.len()] = 1;
    let text = text_of(stats);
    let lines: Vec<&str> = text.lines().filter(|line| line.starts_with("jaco_ingress_duration_seconds")).collect();
    assert_eq!(lines.len(), 2 + DURATION_BUCKETS_MICROS.len() + 1, "{text}");
    assert!(lines.contains(&"jaco_ingress_duration_seconds_sum 12.5"), "{text}");
    assert!(lines.contains(&"jaco_ingress_duration_seconds_count 3"), "{text}");
    assert!(lines.contains(&r#"jaco_ingress_duration_seconds_bucket{le="0.0005"} 2"#), "{text}");
    assert_eq!(lines.last(), Some(&r#"jaco_ingress_duration_seconds_bucket{le="+Inf"} 3"#));
}

#[test]
fn unread_response_bytes_are_reported() {
    let text = text_of(Stats { waiting_bytes: 65_536, ..Stats::default() });
    assert!(text.lines().any(|line| line == "jaco_ingress_waiting_bytes 65536"), "{text}");
}

/// A series with a host path as its label value, as in the backup metrics.
#[derive(Debug)]
struct HostPathMetric(&'static str);

impl Collector for HostPathMetric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        gauges(&mut encoder, "saved", "Saved", [(vec![("volume", self.0.to_owned())], 1.0)].into_iter())
    }
}

#[test]
fn label_values_are_escaped() {
    let mut registry = Registry::with_prefix("jaco");
    registry.register_collector(Box::new(HostPathMetric("/a\\b\"c\nd")));
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    assert!(text.contains(r#"jaco_saved{volume="/a\\b\"c\nd"}"#), "{text}");

    let routes = [("a.test/b\\c\"d".to_owned(), jaco_ingress::RouteStats::default())].into();
    let text = text_of(Stats { routes, ..Stats::default() });
    assert!(text.contains(r#"jaco_route_in_flight{route="a.test/b\\c\"d"} 0"#), "{text}");
}
