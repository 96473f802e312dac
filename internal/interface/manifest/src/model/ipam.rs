//! Parses a network's `ipam` block and validates the static IP addresses of services against it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jaco_types::ranges::first_host;
use jaco_types::{FixedSubnet, Ipv6Range, NetworkName, NetworkSpec};

use super::draft::Draft;
use crate::reading::read;
use crate::reading::report::{Field, Report};

/// A subnet with a longer prefix has no address left for a container.
const MAX_PREFIX_LEN: u8 = 30;
pub(super) const NO_IPV6: &str = "containers have IPv6 only with `reading: compose-up` in jaco.yaml";

/// Returns the IPv4 and the IPv6 subnet that `ipam` defines.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> (Option<FixedSubnet>, Option<Ipv6Net>) {
    let (mut fixed, mut ipv6) = (None, None);
    for entry in report.entries(field) {
        let child = field.child(entry);
        match entry.key.as_str() {
            "driver" if read::text(report, &child).is_none_or(|driver| driver == "default") => {}
            "config" | "options" if child.is_unset() => {}
            "driver" | "options" => {
                report.reject("network.ipam.driver", &child, "custom IPAM drivers are not supported; remove the key")
            }
            "config" => {
                for item in report.items(&child) {
                    if config(report, &item, &mut ipv6).and_then(|subnet| fixed.replace(subnet)).is_some() {
                        report.invalid(&item, "a network can have only one IPv4 subnet; remove this one");
                    }
                }
            }
            key if key.starts_with("x-") => {}
            key => report.unknown_key(&child, key, ["driver", "config", "options"]),
        }
    }
    (fixed, ipv6)
}

/// Returns the IPv6 range of a network, given its `enable_ipv6` and the subnet in its `ipam`.
pub(super) fn ipv6_range(
    report: &mut Report<'_>,
    network: &Field<'_>,
    is_enabled: bool,
    subnet: Option<Ipv6Net>,
) -> Option<Ipv6Range> {
    let Some(subnet) = subnet else { return is_enabled.then_some(Ipv6Range::DEFAULT) };
    if !is_enabled {
        let reason = if report.is_compose_up { "the network does not set `enable_ipv6`" } else { NO_IPV6 };
        report.note("network.ipam.ipv6", network, format!("the IPv6 subnet has no effect, because {reason}"));
        return None;
    }
    let is_unicast = |address: std::net::Ipv6Addr| address.is_unique_local() || address.segments()[0] >> 13 == 1;
    let default = Ipv6Range::DEFAULT.0;
    // On its node, such a subnet would leave no space for the networks that have the default range.
    let is_usable = is_unicast(subnet.network()) && is_unicast(subnet.broadcast()) && !subnet.contains(&default);
    if is_usable && subnet.prefix_len() <= Ipv6Range::MAX_PREFIX_LEN {
        return Some(Ipv6Range(subnet));
    }
    let text = format!("the network uses {default} instead of {subnet}; use a /48 to /96 in fc00::/7 or 2000::/3");
    report.warn("network.ipam.ipv6", network, text);
    Some(Ipv6Range::DEFAULT)
}

