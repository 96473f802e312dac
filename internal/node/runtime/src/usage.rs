//! Measures the CPU, memory and network usage of this node's containers and of the entire host.
//!
//! Docker and the kernel provide cumulative counters. The current usage is the difference between two samples, so the
//! first request waits for a second sample. A request within [`SAMPLE_TTL`] of the last one takes only one new sample, and
//! requests within [`RESULT_TTL`] receive the cached result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream;
use jaco_types::ReplicaId;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::engine::{Counters, Engine};

/// How long a result is cached.
const RESULT_TTL: Duration = Duration::from_secs(1);
/// The time between the two samples of a first request.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a sample serves as a baseline. With an older one, the result would be a historical average.
const SAMPLE_TTL: Duration = Duration::from_secs(10);
/// The number of containers whose counters are read concurrently. Older Docker versions respond to all such calls
/// together at the end of each second.
const MAX_CONCURRENT_READS: usize = 64;
/// A container is omitted if Docker takes longer than this to return its counters, because the caller is waiting.
const COUNTERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The current resource usage of a container or the host.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Usage {
    /// CPU usage in cores: 1.5 means one and a half CPUs.
    pub cpus: f64,
    /// As in [`Counters`].
    pub memory_bytes: u64,
    /// As in [`Counters`].
    pub memory_limit_bytes: u64,
    /// Network bytes received per second.
    pub received_per_second: u64,
    /// Network bytes sent per second.
    pub sent_per_second: u64,
    /// Bytes read from disk per second.
    pub read_per_second: u64,
    /// Bytes written to disk per second.
    pub written_per_second: u64,
}

/// The current resource usage of this node.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeUsage {
    /// The usage of the entire host, or `None` if its counters cannot be read.
    pub host: Option<Usage>,
    /// The running containers, by replica.
    pub replicas: BTreeMap<ReplicaId, Usage>,
}

/// Reads the host's counters.
pub type HostCountersFn = fn() -> Option<Counters>;

type TimedCounters = (Instant, Counters);

#[derive(Debug, Clone, Default)]
struct Sample {
    host: Option<TimedCounters>,
    /// Keyed by container ID, because the counters of a replica's next container start at zero.
    containers: BTreeMap<String, TimedCounters>,
}

impl Sample {
    /// Whether every container in the later sample is also in this one.
    fn covers(&self, later: &Sample) -> bool {
        later.containers.keys().all(|container| self.containers.contains_key(container))
    }
}

#[derive(Debug)]
struct CachedUsage {
    at: Instant,
    /// IDs of the containers whose measurement was requested.
    requested: BTreeSet<String>,
    sample: Sample,
    usage: NodeUsage,
}

/// Measures resource usage, and caches the last measurement.
#[derive(Debug, Default)]
pub(crate) struct UsageMeter(Mutex<Option<CachedUsage>>);

impl UsageMeter {
    /// Measures the host and these containers, which are keyed by replica.
    pub(crate) async fn measure(
        &self,
        engine: &Arc<dyn Engine>,
        host: HostCountersFn,
        containers: &BTreeMap<ReplicaId, String>,
    ) -> NodeUsage {
        let mut last = self.0.lock().await;
        let requested: BTreeSet<String> = containers.values().cloned().collect();
        // The last sample is useless if it lacks a container that was created since.
        let cached = last.as_ref();
        let cached =
            cached.filter(|measured| requested.is_subset(&measured.requested) && measured.at.elapsed() < SAMPLE_TTL);
        if let Some(measured) = cached.filter(|measured| measured.at.elapsed() < RESULT_TTL) {
            return measured.usage.clone();
        }
        let first = sample(engine, host, containers).await;
        let (before, sample) = match cached.filter(|measured| measured.sample.covers(&first)) {
            Some(measured) => (measured.sample.clone(), first),
            None => {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                (first, sample(engine, host, containers).await)
            }
        };
        let usage = usage(&before, &sample, containers);
        *last = Some(CachedUsage { at: Instant::now(), requested, sample, usage: usage.clone() });
        usage
    }
}

/// The baseline sample for the next period. A single caller owns it, so that its periods have no gaps.
#[derive(Debug, Default)]
pub struct UsagePeriod(Sample);

impl UsagePeriod {
    /// Returns the usage since the last call. The first call returns no host usage, and a new container reports only
    /// its memory.
    pub(crate) async fn end(
        &mut self,
        engine: &Arc<dyn Engine>,
        host: HostCountersFn,
        containers: &BTreeMap<ReplicaId, String>,
    ) -> NodeUsage {
        let mut before = std::mem::replace(&mut self.0, sample(engine, host, containers).await);
        for (container, counted) in &self.0.containers {
            before.containers.entry(container.clone()).or_insert(*counted);
        }
        usage(&before, &self.0, containers)
    }
}

async fn sample(engine: &Arc<dyn Engine>, host: HostCountersFn, containers: &BTreeMap<ReplicaId, String>) -> Sample {
    let counted = stream::iter(containers.values().cloned()).map(|container| async move {
        let counters = tokio::time::timeout(COUNTERS_TIMEOUT, engine.counters(&container)).await;
        // A container that has exited in the meantime uses nothing. The reconciler reports an unresponsive Docker
        // daemon.
        let counters = counters.ok()?.ok()??;
        Some((container, (Instant::now(), counters)))
    });
    let containers = counted.buffer_unordered(MAX_CONCURRENT_READS).filter_map(std::future::ready).collect().await;
    Sample { host: host().map(|counters| (Instant::now(), counters)), containers }
}

