//! Formats the messages about nodes that were cloned or restored from a snapshot.

use jaco_consensus::Sighting;
use jaco_state::View;
use jaco_types::{DATA_WAITS_DETAIL, ErrorCode, Node, NodeId, NodeMark, PUT_BACK_DETAIL, UserError};

const PUT_BACK: &str = "it was put back to an earlier state, and counts for no majority until the other voters have \
                        answered it and it has caught up";
const KEPT_OUT: &str = "and is kept out; run `sudo jaco node reset` there, or switch it off";

/// Describes a node that cannot reach any other node from its new address. Completes "this node has …".
pub const UNCONFIRMED: &str = "a new address, and no other node answers; it may be a copy, so it starts nothing until one does. \
                               If the others are gone for good, use `sudo jaco cluster recover`";

/// Returns the error that a clone of the node at `original` responds with.
pub fn is_copy(original: &str) -> UserError {
    let text = format!(
        "this machine is a copy of the node at {original}, so it starts nothing; to make it a new node, run `sudo jaco node reset` \
         here, and then let it join"
    );
    UserError::new(ErrorCode::NodeIsCopy, text).with("original", original)
}

/// Returns the problem that `doctor` shows on a node that is waiting at a new address, which would otherwise look like
/// a mesh failure. Only that node has this sighting.
pub(crate) fn unconfirmed(sightings: &[(NodeId, Sighting)]) -> Option<(String, String)> {
    let (key, text) = unconfirmed_detail();
    sightings.iter().any(|(_, sighting)| *sighting == Sighting::Unconfirmed).then(|| (key.to_owned(), text))
}

fn unconfirmed_detail() -> (&'static str, String) {
    ("unconfirmed", format!("it has {UNCONFIRMED}"))
}

/// Returns the node status details that follow from the node's sequence number record and from what other hosts
/// reported to this node.
pub(crate) fn details(view: &View, sightings: &[(NodeId, Sighting)], node: &Node) -> Vec<(String, String)> {
    let record = view.get::<NodeMark>(&node.id.to_string());
    let hostname = node.hostname.as_str();
    let waits =
        record.filter(|record| record.data_waits).map(|_| (DATA_WAITS_DETAIL, NodeMark::why_data_waits(hostname)));
    let ahead = record.filter(|record| record.is_ahead).map(|_| ("left_out", NodeMark::why_left_out(hostname)));
    let seen = sightings.iter().filter(|(seen, _)| *seen == node.id).map(|(_, sighting)| match sighting {
        Sighting::PutBack => (PUT_BACK_DETAIL, PUT_BACK.to_owned()),
        Sighting::Unconfirmed => unconfirmed_detail(),
        Sighting::Copy(address) => ("copy", format!("a copy of it runs at {address}, {KEPT_OUT}")),
    });
    seen.chain(waits).chain(ahead).map(|(key, text)| (key.to_owned(), text)).collect()
}
