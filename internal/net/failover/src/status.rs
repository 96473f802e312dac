//! Reports the state of the floating IPs. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{FloatingIp, NodeId, NodeStatus};

/// Returns the state that this view records.
pub fn status(view: &View) -> v1::FailoverStatus {
    v1::FailoverStatus { floating_ips: view.list().map(|ip| floating_ip(view, ip)).collect() }
}

pub(crate) fn floating_ip(view: &View, ip: &FloatingIp) -> v1::FloatingIp {
    let hostname = |node: &NodeId| view.hostname(*node).map(ToString::to_string);
    let is_responsive =
        |node: &NodeId| view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive());
    let holder = ip.holder.filter(is_responsive);
    let state = match holder {
        _ if ip.is_paused => "paused",
        None => "unassigned",
        Some(_) if ip.is_active => "active",
        Some(_) if ip.failure.is_some() => "failed",
        Some(_) => "moving",
    };
    v1::FloatingIp {
        address: ip.address.to_string(),
        interface: ip.interface.clone(),
        hook: ip.hook.clone(),
        state: state.to_owned(),
        hostname: holder.as_ref().and_then(hostname).unwrap_or_default(),
        candidates: ip.candidates.iter().filter_map(hostname).collect(),
        failure: ip.failure.clone().unwrap_or_default(),
    }
}
