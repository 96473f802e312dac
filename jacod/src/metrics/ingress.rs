//! Encodes the ingress, route and certificate metrics.

use std::fmt::Result;

use jaco_certificates::CertificateStatus;
use jaco_ingress::{DURATION_BUCKETS_MICROS, RequestStats, RouteStats, Stats};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::{Labels, counter, gauge, gauges};

pub(super) fn ingress(encoder: &mut DescriptorEncoder<'_>, stats: &Stats) -> Result {
    finished(encoder, "ingress", &[(Vec::new(), &stats.finished)])?;
    gauge(encoder, "ingress_connections", "Open client connections", stats.active_connections)?;
    gauge(encoder, "ingress_waiting_bytes", "Response bytes not yet received by clients", stats.waiting_bytes)?;
    counter(
        encoder,
        "ingress_refused_connections",
        "Connections rejected because of a limit",
        stats.rejected_connections,
    )?;
    counter(encoder, "ingress_retries", "Retried requests", stats.retries)?;
    counter(encoder, "ingress_upstream_failures", "Upstream failures", stats.upstream_failures)?;
    counter(encoder, "ingress_dropped_log_lines", "Lines dropped from the access log", stats.dropped_log_lines)?;
    routes(encoder, stats)
}

fn routes(encoder: &mut DescriptorEncoder<'_>, stats: &Stats) -> Result {
    let labels = |name: &str| vec![("route", name.to_owned())];
    finished(
        encoder,
        "route",
        &Vec::from_iter(stats.routes.iter().map(|(name, route)| (labels(name), &route.finished))),
    )?;
    let mut each = |name, help, kind, value: fn(&RouteStats) -> u64| {
        let mut family = encoder.encode_descriptor(name, help, None, kind)?;
        stats.routes.iter().try_for_each(|(name, route)| match kind {
            MetricType::Counter => {
                family.encode_family(&labels(name))?.encode_counter::<NoLabelSet, _, u64>(&value(route), None)
            }
            _ => family.encode_family(&labels(name))?.encode_gauge(&value(route)),
        })
    };
    each("route_in_flight", "Requests in flight", MetricType::Gauge, |route| route.in_flight)?;
    each("route_connections", "Open connections, by the route of their first request", MetricType::Gauge, |route| {
        route.connections
    })?;
    each("route_received_bytes", "Request body bytes received from clients", MetricType::Counter, |route| {
        route.received_bytes
    })?;
    each("route_sent_bytes", "Response body bytes sent to clients", MetricType::Counter, |route| route.sent_bytes)
}

/// Encodes the request counts by status class, and the latency histogram.
fn finished(encoder: &mut DescriptorEncoder<'_>, prefix: &str, series: &[(Labels, &RequestStats)]) -> Result {
    let name = format!("{prefix}_requests");
    let mut family =
        encoder.encode_descriptor(&name, "Completed requests by status class", None, MetricType::Counter)?;
    for (labels, finished) in series {
        for (class, count) in (1..).zip(&finished.requests) {
            let labels = [labels.clone(), vec![("class", format!("{class}xx"))]].concat();
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(count, None)?;
        }
    }
    let name = format!("{prefix}_duration_seconds");
    let mut family = encoder.encode_descriptor(&name, "Request latency", None, MetricType::Histogram)?;
    for (labels, finished) in series {
        let bounds = DURATION_BUCKETS_MICROS.iter().map(|micros| *micros as f64 / 1e6).chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = bounds.zip(finished.durations).collect();
        let sum = finished.duration_micros as f64 / 1e6;
        let count = finished.durations.iter().sum();
        if labels.is_empty() {
            family.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        } else {
            family.encode_family(labels)?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
    }
    Ok(())
}

pub(super) fn certificates(
    encoder: &mut DescriptorEncoder<'_>,
    statuses: &[CertificateStatus<'_>],
    now_ms: u64,
) -> Result {
    let mut each = |name, help, value: &dyn Fn(&CertificateStatus<'_>) -> Option<f64>| {
        let series =
            statuses.iter().filter_map(|status| Some((vec![("domain", status.domain.to_string())], value(status)?)));
        gauges(encoder, name, help, series)
    };
    each("certificate_days_left", "Days until a certificate expires", &|status| {
        Some((status.issued?.not_after_ms as f64 - now_ms as f64) / 86_400_000.0)
    })?;
    each("certificate_overdue", "1 if the certificate is overdue for renewal", &|status| {
        Some(status.warning.is_some().into())
    })?;
    each("certificate_failing", "1 if the last issuance attempt failed, or no attempt is possible", &|status| {
        Some(status.message.is_some().into())
    })
}
