//! Stops all containers before the host shuts down, while DNS, the WireGuard mesh and routing still work.

use std::time::Duration;

use super::Runtime;
use crate::container::DEFAULT_GRACE_PERIOD;
use crate::engine::Container;

/// The control loop acknowledges a request within this time, unless it is not running or Docker is unavailable. In that
/// case there is nothing to stop.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);
/// The time allowed for stop ordering, in-flight requests and hooks, in addition to the longest stop grace period.
const EXTRA_STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// The control loop's progress with a shutdown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Shutdown {
    #[default]
    None,
    Requested,
    /// Containers have been stopping since this monotonic time. `grace` is their longest stop grace period.
    Stopping {
        since_ms: u64,
        grace: Duration,
    },
    Complete {
        since_ms: u64,
    },
}

impl Shutdown {
    /// Starts a requested shutdown. Returns whether one was requested.
    pub(super) fn begin<'a>(&mut self, now_ms: u64, containers: impl Iterator<Item = &'a Container>) -> bool {
        let is_requested = *self == Shutdown::Requested;
        if is_requested {
            let grace = containers.map(|container| container.stop_grace.unwrap_or(DEFAULT_GRACE_PERIOD)).max();
            *self = Shutdown::Stopping { since_ms: now_ms, grace: grace.unwrap_or_default() };
        }
        is_requested
    }

    pub(super) fn since_ms(self) -> Option<u64> {
        match self {
            Shutdown::None | Shutdown::Requested => None,
            Shutdown::Stopping { since_ms, .. } | Shutdown::Complete { since_ms } => Some(since_ms),
        }
    }
}

impl Runtime {
    /// Stops this node's containers and starts no more. The next daemon process restarts them.
    pub async fn shut_down(&self) {
        self.stop_containers().await;
        self.stop_replication().await;
    }

    async fn stop_containers(&self) {
        let mut state = self.shared.shutdown.subscribe();
        self.shared.shutdown.send_replace(Shutdown::Requested);
        let ack = tokio::time::timeout(ACK_TIMEOUT, state.wait_for(|state| *state != Shutdown::Requested)).await;
        let Ok(Ok(Shutdown::Stopping { grace, .. })) = ack.map(|found| found.map(|state| *state)) else { return };
        let complete = state.wait_for(|state| matches!(state, Shutdown::Complete { .. }));
        if tokio::time::timeout(grace.saturating_add(EXTRA_STOP_TIMEOUT), complete).await.is_err() {
            tracing::warn!("some containers did not stop in time; Docker will stop them");
        }
    }
}
