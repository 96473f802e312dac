//! Rate-limits a control loop's passes (runs) over the whole cluster, without delaying the few passes that a single
//! change needs.

use std::time::Duration;

use tokio::time::Instant;

/// The number of passes that may run back to back without a delay.
const BURST: u32 = 4;
/// The interval added per replica: about 100 times the time that a pass spends on one replica.
const INTERVAL_PER_REPLICA: Duration = Duration::from_micros(500);

/// A token bucket that allows one pass per interval, plus a small burst. The interval grows with the cluster size, as
/// do the cost of a pass and the number of changes.
#[derive(Debug, Clone)]
pub struct PassLimiter {
    interval_per_replica: Duration,
    max_interval: Duration,
    /// When the bucket is full again.
    refilled_at: Instant,
}

impl PassLimiter {
    /// The maximum interval for the routing and DNS control loops.
    pub const MAX_ROUTING_INTERVAL: Duration = Duration::from_millis(150);

    /// Creates a limiter that delays no pass by more than `max_interval`, however large the cluster is.
    pub fn new(max_interval: Duration) -> Self {
        PassLimiter { interval_per_replica: INTERVAL_PER_REPLICA, max_interval, refilled_at: Instant::now() }
    }

    /// Creates a limiter for work that would otherwise keep a core busy while thousands of replicas change. It delays a
    /// pass by up to 0.1 s for each 1,000 replicas, and by at most 0.6 s, because a container that is being stopped
    /// waits only 1 s for the new routing table.
    pub fn for_large_clusters() -> Self {
        PassLimiter { interval_per_replica: INTERVAL_PER_REPLICA / 5, ..PassLimiter::new(Duration::from_millis(600)) }
    }

    /// Returns the maximum delay of a pass over this many replicas.
    pub fn interval(&self, replicas: usize) -> Duration {
        self.interval_per_replica.saturating_mul(u32::try_from(replicas).unwrap_or(u32::MAX)).min(self.max_interval)
    }

    /// Waits until a pass over this many replicas may start.
    pub async fn acquire(&mut self, replicas: usize) {
        let interval = self.interval(replicas);
        let now = Instant::now();
        let debt = self.refilled_at.saturating_duration_since(now).min(interval * BURST);
        self.refilled_at = now + debt + interval;
        let wait = debt.saturating_sub(interval * (BURST - 1));
        // Even a zero-length sleep would last until the timer's next millisecond.
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_of_four_passes_then_delays_by_cluster_size() {
        let mut limiter = PassLimiter::new(Duration::from_millis(150));
        let mut waits = async |replicas: usize| {
            let mut waits = [0; 6];
            for wait in &mut waits {
                let began = Instant::now();
                limiter.acquire(replicas).await;
                *wait = began.elapsed().as_millis();
            }
            waits
        };
        assert_eq!(waits(100).await, [0, 0, 0, 0, 50, 50]);
        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(waits(100_000).await, [0, 0, 0, 0, 150, 150]);
        assert_eq!(waits(2).await, [1; 6], "a cluster that has shrunk does not pay for its former size");
    }
}