fn usage(before: &Sample, after: &Sample, containers: &BTreeMap<ReplicaId, String>) -> NodeUsage {
    let container_usage =
        |container: &String| Some(between(before.containers.get(container)?, after.containers.get(container)?));
    NodeUsage {
        host: before.host.as_ref().zip(after.host.as_ref()).map(|(before, after)| between(before, after)),
        replicas: containers
            .iter()
            .filter_map(|(id, container)| Some((id.clone(), container_usage(container)?)))
            .collect(),
    }
}

/// Returns the usage between two samples.
fn between((before_time, before): &TimedCounters, (after_time, after): &TimedCounters) -> Usage {
    let seconds = after_time.duration_since(*before_time).as_secs_f64().max(0.001);
    // A counter that decreased has been reset to zero.
    let per_second = |before: u64, after: u64| (after.saturating_sub(before) as f64 / seconds) as u64;
    Usage {
        cpus: after.cpu_time.saturating_sub(before.cpu_time).as_secs_f64() / seconds,
        memory_bytes: after.memory_bytes,
        memory_limit_bytes: after.memory_limit_bytes,
        received_per_second: per_second(before.received_bytes, after.received_bytes),
        sent_per_second: per_second(before.sent_bytes, after.sent_bytes),
        read_per_second: per_second(before.read_bytes, after.read_bytes),
        written_per_second: per_second(before.written_bytes, after.written_bytes),
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::SystemClock;

    use super::*;
    use crate::engine::fake::FakeEngine;

    fn host() -> Option<Counters> {
        Some(Counters { memory_bytes: 7, ..Counters::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn usage_is_the_difference_between_two_samples() {
        let fake = FakeEngine::new(Arc::new(SystemClock::new()));
        let engine: Arc<dyn Engine> = fake.clone();
        let begin = Instant::now();
        // Half a CPU, 10 MiB of memory, and 1,000 bytes sent per second.
        fake.state().counters = Some(Box::new(move |container| {
            let elapsed = begin.elapsed();
            (container == "c1").then(|| Counters {
                cpu_time: elapsed / 2,
                memory_bytes: 10 << 20,
                sent_bytes: u64::try_from(elapsed.as_millis()).unwrap(),
                ..Counters::default()
            })
        }));
        let replica = |id: &str| ReplicaId::new(id).unwrap();
        let mut containers =
            BTreeMap::from([(replica("shop-web-0"), "c1".to_owned()), (replica("shop-web-1"), "gone".to_owned())]);
        let meter = UsageMeter::default();
        let known = containers.clone();
        let measure = async || meter.measure(&engine, host, &known).await;
        let usage = measure().await;
        assert_eq!(begin.elapsed(), SAMPLE_INTERVAL);
        let expected = Usage { cpus: 0.5, memory_bytes: 10 << 20, sent_per_second: 1000, ..Usage::default() };
        assert_eq!(usage.replicas, BTreeMap::from([(replica("shop-web-0"), expected)]));
        assert_eq!(usage.host.unwrap().memory_bytes, 7);

        measure().await;
        assert_eq!(begin.elapsed(), SAMPLE_INTERVAL, "the same answer for those who ask at once");
        tokio::time::advance(RESULT_TTL * 2).await;
        assert_eq!(measure().await.replicas.len(), 1);
        assert_eq!(begin.elapsed(), SAMPLE_INTERVAL + RESULT_TTL * 2, "the sample before is good enough");
        tokio::time::advance(SAMPLE_TTL).await;
        let begin = Instant::now();
        measure().await;
        assert_eq!(begin.elapsed(), SAMPLE_INTERVAL, "it is too old now");
        containers.insert(replica("shop-web-2"), "new".to_owned());
        let begin = Instant::now();
        meter.measure(&engine, host, &containers).await;
        assert_eq!(begin.elapsed(), SAMPLE_INTERVAL, "it has none of a new container");
    }

    #[tokio::test(start_paused = true)]
    async fn a_period_starts_at_the_last_sample_and_a_new_container_shows_no_spike() {
        let fake = FakeEngine::new(Arc::new(SystemClock::new()));
        let (engine, begin): (Arc<dyn Engine>, _) = (fake.clone(), Instant::now());
        fake.state().counters = Some(Box::new(move |_| {
            Some(Counters {
                memory_bytes: 5,
                written_bytes: 9000 + 10 * begin.elapsed().as_secs(),
                ..Counters::default()
            })
        }));
        let replica = |number: u32| (ReplicaId::new(format!("shop-web-{number}")).unwrap(), format!("c{number}"));
        let mut period = UsagePeriod::default();
        assert_eq!(period.end(&engine, host, &[replica(0)].into()).await.host, None);
        tokio::time::advance(SAMPLE_TTL * 3).await;
        let usage = period.end(&engine, host, &[replica(0), replica(1)].into()).await;
        let values = Vec::from_iter(usage.replicas.values().map(|used| (used.memory_bytes, used.written_per_second)));
        assert_eq!(values, [(5, 10), (5, 0)]);
    }

    /// A busy node takes its own measurements, possibly between a container's creation and its start.
    #[tokio::test(start_paused = true)]
    async fn a_container_that_did_not_run_at_the_last_sample_is_measured() {
        let fake = FakeEngine::new(Arc::new(SystemClock::new()));
        let engine: Arc<dyn Engine> = fake.clone();
        let containers = BTreeMap::from([(ReplicaId::new("shop-web-0").unwrap(), "c1".to_owned())]);
        let meter = UsageMeter::default();
        fake.state().counters = Some(Box::new(|_| None));
        assert_eq!(meter.measure(&engine, host, &containers).await.replicas.len(), 0);
        fake.state().counters = Some(Box::new(|_| Some(Counters::default())));
        tokio::time::advance(RESULT_TTL * 2).await;
        assert_eq!(meter.measure(&engine, host, &containers).await.replicas.len(), 1);
    }
}
