//! Parses a network's `ipam` block and validates the static IP addresses of services against it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use jaco_types::ranges::first_host;
use jaco_types::{FixedSubnet, NetworkName, NetworkSpec};

use super::draft::Draft;
use crate::reading::read;
use crate::reading::report::{Field, Report};

/// A subnet with a longer prefix has no address left for a container.
const MAX_PREFIX_LEN: u8 = 30;

/// Returns the fixed subnet that `ipam` defines, if any.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Option<FixedSubnet> {
    let mut fixed = None;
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
                    if config(report, &item).and_then(|subnet| fixed.replace(subnet)).is_some() {
                        report.invalid(&item, "a network can have only one IPv4 subnet; remove this one");
                    }
                }
            }
            key if key.starts_with("x-") => {}
            key => report.unknown_key(&child, key, ["driver", "config", "options"]),
        }
    }
    fixed
}

/// Parses an entry of `config`.
fn config(report: &mut Report<'_>, field: &Field<'_>) -> Option<FixedSubnet> {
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
    let IpNet::V4(subnet) = parse_as::<IpNet>(report, keys.get("subnet")?, "a subnet such as 172.28.0.0/24")?.trunc()
    else {
        report.note("network.ipam.ipv6", field, "an IPv6 subnet has no effect, because containers use only IPv4");
        return None;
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
    used_addresses: &mut BTreeSet<Ipv4Addr>,
) {
    for (key, position) in &draft.networks {
        let Some(attachment) = draft.container.networks.get_mut(key) else { continue };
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
            Some(fixed) if fixed.gateway == address || !used_addresses.insert(address) => {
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
