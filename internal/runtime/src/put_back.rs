//! Keeps containers off the data of a node that was put back to an earlier state, until an operator accepts that data.

use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, NodeMark, Reschedule, ServiceSpec, UserError};

/// Errors: `data_missing` when the service would run on data that has gone back. Its spec does not tell of an anonymous volume
/// or a changed file.
pub(crate) fn check_data(
    view: &View,
    node: NodeId,
    service: &ServiceSpec,
    has_unnamed_data: bool,
) -> Result<(), UserError> {
    let keeps_data = service.keeps_data() || (has_unnamed_data && service.reschedule != Reschedule::Always);
    if !keeps_data || !view.data_waits(node) {
        return Ok(());
    }
    let hostname = view.get::<Node>(&node.to_string()).map_or("NODE", |node| node.hostname.as_str());
    Err(UserError::new(ErrorCode::DataMissing, NodeMark::why_data_waits(hostname)))
}
