//! Blocks stateful containers on a node that was restored from a disk snapshot, until an operator runs
//! `jaco node accept-data`.

use jaco_state::View;
use jaco_types::{Node, NodeId, Reschedule, ServiceSpec};

use crate::error::MissingData;

/// Fails if the service would run on data that was reverted. The spec does not reveal anonymous volumes or modified
/// files, so the caller sets `has_anonymous_data` if there are any.
pub(crate) fn check_data(
    view: &View,
    node: NodeId,
    service: &ServiceSpec,
    has_anonymous_data: bool,
) -> Result<(), MissingData> {
    let keeps_data = service.keeps_data() || (has_anonymous_data && service.reschedule != Reschedule::Always);
    if !keeps_data || !view.awaits_data_acceptance(node) {
        return Ok(());
    }
    let hostname = view.get::<Node>(&node.to_string()).map_or("NODE", |node| node.hostname.as_str());
    Err(MissingData::RestoredFromSnapshot { hostname: hostname.to_owned() })
}