/// Parses an entry of `config`. Returns its IPv4 subnet, or stores the first IPv6 subnet in `ipv6`.
fn config(report: &mut Report<'_>, field: &Field<'_>, ipv6: &mut Option<Ipv6Net>) -> Option<FixedSubnet> {
    let mut keys = BTreeMap::new();
    for entry in report.entries(field) {
        let child = field.child(entry);
        match entry.key.as_str() {
            key @ ("subnet" | "gateway" | "ip_range") => drop(keys.insert(key, child)),
            "aux_addresses" => report.not_yet(
                "network.ipam.aux_addresses",
                &child,
                "use `ip_range` to keep addresses from being allocated",
            ),
            key if key.starts_with("x-") => {}
            key => report.unknown_key(&child, key, ["subnet", "gateway", "ip_range", "aux_addresses"]),
        }
    }
    if !keys.is_empty() && !keys.contains_key("subnet") {
        report.invalid(field, "`gateway` and `ip_range` require `subnet`");
    }
    let subnet = match parse_as::<IpNet>(report, keys.get("subnet")?, "a subnet such as 172.28.0.0/24")?.trunc() {
        IpNet::V4(subnet) => subnet,
        IpNet::V6(subnet) => {
            if keys.len() > 1 || ipv6.is_some() {
                let text = "for IPv6, only the first `subnet` has an effect; `gateway` and `ip_range` have none";
                report.note("network.ipam.ipv6.other", field, text);
            }
            ipv6.get_or_insert(subnet);
            return None;
        }
    };
    let gateway =
        keys.get("gateway").and_then(|value| parse_as(report, value, "an IPv4 address")).unwrap_or(first_host(subnet));
    let ip_range =
        keys.get("ip_range").and_then(|value| parse_as(report, value, "an IPv4 subnet")).unwrap_or(subnet).trunc();
    if !subnet.network().is_private() || !subnet.broadcast().is_private() || subnet.prefix_len() > MAX_PREFIX_LEN {
        let text = format!(
            "subnet {subnet} is not private or is too small; use a /30 or larger subnet of 10.0.0.0/8, \
             172.16.0.0/12 or 192.168.0.0/16"
        );
        report.reject("network.ipam.public", field, text);
    } else if !is_host_of(subnet, gateway) || !subnet.contains(&ip_range) {
        report.invalid(field, format!("`gateway` and `ip_range` must be inside {subnet}"));
    } else {
        report.note(
            "network.ipam",
            field,
            "a network with a fixed subnet exists on only one node, so all of its services run on that node",
        );
    }
    Some(FixedSubnet { subnet, gateway, ip_range })
}

/// Checks that each static IP address of a service is in its network's subnet and is not already in `used_addresses`.
pub(super) fn check_addresses(
    report: &mut Report<'_>,
    draft: &mut Draft,
    networks: &BTreeMap<NetworkName, NetworkSpec>,
    used_addresses: &mut BTreeSet<IpAddr>,
) {
    for (key, position) in &draft.networks {
        let Some(attachment) = draft.container.networks.get_mut(key) else { continue };
        if let Some(address) = attachment.ipv6_address {
            // Only a network with both subnets is on one node, whose bridge then has the whole range.
            let subnets = networks.get(key).and_then(|network| network.fixed.zip(network.ipv6));
            let is_free = |(fixed, range): (FixedSubnet, Ipv6Range)| {
                let is_reserved = [range.0.network(), range.address(fixed.gateway)].contains(&address);
                range != Ipv6Range::DEFAULT && range.0.contains(&address) && !is_reserved
            };
            if !subnets.is_some_and(is_free) || !used_addresses.insert(address.into()) {
                attachment.ipv6_address = None;
                let text = format!(
                    "{address} has no effect; it must be unused, and network `{key}` needs `enable_ipv6`, an IPv4 \
                     subnet, and an IPv6 subnet that contains it"
                );
                report.warn("networks.ipv6_address", position, text);
            }
        }
        let Some(address) = attachment.ipv4_address else { continue };
        let problem = match networks.get(key).and_then(|network| network.fixed) {
            None => {
                attachment.ipv4_address = None;
                let text = format!(
                    "{address} has no effect without a subnet under `networks.{key}.ipam.config`; add one, or use \
                     the service name"
                );
                report.warn("networks.ipv4_address", position, text);
                continue;
            }
            Some(fixed) if !is_host_of(fixed.subnet, address) => {
                format!("{address} is not a host address in subnet {}", fixed.subnet)
            }
            Some(fixed) if fixed.gateway == address || !used_addresses.insert(address.into()) => {
                format!("{address} is already used by the gateway or another service")
            }
            Some(_) => continue,
        };
        report.reject("networks.ipv4_address", position, problem);
    }
}

fn is_host_of(subnet: Ipv4Net, address: Ipv4Addr) -> bool {
    subnet.network() < address && address < subnet.broadcast()
}

/// Parses a string as `T`. `expected` describes the expected value in the error message.
pub(super) fn parse_as<T: FromStr>(report: &mut Report<'_>, field: &Field<'_>, expected: &str) -> Option<T> {
    read::text(report, field)?.parse().map_err(|_| report.wrong_type(field, expected)).ok()
}
