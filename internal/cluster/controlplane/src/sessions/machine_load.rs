//! Measures machine load and disk latency for heartbeats and usage reports.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use jaco_consensus::LogUsage;

use super::cgroup;

#[cfg(test)]
mod tests;

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Measures disk latency from the Raft log's syncs. Each sync is reported at most once, because a single slow sync on
/// an idle node would otherwise look like a slow disk.
#[derive(Debug, Default)]
pub struct SyncMeter(AtomicU64);

impl SyncMeter {
    /// Returns the duration of the last sync since the previous sample, or of the pending disk operation if that is
    /// longer.
    pub fn sample(&self, usage: &LogUsage) -> Duration {
        let before = self.0.swap(usage.syncs, Ordering::Relaxed);
        usage.pending_io.max(if before == usage.syncs { Duration::ZERO } else { usage.last_sync })
    }
}

/// Samples CPU and memory utilization once per interval.
#[derive(Debug)]
pub struct HostSampler {
    interval: Duration,
    created: Instant,
    last: Mutex<Option<(Instant, CpuTicks)>>,
}

/// Cumulative ticks of all CPUs since boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct CpuTicks {
    busy: u64,
    total_ticks: u64,
}

/// A machine's resource usage counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostCounters {
    /// CPU time, summed over all CPUs.
    pub busy: Duration,
    /// Memory in use (total minus available).
    pub memory_bytes: u64,
    /// Total memory.
    pub memory_total_bytes: u64,
    /// Bytes received on the machine's network interfaces.
    pub received_bytes: u64,
    /// Bytes sent on the machine's network interfaces.
    pub sent_bytes: u64,
}

impl HostSampler {
    /// Creates a sampler. `interval` is the `node_status_interval` setting.
    pub fn new(interval: Duration) -> Self {
        HostSampler { created: Instant::now(), interval, last: Mutex::new(None) }
    }

    /// Returns CPU and memory utilization, from 0 to 1, if an interval has passed since the last sample. The first call
    /// returns `None`, because CPU utilization is averaged over the interval.
    pub fn sample(&self) -> Option<(f64, f64)> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if last.is_some_and(|(at, _)| now.duration_since(at) < self.interval) {
            return None;
        }
        let busy = match cgroup::cpu(CGROUP_ROOT.as_ref()) {
            // The node itself runs in a container with a CPU limit. Only a ratio is needed, so microseconds serve
            // as ticks.
            Some((cores, micros)) => {
                CpuTicks { busy: micros, total_ticks: ((now - self.created).as_secs_f64() * 1e6 * cores) as u64 }
            }
            None => busy(&fs::read_to_string("/proc/stat").ok()?)?,
        };
        let before = last.replace((now, busy))?.1;
        let (_, memory) = node_memory()?;
        Some((utilization(before, busy), memory))
    }

    /// Returns the machine's usage counters since boot, and its current memory usage.
    pub fn counters() -> Option<HostCounters> {
        let busy = busy(&fs::read_to_string("/proc/stat").ok()?)?.busy;
        let (total, utilization) = memory(&fs::read_to_string("/proc/meminfo").ok()?)?;
        let (received_bytes, sent_bytes) = network_bytes(&fs::read_to_string("/proc/net/dev").ok()?);
        Some(HostCounters {
            // The kernel reports these times in hundredths of a second, regardless of its own tick rate.
            busy: Duration::from_millis(busy.saturating_mul(10)),
            memory_bytes: (total as f64 * utilization) as u64,
            memory_total_bytes: total,
            received_bytes,
            sent_bytes,
        })
    }

    /// Returns the machine's total memory in bytes, and the fraction in use.
    pub fn memory() -> Option<(u64, f64)> {
        node_memory()
    }

    /// Returns the machine's CPU capacity in nanocores and its memory in bytes. Unknown values are 0.
    pub fn capacity() -> (u64, u64) {
        let cores = std::thread::available_parallelism().map(std::num::NonZero::get).unwrap_or_default();
        let total = node_memory().map(|(total, _)| total);
        (u64::try_from(cores).unwrap_or_default().saturating_mul(1_000_000_000), total.unwrap_or_default())
    }
}

/// Parses the first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq, steal (proc_stat(5)).
/// Guest time is already included in user.
fn busy(stat: &str) -> Option<CpuTicks> {
    let ticks: Vec<u64> = stat
        .lines()
        .next()?
        .strip_prefix("cpu ")?
        .split_whitespace()
        .take(8)
        .map_while(|tick| tick.parse().ok())
        .collect();
    let idle = ticks.get(3)?.saturating_add(ticks.get(4).copied().unwrap_or_default());
    let total_ticks = ticks.iter().fold(0_u64, |sum, tick| sum.saturating_add(*tick));
    Some(CpuTicks { busy: total_ticks.saturating_sub(idle), total_ticks })
}

fn utilization(before: CpuTicks, after: CpuTicks) -> f64 {
    let busy = after.busy.saturating_sub(before.busy);
    let total_ticks = after.total_ticks.saturating_sub(before.total_ticks);
    // The differences are small enough for a float to hold them exactly.
    if total_ticks == 0 { 0.0 } else { (busy as f64 / total_ticks as f64).clamp(0.0, 1.0) }
}

fn node_memory() -> Option<(u64, f64)> {
    cgroup::memory(CGROUP_ROOT.as_ref()).or_else(|| memory(&fs::read_to_string("/proc/meminfo").ok()?))
}

/// Returns the total memory in bytes, and the fraction in use.
fn memory(meminfo: &str) -> Option<(u64, f64)> {
    let field = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    let total = field("MemTotal")?;
    let available = field("MemAvailable")?;
    let used = total.checked_sub(available)?;
    (total > 0).then(|| (total.saturating_mul(1024), used as f64 / total as f64))
}

/// Returns the bytes received and sent on external interfaces. Container and bridge interfaces would count the same
/// bytes twice.
fn network_bytes(net_dev: &str) -> (u64, u64) {
    const INTERNAL_PREFIXES: [&str; 9] = ["lo", "veth", "br-", "docker", "virbr", "cni", "jaco", "tun", "tap"];
    let external = net_dev.lines().filter_map(|line| {
        let (name, counters) = line.split_once(':')?;
        let counters: Vec<u64> = counters.split_whitespace().map_while(|count| count.parse().ok()).collect();
        let is_internal = INTERNAL_PREFIXES.iter().any(|prefix| name.trim().starts_with(prefix));
        // Received bytes come first; sent bytes follow the eight receive counters.
        (!is_internal).then_some((*counters.first()?, *counters.get(8)?))
    });
    external.fold((0, 0), |(received, sent), (more_received, more_sent)| {
        (received.saturating_add(more_received), sent.saturating_add(more_sent))
    })
}
