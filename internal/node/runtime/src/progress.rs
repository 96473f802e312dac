//! Stores the reconciler's counters, and replica state that is displayed but never written to the cluster state: health
//! check times, attempts and pull progress.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_types::ReplicaId;

use crate::engine::PullProgress;

/// The state of one replica that is displayed but never committed. Times are in milliseconds since the Unix epoch, on
/// this node's wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReplicaProgress {
    /// When the last health check finished, regardless of its result. Without a health check, when the process was last
    /// seen running.
    pub last_health_at_ms: Option<u64>,
    /// When the last attempt to pull the image or start the container began.
    pub last_attempt_at_ms: Option<u64>,
    /// The progress of the pull, while one is in progress.
    pub pull: Option<PullProgress>,
}

/// A shared handle to the uncommitted state of this node's replicas.
#[derive(Debug, Clone, Default)]
pub struct ProgressTable(Arc<Mutex<BTreeMap<ReplicaId, ReplicaProgress>>>);

impl ProgressTable {
    /// Returns one replica's state, or the default for an unknown replica.
    pub fn get(&self, id: &ReplicaId) -> ReplicaProgress {
        self.lock().get(id).copied().unwrap_or_default()
    }

    /// Returns the state of all replicas.
    pub fn all(&self) -> BTreeMap<ReplicaId, ReplicaProgress> {
        self.lock().clone()
    }

    pub(crate) fn update(&self, id: &ReplicaId, change: impl FnOnce(&mut ReplicaProgress)) {
        change(self.lock().entry(id.clone()).or_default());
    }

    pub(crate) fn retain(&self, keep: impl Fn(&ReplicaId) -> bool) {
        self.lock().retain(|id, _| keep(id));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ReplicaId, ReplicaProgress>> {
        // A panic while the lock is held leaves the map consistent, because each change is a single assignment.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counters since the start of the process, for metrics.
        #[derive(Debug, Default)]
        pub struct Stats { $($(#[$doc])* pub(crate) $name: AtomicU64,)* }

        /// The counters at one moment.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct StatsSnapshot { $($(#[$doc])* pub $name: u64,)* }

        impl Stats {
            /// Reads all counters.
            pub fn snapshot(&self) -> StatsSnapshot {
                StatsSnapshot { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Containers started.
    container_starts,
    /// Containers created.
    container_creates,
    /// Containers stopped or removed.
    container_stops,
    /// Pulls started.
    pulls,
    /// Steps that failed.
    step_failures,
    /// Times that Docker became unavailable.
    engine_losses,
    /// Observation transactions committed.
    reports,
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
