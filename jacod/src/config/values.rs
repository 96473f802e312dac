//! Parses individual values in `jacod.yaml`. Does no I/O.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use jaco_ingress::AccessLogTarget;
use jaco_types::{Node, PublicName};

use super::{AccessLog, LogLevel};

pub(super) fn public_names(texts: &[String]) -> Result<Vec<PublicName>, String> {
    if texts.len() > Node::MAX_PUBLIC_NAMES {
        return Err(format!("too many names ({}); the maximum is {}", texts.len(), Node::MAX_PUBLIC_NAMES));
    }
    texts.iter().map(|text| PublicName::new(text.as_str()).map_err(|error| error.to_string())).collect()
}

pub(super) fn log_level(text: &str) -> Result<LogLevel, String> {
    LogLevel::parse(&text.to_ascii_lowercase())
        .ok_or_else(|| format!("{text:?} is not a log level; use debug, info, warn or error"))
}

pub(super) fn socket_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| format!("{text:?} is not in the form host:port, where host is an IP address"))
}

pub(super) fn local_address(text: &str) -> Result<SocketAddr, String> {
    let address = socket_address(text)?;
    if address.ip().is_loopback() {
        Ok(address)
    } else {
        Err(format!("{text:?} must be a loopback address, because the metrics endpoint has no authentication"))
    }
}

pub(super) fn port(number: u32) -> Result<u16, String> {
    u16::try_from(number)
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| format!("{number} is not a port between 1 and 65535"))
}

pub(super) fn network(text: &str) -> Result<Ipv4Net, String> {
    let network: Ipv4Net =
        text.parse().map_err(|_| format!("{text:?} is not an IPv4 network (example: 10.244.0.0/16)"))?;
    if network.addr() == network.network() {
        Ok(network)
    } else {
        Err(format!("{text} has host bits set; did you mean {}?", network.trunc()))
    }
}

pub(super) fn pool(text: &str) -> Result<Ipv4Net, String> {
    let pool = network(text)?;
    if (8..=20).contains(&pool.prefix_len()) { Ok(pool) } else { Err(format!("{text} must be between /8 and /20")) }
}

/// Validates this node's generic resources.
pub(super) fn check_resources(resources: &jaco_types::Amounts) -> Result<(), String> {
    let is_valid =
        resources.len() <= Node::MAX_GENERIC_RESOURCES && resources.keys().all(|name| Node::is_resource_name(name));
    if !is_valid {
        let max = Node::MAX_GENERIC_RESOURCES;
        return Err(format!(
            "must have at most {max} resource names such as `gpu`; `cpus` and `memory` are detected automatically"
        ));
    }
    Ok(())
}

/// Parses a size such as `256MiB` or `2GiB`. Only whole MiB are allowed, because finer values are of no use.
pub(super) fn quota(text: &str, max_gibibytes: u64) -> Result<u64, String> {
    let number = |digits: &str| digits.trim_end().parse::<u64>().ok();
    let mebibytes = match (text.strip_suffix("MiB"), text.strip_suffix("GiB")) {
        (Some(digits), _) => number(digits),
        (None, Some(digits)) => number(digits).and_then(|number| number.checked_mul(1024)),
        (None, None) => None,
    };
    match mebibytes {
        Some(mebibytes @ 16..) if mebibytes <= max_gibibytes << 10 => Ok(mebibytes << 20),
        Some(_) => Err(format!("{text} must be between 16MiB and {max_gibibytes}GiB")),
        None => Err(format!("{text:?} is not a size (examples: 256MiB, 1GiB)")),
    }
}

pub(super) fn duration(text: &str, min: Duration, max: Duration) -> Result<Duration, String> {
    let value = if text == "0" { Ok(Duration::ZERO) } else { humantime::parse_duration(text) };
    let value = value.map_err(|_| format!("{text:?} is not a duration (examples: 30s, 1m30s)"))?;
    if (min..=max).contains(&value) {
        Ok(value)
    } else {
        Err(format!(
            "{text} must be between {} and {}",
            humantime::format_duration(min),
            humantime::format_duration(max)
        ))
    }
}

pub(super) fn duration_or_default(
    text: &str,
    default: Duration,
    min: Duration,
    max: Duration,
) -> Result<Duration, String> {
    match duration(text, Duration::ZERO, max)? {
        Duration::ZERO => Ok(default),
        _ => duration(text, min, max),
    }
}

/// Rejects port 53: the firewall blocks the resolver's port from outside, and port 53 must stay available to the host
/// and to deployments.
pub(super) fn not_53(port: u16) -> Result<u16, String> {
    if port == 53 {
        Err("must not be 53; containers query port 53 regardless, but the resolver must listen on another port"
            .to_owned())
    } else {
        Ok(port)
    }
}

pub(super) fn address_range(text: &str) -> Result<IpNet, String> {
    text.parse()
        .or_else(|_| text.parse::<IpAddr>().map(IpNet::from))
        .map_err(|_| format!("{text:?} is not an IP address or a CIDR range (example: 10.0.0.0/24)"))
}

pub(super) fn access_log(text: &str, with_query: bool) -> Result<Option<AccessLog>, String> {
    match text {
        "off" => Ok(None),
        "journal" => Ok(Some(AccessLog { target: AccessLogTarget::Stdout, with_query })),
        path if path.starts_with('/') => Ok(Some(AccessLog { target: AccessLogTarget::File(path.into()), with_query })),
        _ => Err(format!("{text:?} must be off, journal, or an absolute path such as /var/log/jaco/access.log")),
    }
}

/// Parses the IP address of a single host, without a port.
pub(super) fn host_address(text: &str) -> Result<std::net::IpAddr, String> {
    let address =
        text.parse().ok().filter(|address: &std::net::IpAddr| !address.is_unspecified() && !address.is_multicast());
    address
        .ok_or_else(|| format!("{text:?} is not a host IP address; use an address such as 203.0.113.5, without a port"))
}
