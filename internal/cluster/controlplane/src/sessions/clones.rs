//! Decides which machine runs as a worker, when a session comes from another address or daemon than the previous one.
//!
//! Managers detect their clones through Raft. For a worker, the heartbeats show whether the original is still running.

use std::time::Duration;

use jaco_proto::v1;
use jaco_scheduler::{RECONNECT_PERIOD, UNREACHABLE_TIMEOUT};
use jaco_types::{ErrorCode, NodeId};
use tokio::time::{Instant, sleep};

use super::SessionTable;
use super::admission::reject;

/// A worker that has sent no heartbeat from its address for this long may use another one. This allows it to find a
/// new leader.
const TAKEOVER_DELAY: Duration = UNREACHABLE_TIMEOUT.saturating_add(RECONNECT_PERIOD);
/// Long enough for two heartbeats, and shorter than the time for which a node waits for the leader's welcome.
const MAX_HELLO_DELAY: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Another machine that may still be running as a worker.
pub(super) struct Incumbent {
    address: String,
    /// Its last heartbeat, and the last one whose response it has received.
    sequence: u64,
    acked: u64,
}

impl Incumbent {
    pub(super) fn rejection(&self) -> v1::SessionRefused {
        let text =
            format!("this node was recently at {}; waiting to see whether it is still running there", self.address);
        reject(ErrorCode::Conflict, text)
    }
}

impl SessionTable {
    pub(super) fn incumbent(&self, node: NodeId, hello: &v1::SessionHello) -> Option<Incumbent> {
        let (view, state) = (self.inner.store.view(), self.state());
        let recorded = &view.worker(node)?.cluster_address;
        let report = state.reports.get(&node);
        let address = report.map_or(recorded, |report| &report.hello.cluster_address);
        // A clone may advertise the original's address. A daemon that has merely restarted has closed its old session.
        let is_second_daemon = report.is_some_and(|report| report.hello.instance != hello.instance)
            && state.sessions.get(&node).is_some_and(|count| *count > 1);
        let (last_seen, sequence, acked) =
            report.map(|report| (report.last_seen, report.sequence, report.acked)).unwrap_or_default();
        let is_recent = self.now() < last_seen.max(state.observing_since) + TAKEOVER_DELAY;
        (is_recent && (*address != hello.cluster_address || is_second_daemon)).then(|| Incumbent {
            address: address.clone(),
            sequence,
            acked,
        })
    }

    /// Waits briefly for proof that a worker is a clone or has moved. Rejects its session unless it has moved.
    pub(super) async fn check_address(&self, node: NodeId, hello: &v1::SessionHello) -> Result<(), v1::SessionRefused> {
        let Some(before) = self.incumbent(node, hello) else { return Ok(()) };
        let deadline = Instant::now() + MAX_HELLO_DELAY;
        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let Some(Incumbent { address, acked, .. }) = self.incumbent(node, hello) else { return Ok(()) };
            // A heartbeat alone could be a late one from before the node moved. This takes a round trip.
            if acked > before.sequence {
                tracing::warn!(
                    original = address,
                    clone = hello.cluster_address,
                    "rejected a clone of a worker; run `sudo jaco node reset` on the clone, or shut it down"
                );
                let rejection = reject(ErrorCode::NodeIsCopy, format!("this node is running at {address}"));
                return Err(v1::SessionRefused { original: address, ..rejection });
            }
        }
        Err(before.rejection())
    }
}
