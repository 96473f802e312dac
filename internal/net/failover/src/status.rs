//! Reports the state of the floating IPs and the managed DNS records. Does no I/O.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DnsName, DnsZone, FloatingIp, NodeId, NodeStatus};

/// Returns the state that this view records.
pub fn status(view: &View) -> v1::FailoverStatus {
    v1::FailoverStatus {
        floating_ips: view.list().map(|ip| floating_ip(view, ip)).collect(),
        dns_zones: view.list().map(dns_zone).collect(),
        dns_names: view.list().map(dns_name).collect(),
    }
}

fn dns_zone(zone: &DnsZone) -> v1::DnsZone {
    v1::DnsZone { name: zone.name.to_string(), provider: zone.provider.clone() }
}

pub(crate) fn dns_name(name: &DnsName) -> v1::DnsName {
    let state = match name.failure {
        _ if name.is_paused => "paused",
        Some(_) => "failed",
        None => "active",
    };
    v1::DnsName {
        name: name.name.to_string(),
        ttl: name.ttl,
        state: state.to_owned(),
        addresses: name.addresses.iter().map(ToString::to_string).collect(),
        foreign_addresses: name.foreign_addresses.iter().map(ToString::to_string).collect(),
        failure: name.failure.clone().unwrap_or_default(),
    }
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
        candidates: ip.candidates.iter().copied().filter(is_responsive).filter_map(|node| hostname(&node)).collect(),
        failure: ip.failure.clone().unwrap_or_default(),
    }
}
