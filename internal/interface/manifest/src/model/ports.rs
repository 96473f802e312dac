//! Parses `ports` and `expose`.
//!
//! An entry without a host port publishes nothing: its container port is only exposed, and the user gets a note. Except
//! in the `compose-up` mode, the same goes for an entry with a specific host IP.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use jaco_types::{MAX_EXPOSED_PORTS, PortBinding, Protocol};

use crate::reading::report::{Field, FieldPosition, Report, shorten};
use crate::reading::{keys, read};

/// A longer range becomes one kernel rule instead of a listener for each port.
const MAX_LISTENED_RANGE: usize = 256;
/// A wide range must not cover the ports of the host's own services, such as SSH.
const MIN_WIDE_RANGE_PORT: u16 = 1024;

/// A published port of a service.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    /// The transport protocol.
    pub(crate) protocol: Protocol,
    /// The host port.
    pub(crate) host: u16,
    /// The container port.
    pub(crate) target: u16,
    /// Its forwarding is set by [`super::bindings`].
    pub(crate) binding: PortBinding,
    /// The position of the entry.
    pub(crate) position: FieldPosition,
}

/// Container ports that are only passed to Docker as exposed. Overlapping ranges are merged, so that no port is listed
/// twice, however many entries the file has.
#[derive(Debug, Default)]
pub(crate) struct Exposed(Vec<(Protocol, RangeInclusive<u16>)>);

impl Exposed {
    fn add(&mut self, protocol: Protocol, range: RangeInclusive<u16>) {
        let overlaps = |(existing_protocol, existing): &(Protocol, RangeInclusive<u16>)| {
            *existing_protocol == protocol && range.start() <= existing.end() && existing.start() <= range.end()
        };
        let overlapping = self.0.iter().filter(|entry| overlaps(entry)).map(|(_, existing)| existing);
        let union = overlapping.fold(range.clone(), |union, existing| {
            *union.start().min(existing.start())..=*union.end().max(existing.end())
        });
        // The union replaces the first overlapping range, and the others are removed.
        let mut has_first = false;
        self.0.retain(|entry| !overlaps(entry) || !std::mem::replace(&mut has_first, true));
        match self.0.iter_mut().find(|entry| overlaps(entry)) {
            Some((_, first)) => *first = union,
            None => self.0.push((protocol, union)),
        }
    }

    /// Returns the ranges in the spec's format, in file order.
    pub(super) fn to_spec(&self, report: &mut Report<'_>, position: &FieldPosition) -> Vec<String> {
        let count: usize = self.0.iter().map(|(_, range)| range.len()).sum();
        if count > MAX_EXPOSED_PORTS {
            report.note(
                "expose.many",
                position,
                format!(
                    "exposing more than {MAX_EXPOSED_PORTS} ports with `expose` has no effect; other services can \
                     already reach every port"
                ),
            );
        }
        let text = |(protocol, range): &(Protocol, RangeInclusive<u16>)| {
            let first = range.start();
            let last = range.end();
            let ports = if first == last { first.to_string() } else { format!("{first}-{last}") };
            format!("{ports}/{}", protocol.as_str())
        };
        self.0.iter().map(text).collect()
    }
}

/// An entry of `ports`, before its ranges are expanded.
struct PortEntry {
    address: String,
    /// `None` if the entry has no host port, in which case standalone Docker would choose one.
    host: Option<RangeInclusive<u16>>,
    target: RangeInclusive<u16>,
    protocol: Protocol,
}

/// Parses the port list and ignores duplicate entries.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>, expose: &mut Exposed) -> Vec<Port> {
    let mut ports: Vec<Port> = Vec::new();
    for item in report.items(field) {
        let port_entry = match item.scalar() {
            Some(_) if item.is_unset() => continue,
            Some(scalar) => short_syntax(&scalar.text).map_err(|problem| report.invalid(&item, problem)).ok(),
            None => long_syntax(report, &item),
        };
        if let Some(port_entry) = port_entry {
            publish(report, &item, &port_entry, &mut ports, expose);
        }
    }
    ports
}

fn publish(report: &mut Report<'_>, item: &Field<'_>, entry: &PortEntry, ports: &mut Vec<Port>, expose: &mut Exposed) {
    let address = entry.address.parse().ok().filter(|address: &IpAddr| !address.is_unspecified());
    if report.is_compose_up
        && entry.host.is_some()
        && entry.address.parse().is_ok_and(|own: IpAddr| own.is_unspecified())
    {
        report.inform("ports.wildcard", item, "a port on `0.0.0.0` or `::` is open over both IPv4 and IPv6");
    }
    let Some(host) = &entry.host else {
        report.note(
            "ports.container_only",
            item,
            "a port without a host port is not published, but other services can reach it; for external access, add \
             a route or write `<host port>:<container port>`",
        );
        return only_expose(expose, entry);
    };
    if address.is_some() && !report.is_compose_up {
        let text = format!(
            "a port bound to a specific host IP ({}) is not published; set `reading: compose-up` to open it there",
            entry.address
        );
        report.warn("ports.host_ip", item, text);
        return only_expose(expose, entry);
    }
    let is_host_range = host.len() > 1 && entry.target.len() == 1;
    if is_host_range {
        report.note(
            "ports.choice",
            item,
            format!("only port {} of this range is published; it forwards to all replicas", host.start()),
        );
    }
    let host = &if is_host_range { *host.start()..=*host.start() } else { host.clone() };
    let (host_count, target_count) = (host.clone().count(), entry.target.clone().count());
    if host_count != target_count {
        report.invalid(
            item,
            format!(
                "cannot map {host_count} host ports to {target_count} container ports; both ranges must have the \
                 same length"
            ),
        );
        return;
    }
    let is_wide = report.is_compose_up
        && host_count > MAX_LISTENED_RANGE
        && *host == entry.target
        && *host.start() >= MIN_WIDE_RANGE_PORT
        && address.is_none_or(|address| address.is_ipv4() && !address.is_loopback());
    let count = if is_wide { 1 } else { host_count };
    if !report.reserve_ports(item, count) {
        return;
    }
    let (addresses, last_port) = (Vec::from_iter(address), is_wide.then_some(*host.end()));
    let binding = PortBinding { addresses, last_port, ..PortBinding::default() };
    for (host, target) in host.clone().zip(entry.target.clone()).take(count) {
        let is_same = |p: &&mut Port| {
            (p.protocol, p.host, p.target, p.binding.last_port) == (entry.protocol, host, target, last_port)
        };
        match (ports.iter_mut().find(is_same).map(|same| &mut same.binding.addresses), address) {
            (Some(addresses), None) => addresses.clear(),
            (Some(addresses), Some(address)) if addresses.is_empty() || addresses.contains(&address) => {}
            (Some(addresses), Some(address)) => addresses.push(address),
            (None, _) => {
                let (binding, position) = (binding.clone(), item.position());
                ports.push(Port { protocol: entry.protocol, host, target, binding, position });
            }
        }
    }
}

