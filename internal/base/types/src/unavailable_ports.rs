//! Formats and parses the `ports` entry of [`crate::NodeStatus::details`], which lists the published ports that a node
//! cannot open.
//!
//! The format is `tcp/8080: reason; udp/53: reason`.

use std::collections::BTreeMap;

use crate::spec::Protocol;

/// The key of the entry.
pub const PORTS_DETAIL: &str = "ports";

/// Published ports that a node cannot open, with the reasons.
pub type UnavailablePorts = BTreeMap<(Protocol, u16), String>;

/// Formats the entry's value. Returns `None` if there are no such ports.
pub fn format_unavailable_ports(ports: &UnavailablePorts) -> Option<String> {
    let format_entry = |((protocol, port), reason): (&(Protocol, u16), &String)| {
        // `; ` separates two ports, so a reason must not contain it.
        format!("{}/{port}: {}", protocol.as_str(), reason.replace("; ", ", "))
    };
    (!ports.is_empty()).then(|| ports.iter().map(format_entry).collect::<Vec<_>>().join("; "))
}

/// Parses the entry's value, skipping invalid ports.
pub fn parse_unavailable_ports(text: &str) -> UnavailablePorts {
    text.split("; ").filter_map(parse_entry).collect()
}

fn parse_entry(text: &str) -> Option<((Protocol, u16), String)> {
    let (key, reason) = text.split_once(": ")?;
    let (protocol, port) = key.split_once('/')?;
    let protocol = [Protocol::Tcp, Protocol::Udp].into_iter().find(|known| known.as_str() == protocol)?;
    Some(((protocol, port.parse().ok()?), reason.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_written_detail_is_read_back() {
        let ports = [((Protocol::Tcp, 8080), "nginx: has it, it says"), ((Protocol::Udp, 53), "denied")];
        let ports: UnavailablePorts = ports.map(|(key, reason)| (key, reason.to_owned())).into();
        let text = format_unavailable_ports(&ports).unwrap();
        assert_eq!(text, "tcp/8080: nginx: has it, it says; udp/53: denied");
        assert_eq!(parse_unavailable_ports(&text), ports);
        assert_eq!(format_unavailable_ports(&UnavailablePorts::new()), None);
        assert!(
            parse_unavailable_ports("").is_empty() && parse_unavailable_ports("sctp/1: x; tcp/99999: y; z").is_empty()
        );
    }
}
