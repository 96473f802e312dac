//! Collects a node's measurements for one 10 s interval. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::{DeploymentName, Route, ServiceName, Stored, service_key};

use crate::ring::{Row, Value};
use crate::subject::{Kind, Subject};

/// The resource usage of a container or of the host.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ResourceUsage {
    /// CPU usage. 1.5 means one and a half CPUs.
    pub cpus: f64,
    /// Memory usage, excluding caches.
    pub memory_bytes: u64,
    /// Bytes received from the network.
    pub received_per_second: u64,
    /// Bytes sent to the network.
    pub sent_per_second: u64,
    /// Bytes read from disk. Containers only.
    pub read_per_second: u64,
    /// Bytes written to disk. Containers only.
    pub written_per_second: u64,
}

/// Counters for a route's completed requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestCounters {
    /// The number of requests.
    pub requests: u64,
    /// The number of responses with a status of 500 or higher.
    pub errors: u64,
    /// The total duration of the requests.
    pub duration: Duration,
}

impl RequestCounters {
    /// Returns the difference between two readings of a route's counters, where `self` is the later one.
    ///
    /// The counters reset to zero when the route is recreated. If any counter has decreased, the whole later reading
    /// therefore counts.
    pub fn since(self, previous: RequestCounters) -> RequestCounters {
        let was_reset =
            self.requests < previous.requests || self.errors < previous.errors || self.duration < previous.duration;
        if was_reset {
            return self;
        }
        RequestCounters {
            requests: self.requests - previous.requests,
            errors: self.errors - previous.errors,
            duration: self.duration - previous.duration,
        }
    }
}

/// One sample of a node. A service or route that is missing from it used nothing on that node.
#[derive(Debug, Clone)]
pub struct Sample {
    pub(crate) time_ms: u64,
    pub(crate) rows: BTreeMap<Subject, Row>,
}

fn row<const N: usize>(measured: [f64; N]) -> Row {
    Row { samples: 1, values: measured.map(|value| Value { sum: value as f32, peak: value as f32 }).into() }
}

impl Sample {
    /// Creates a sample. `disks` holds the used bytes of the data directory's disk, and of Docker's disk if that is a
    /// different one.
    pub fn new(time_ms: u64, host: ResourceUsage, disks: (u64, Option<u64>)) -> Sample {
        let ResourceUsage { cpus, memory_bytes, received_per_second, sent_per_second, .. } = host;
        let [memory, received, sent, disk, engine_disk] =
            [memory_bytes, received_per_second, sent_per_second, disks.0, disks.1.unwrap_or(0)]
                .map(|bytes| bytes as f64);
        Sample { time_ms, rows: [(Subject::NODE, row([cpus, memory, received, sent, disk, engine_disk]))].into() }
    }

    /// Adds a container's usage to its service.
    pub fn add_replica(&mut self, deployment: &DeploymentName, service: &ServiceName, usage: ResourceUsage) {
        let name = service_key(deployment, service);
        let subject =
            Subject { kind: Kind::Service, deployment: deployment.to_string(), service: service.to_string(), name };
        let [memory, received, sent, read, written] = [
            usage.memory_bytes,
            usage.received_per_second,
            usage.sent_per_second,
            usage.read_per_second,
            usage.written_per_second,
        ]
        .map(|bytes| bytes as f64);
        let sum = self.rows.entry(subject).or_default();
        sum.add(&row([usage.cpus, memory, received, sent, read, written]));
        // Replicas run concurrently, so together they count as one sample.
        sum.samples = 1;
        sum.values.iter_mut().for_each(|value| value.peak = value.sum);
    }

    /// Adds the size of a volume, whose name begins with its deployment.
    pub fn add_volume(&mut self, deployment: &DeploymentName, name: String, bytes: u64) {
        let subject = Subject { kind: Kind::Volume, deployment: deployment.to_string(), service: String::new(), name };
        self.rows.insert(subject, row([bytes as f64]));
    }

    /// Adds the requests that a route completed within `period`.
    pub fn add_route(&mut self, route: &Route, counters: RequestCounters, period: Duration) {
        if counters.requests == 0 {
            return;
        }
        let deployment = route.deployment.to_string();
        let service = route.service.to_string();
        let requests = counters.requests as f64;
        let duration = counters.duration.as_secs_f64();
        let mut rates =
            row([requests, counters.errors as f64, duration].map(|count| count / period.as_secs_f64().max(1.0)));
        // Set only the peak to the latency. The sum stays a rate (request time per second), so that a mean over time
        // and nodes weights all requests equally.
        if let Some(latency) = rates.values.last_mut() {
            latency.peak = (duration / requests) as f32;
        }
        self.rows.insert(Subject { kind: Kind::Route, deployment, service, name: route.key() }, rates);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(requests: u64, errors: u64, duration_ms: u64) -> RequestCounters {
        RequestCounters { requests, errors, duration: Duration::from_millis(duration_ms) }
    }

    #[test]
    fn route_requests_are_counted_from_zero_after_a_counter_reset() {
        let previous = counters(10, 5, 100);
        assert_eq!(counters(16, 7, 130).since(previous), counters(6, 2, 30));
        assert_eq!(previous.since(previous), RequestCounters::default());
        for after_reset in [counters(9, 7, 130), counters(16, 4, 130), counters(16, 7, 99), RequestCounters::default()]
        {
            assert_eq!(after_reset.since(previous), after_reset);
        }
    }
}
