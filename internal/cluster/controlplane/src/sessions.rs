//! Maintains a session (a long-lived stream) between each node and the leader, over which the node sends heartbeats and
//! receives leases. A lease is a time-limited permission to run exclusive replicas, which must never run twice.
//!
//! On the leader, a [`SessionTable`] serves the sessions. For the current term, it tracks each node's last heartbeat
//! and last lease. On every node, including the leader, a [`SessionClient`] maintains one session with the leader.
//! Heartbeats and leases do not go through Raft.
//!
//! Invariants:
//! - The leader responds to a heartbeat only after a quorum has confirmed its leadership in the same term, through a
//!   read that started after the heartbeat arrived.
//! - A lease starts just before its heartbeat was sent, measured on the node's boot-time clock. A node that does not
//!   receive the leader's responses gets no lease and counts as unresponsive, even if the leader receives its
//!   heartbeats.
//! - A node gets no lease while one of its exclusive slots (the ownership of an exclusive replica) is being revoked.
//! - The leader's session state is discarded when its term ends.

mod admission;
mod cgroup;
mod clock;
mod clones;
mod confirm;
mod delays;
mod dial;
#[cfg(test)]
mod golden;
mod handover;
mod lease_holdback;
mod machine_load;
mod memory_pressure;
mod node;
mod publish;
mod table;
#[cfg(test)]
mod tests;

pub use clock::BootClock;
pub use dial::{DialError, SessionDialer, SessionStream};
pub(crate) use handover::{Handover, handovers};
pub use machine_load::{HostSampler, SyncMeter};
pub use memory_pressure::MemoryPressure;
pub use node::{Lease, NodeSample, SessionClient, SessionEvents, SessionIdentity, SessionSource};
pub(crate) use publish::{is_responsive, publish};
pub use table::not_leader;
pub use table::{NodeReport, SessionTable, SessionTableOptions};

use std::time::Duration;

use jaco_proto::v1;
use jaco_proto::v1::session_request::Message as Request;
use jaco_proto::v1::session_response::Message as Response;

/// Interval between heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A node has the condition `clock_skew` when its clock differs from the leader's by more than this.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn request(message: Request) -> v1::SessionRequest {
    v1::SessionRequest { message: Some(message) }
}

fn response(message: Response) -> v1::SessionResponse {
    v1::SessionResponse { message: Some(message) }
}
