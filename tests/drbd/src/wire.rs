//! Defines how a machine reaches the store: one request per TCP connection, as a line of JSON. The response is one byte
//! that says whether the checks held, followed by a snapshot.

use jaco_types::{NodeId, ReplicatedVolume};
use serde::{Deserialize, Serialize};

pub(crate) const ARBITER: &str = "10.96.0.254:7000";
/// The key of the only record.
pub(crate) const VOLUME: &str = "0";

#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) node: NodeId,
    pub(crate) is_disk_hung: bool,
    /// The version checks of a transaction. Both lists are empty for a read.
    pub(crate) checks: Vec<(String, u64)>,
    pub(crate) puts: Vec<ReplicatedVolume>,
}