fn only_expose(expose: &mut Exposed, entry: &PortEntry) {
    expose.add(entry.protocol, entry.target.clone());
}

/// Parses `expose`: ports and port ranges, with an optional protocol.
pub(crate) fn read_expose(report: &mut Report<'_>, field: &Field<'_>, expose: &mut Exposed) {
    for (item, text) in read::texts(report, field, false) {
        let parsed = split_protocol(&text).and_then(|(ports, protocol)| Ok((range(ports)?, protocol)));
        match parsed {
            Ok((range, protocol)) => expose.add(protocol, range),
            Err(problem) => report.invalid(&item, problem),
        }
    }
}

/// Parses the short syntax: `[[address:][host[-host]]:]container[-container][/protocol]`.
fn short_syntax(text: &str) -> Result<PortEntry, String> {
    let (text, protocol) = split_protocol(text.trim())?;
    let (host_part, target) = match text.rsplit_once(':') {
        Some((host_part, target)) => (Some(host_part), target),
        None => (None, text),
    };
    let target = range(target)?;
    let Some(host_part) = host_part else {
        return Ok(PortEntry { address: String::new(), host: None, target, protocol });
    };
    let (address, host) = match host_part.strip_prefix('[') {
        Some(bracketed) => {
            let (address, rest) = bracketed.split_once(']').ok_or("missing `]` after the IP address")?;
            (address, rest.strip_prefix(':').ok_or("missing `:` after the bracketed IP address")?)
        }
        None => host_part.rsplit_once(':').unwrap_or(("", host_part)),
    };
    if !address.is_empty() && address.parse::<std::net::IpAddr>().is_err() {
        return Err(format!("{:?} is not a valid IP address", shorten(address)));
    }
    let host = if matches!(host, "" | "0") { None } else { Some(range(host)?) };
    Ok(PortEntry { address: address.to_owned(), host, target, protocol })
}

fn long_syntax(report: &mut Report<'_>, field: &Field<'_>) -> Option<PortEntry> {
    let mut address = String::new();
    let mut host = None;
    let mut target = None;
    let mut protocol = Protocol::Tcp;
    for (key, value) in report.supported_fields(field, &keys::PORT) {
        let Some(text) = read::text(report, &value) else { continue };
        let problem = match key {
            "target" => range(&text).map(|range| target = Some(range)).err(),
            // A value of 0 is equivalent to omitting `published`.
            "published" if text == "0" => None,
            "published" => range(&text).map(|range| host = Some(range)).err(),
            "protocol" => parse_protocol(&text).map(|parsed_protocol| protocol = parsed_protocol).err(),
            "host_ip" if text.parse::<std::net::IpAddr>().is_err() => Some("must be a valid IP address".to_owned()),
            "host_ip" => {
                address = text;
                None
            }
            "mode" if text == "host" => {
                report.note(
                    "ports.mode_host",
                    &value,
                    "`mode: host` has no effect; the port is published on every node",
                );
                None
            }
            "mode" if text == "ingress" => None,
            _ => Some("must be `host` or `ingress`".to_owned()),
        };
        if let Some(problem) = problem {
            report.invalid(&value, problem);
            return None;
        }
    }
    let Some(target) = target else {
        report.invalid(field, "`target` is required");
        return None;
    };
    Some(PortEntry { address, host, target, protocol })
}

fn split_protocol(text: &str) -> Result<(&str, Protocol), String> {
    match text.split_once('/') {
        None => Ok((text, Protocol::Tcp)),
        Some((ports, protocol)) => Ok((ports, parse_protocol(protocol)?)),
    }
}

fn parse_protocol(text: &str) -> Result<Protocol, String> {
    match text.to_ascii_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        other => Err(format!("protocol {:?} is not supported; use tcp or udp", shorten(other))),
    }
}

/// Parses a single port or a `first-last` range.
fn range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let text = text.trim();
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (port(first), port(last)) {
        (Some(first), Some(last)) if first <= last => Ok(first..=last),
        (Some(_), Some(_)) => {
            Err(format!("invalid port range {}: the first port is greater than the last", shorten(text)))
        }
        _ => Err(format!("{:?} is not a valid port; use a number between 1 and 65535", shorten(text))),
    }
}

fn port(text: &str) -> Option<u16> {
    let text = text.trim();
    if !text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    text.parse().ok().filter(|port| *port > 0)
}
