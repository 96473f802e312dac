//! Formats the messages about nodes that were cloned, or restored from a disk or VM snapshot.

use jaco_consensus::SelfCheckFinding;
use jaco_state::View;
use jaco_types::{DATA_WAITS_DETAIL, ErrorCode, Node, NodeId, NodeMark, SNAPSHOT_RESTORED_DETAIL, UserError};

const RESTORED_MESSAGE: &str = "the node was restored from a snapshot, and does not count toward the quorum until the other \
                        voters have responded and it has caught up";
const EXCLUDED_HINT: &str = "and is excluded from the cluster; run `sudo jaco node reset` on it, or shut it down";

/// Describes a node that cannot reach any other node from its new address. Completes "this node has …".
pub const UNCONFIRMED_MESSAGE: &str = "a new address, and no other node responds; it may be a clone, so it starts nothing \
                               until another node responds, or the leader if this is a worker. If the other managers \
                               are permanently lost, run `sudo jaco cluster recover` on a manager";

/// Returns the error that a clone of the node at `original` responds with.
pub fn clone_error(original: &str) -> UserError {
    let text = format!(
        "this host is a clone of the node at {original}, so it starts nothing; to use it as a new node, run `sudo \
         jaco node reset` here, then join it to the cluster"
    );
    UserError::new(ErrorCode::NodeIsCopy, text).with("original", original)
}

/// Returns the problem that `jaco doctor` shows if this node has a new address that no peer has confirmed. Without this
/// explanation, it would look like a failure of the WireGuard mesh. Only the affected node can detect this problem.
pub(crate) fn unconfirmed(findings: &[(NodeId, SelfCheckFinding)]) -> Option<(String, String)> {
    let (key, text) = unconfirmed_detail();
    findings.iter().any(|(_, finding)| *finding == SelfCheckFinding::Unconfirmed).then(|| (key.to_owned(), text))
}

fn unconfirmed_detail() -> (&'static str, String) {
    ("unconfirmed", format!("the node has {UNCONFIRMED_MESSAGE}"))
}

/// Returns the entries of a node's status that report a clone or a snapshot restore. They come from the node's
/// `NodeMark` record, and from what other hosts reported to this node.
pub(crate) fn details(view: &View, findings: &[(NodeId, SelfCheckFinding)], node: &Node) -> Vec<(String, String)> {
    let record = view.get::<NodeMark>(&node.id.to_string());
    let hostname = node.hostname.as_str();
    // `data_waits`: the node's data may be outdated, so its stateful replicas wait for `jaco node accept-data`.
    let awaiting_acceptance =
        record.filter(|record| record.data_waits).map(|_| (DATA_WAITS_DETAIL, NodeMark::data_waits_message(hostname)));
    // `is_ahead`: the cluster's only voter was restored from a snapshot, and lost Raft log entries that the node has
    // already applied. The node can no longer replicate from that voter, so it is excluded from the cluster.
    let excluded = record.filter(|record| record.is_ahead).map(|_| ("left_out", NodeMark::excluded_message(hostname)));
    let reported = findings.iter().filter(|(reported, _)| *reported == node.id).map(|(_, finding)| match finding {
        SelfCheckFinding::Restored => (SNAPSHOT_RESTORED_DETAIL, RESTORED_MESSAGE.to_owned()),
        SelfCheckFinding::Unconfirmed => unconfirmed_detail(),
        SelfCheckFinding::Cloned(address) => {
            ("copy", format!("a clone of this node is running at {address} {EXCLUDED_HINT}"))
        }
    });
    reported.chain(awaiting_acceptance).chain(excluded).map(|(key, text)| (key.to_owned(), text)).collect()
}
