//! Decides how each published port is forwarded in the `compose-up` mode, and drops the ports on specific addresses that
//! cannot be opened. The other modes accept those, so they cause warnings rather than errors.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ContainerSpec, Forwarding, PROXY_PROTOCOL_LABEL, Protocol, ServiceName, is_ingress_port};

use super::ports::Port;
use super::{Options, ServiceWithOverrides};
use crate::reading::report::Report;

/// SMTP, POP3 and IMAP. A mail server that trusts private addresses would relay for every client of the proxy.
const MAIL_PORTS: [u16; 7] = [25, 110, 143, 465, 587, 993, 995];

pub(super) fn complete(
    report: &mut Report<'_>,
    services: &mut BTreeMap<ServiceName, ServiceWithOverrides>,
    options: &Options,
) {
    let key = |port: &Port| (port.protocol, port.host, port.binding.last_port);
    let all = services.values().flat_map(|service| &service.draft.ports);
    let mut taken = BTreeSet::from_iter(all.filter(|port| port.binding.addresses.is_empty()).map(key));
    for (name, ServiceWithOverrides { draft, keep_client_address, .. }) in services {
        report.set_service(Some(name.as_str()));
        draft.ports.retain(|port| {
            let is_ingress = is_ingress_port(port.protocol, port.host);
            let is_reserved =
                !is_ingress && port.binding.last_port.is_none() && options.daemon_ports.contains(&port.host);
            let reason = match &port.binding.addresses[..] {
                [] => return true,
                _ if is_reserved => "JACO itself listens on that port",
                _ if !taken.insert(key(port)) => "another entry has the same host port",
                _ => return true,
            };
            report.warn("ports.host_ip", &port.position, format!("the port is not published, because {reason}"));
            false
        });
        for port in &mut draft.ports {
            port.binding.forwarding = forwarding(port, &draft.container, *keep_client_address);
        }
    }
    report.set_service(None);
}

fn forwarding(port: &Port, container: &ContainerSpec, keep_client_address: Option<bool>) -> Forwarding {
    let is_tcp = port.protocol == Protocol::Tcp;
    // The ingress cannot share its listeners for one address only.
    let is_bound_ingress_port =
        is_ingress_port(port.protocol, port.host) && !port.binding.addresses.is_empty() && !port.binding.is_loopback();
    let has_proxy_protocol = is_tcp && container.label_selects_port(PROXY_PROTOCOL_LABEL, port.target);
    if port.binding.last_port.is_some() || is_bound_ingress_port {
        Forwarding::DirectOnly
    } else if keep_client_address == Some(false) || has_proxy_protocol || port.binding.is_loopback() {
        Forwarding::Proxy
    } else if is_tcp && (MAIL_PORTS.contains(&port.host) || MAIL_PORTS.contains(&port.target)) {
        Forwarding::DirectOnly
    } else {
        Forwarding::Direct
    }
}
