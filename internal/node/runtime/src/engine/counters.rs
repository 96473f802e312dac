//! Defines the resource usage counters of a container or the host.

use std::time::Duration;

/// The cumulative resource usage of a container or the host since it started, and its current memory usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// CPU time, summed over all CPUs.
    pub cpu_time: Duration,
    /// Memory in use, excluding caches that the kernel can reclaim immediately.
    pub memory_bytes: u64,
    /// The memory limit, or the host's total memory if there is none.
    pub memory_limit_bytes: u64,
    /// Bytes received over the network.
    pub received_bytes: u64,
    /// Bytes sent over the network.
    pub sent_bytes: u64,
    /// Bytes read from disk. Always 0 for the host.
    pub read_bytes: u64,
    /// Bytes written to disk. Always 0 for the host.
    pub written_bytes: u64,
}
