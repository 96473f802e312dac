//! Builds the record for a diverged copy: one node's copy of a volume that was replaced, for example by a restore to
//! another node, but contains writes that no other copy has. Does no I/O.

use jaco_state::View;
use jaco_types::{ClusterMeta, CopyState, Divergence, NodeState, NodeStatus, VolumeCopy};

/// Returns the record of `copy` after its replicas switch to other data. `backup_ms` is the time of the backup that
/// replaces it, if any.
pub(crate) fn diverged(view: &View, copy: &VolumeCopy, backup_ms: Option<u64>) -> VolumeCopy {
    let has_local_writes = copy.is_written && !copy.is_external();
    if !has_local_writes || !view.cluster().is_some_and(ClusterMeta::records_divergence) {
        return copy.superseded();
    }
    let is_down = view.get::<NodeStatus>(&copy.node.to_string()).is_some_and(|status| status.state == NodeState::Down);
    let down_ms = view.hostname(copy.node).filter(|_| is_down).and_then(|host| view.last_down_ms(host.as_str()));
    let divergence = Divergence { from_ms: backup_ms, until_ms: down_ms.unwrap_or_else(|| view.now_ms()) };
    VolumeCopy { state: CopyState::Diverged(divergence), ..copy.superseded() }
}
