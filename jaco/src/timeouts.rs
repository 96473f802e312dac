//! Defines the default timeouts that several commands share.

use std::time::Duration;

/// Default timeout for reads, and for changes that do not wait for their replicas.
pub const NORMAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Default timeout for `cluster init` and `node join`: the daemon writes its initial Raft log and then restarts all its
/// subsystems.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
