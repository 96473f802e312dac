//! Finds, creates, configures and deletes network interfaces.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::{Attribute, CREATE, DUMP, IPV4, Message, REPLACE, Received, Socket, bytes, if_present, nested, text};

/// Sizes of `struct ifinfomsg` and `struct ifaddrmsg`.
const LINK_HEADER: usize = 16;
const ADDRESS_HEADER: usize = 8;
const UP: u32 = libc::IFF_UP as u32;

/// The end of the label of an IPv4 floating IP, as in `eth0:jaco`. It tells the address apart from the node's own.
pub const FLOATING_IP_LABEL: &str = ":jaco";

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    /// Its driver, such as `wireguard` or `tun`.
    pub(crate) kind: String,
    is_up: bool,
    mtu: u32,
}

fn link_message(kind: u16, flags: u16, index: u32, set: u32, attributes: Vec<Attribute>) -> [Message; 1] {
    // Family and type, index, flags, and the mask of the flags that change.
    [Message { kind, flags, header: [0, index, set, set].map(u32::to_ne_bytes).concat(), attributes }]
}

impl Socket {
    pub(crate) fn link(&self, name: &str) -> io::Result<Option<Link>> {
        let request = link_message(libc::RTM_GETLINK, 0, 0, 0, vec![text(libc::IFLA_IFNAME, name)]);
        let responses = if_present(self.call(&request))?.unwrap_or_default();
        Ok(responses.first().and_then(|body| {
            let header = Received(body);
            let attributes = Received(body).after(LINK_HEADER);
            Some(Link {
                index: header.after(4).number()?,
                kind: attributes.get(libc::IFLA_LINKINFO).get(libc::IFLA_INFO_KIND).text().to_owned(),
                is_up: header.after(8).number()? & UP != 0,
                mtu: attributes.get(libc::IFLA_MTU).number()?,
            })
        }))
    }

    /// Whether any interface is attached to this bridge.
    pub(crate) fn has_ports(&self, bridge: &Link) -> io::Result<bool> {
        let links = self.call(&link_message(libc::RTM_GETLINK, DUMP, 0, 0, Vec::new()))?;
        Ok(links
            .iter()
            .any(|body| Received(body).after(LINK_HEADER).get(libc::IFLA_MASTER).number() == Some(bridge.index)))
    }

    /// Brings up the bridges that have this prefix, are down, and have a port. Returns their names.
    pub(crate) fn set_bridges_up(&self, prefix: &str) -> io::Result<Vec<String>> {
        let links = self.call(&link_message(libc::RTM_GETLINK, DUMP, 0, 0, Vec::new()))?;
        let down = links.iter().filter_map(|body| down_link_name(libc::RTM_NEWLINK, Received(body)));
        let mut names = Vec::new();
        for name in down.filter(|name| name.starts_with(prefix)) {
            if let Some(link) = self.link(name)?
                && self.has_ports(&link)?
            {
                self.call(&link_message(libc::RTM_NEWLINK, 0, link.index, UP, Vec::new()))?;
                names.push(name.to_owned());
            }
        }
        Ok(names)
    }

    /// Returns the name of an interface, or an empty string if it no longer exists.
    pub(crate) fn link_name(&self, index: u32) -> String {
        rustix::net::netdevice::index_to_name(&self.0, index).unwrap_or_default()
    }

    pub(crate) fn create_link(&self, name: &str, kind: &str) -> io::Result<()> {
        let attributes =
            vec![text(libc::IFLA_IFNAME, name), nested(libc::IFLA_LINKINFO, [text(libc::IFLA_INFO_KIND, kind)])];
        self.call(&link_message(libc::RTM_NEWLINK, CREATE, 0, 0, attributes)).map(drop)
    }

    /// Deletes an interface, if it exists.
    pub(crate) fn delete_link(&self, name: &str) -> io::Result<()> {
        if_present(self.call(&link_message(libc::RTM_DELLINK, 0, 0, 0, vec![text(libc::IFLA_IFNAME, name)]))).map(drop)
    }

    pub(crate) fn set_up(&self, link: &Link, mtu: u16) -> io::Result<()> {
        if link.is_up && link.mtu == u32::from(mtu) {
            return Ok(());
        }
        let attributes = vec![bytes(libc::IFLA_MTU, u32::from(mtu).to_ne_bytes())];
        self.call(&link_message(libc::RTM_NEWLINK, 0, link.index, UP, attributes)).map(drop)
    }

    /// Assigns this IPv4 address to an interface, and removes all others.
    pub(crate) fn set_address(&self, link: &Link, address: Ipv4Addr) -> io::Result<()> {
        let call = |kind, flags, address: Option<Ipv4Addr>| {
            // Family, prefix length, flags, scope, index.
            let header = [[IPV4, 32, 0, 0], link.index.to_ne_bytes()].concat();
            let attributes = Vec::from_iter(address.map(|address| bytes(libc::IFA_LOCAL, address.octets())));
            self.call(&[Message { kind, flags, header, attributes }])
        };
        let all = call(libc::RTM_GETADDR, DUMP, None)?;
        let of_link = all.iter().map(|body| Received(body)).filter(|body| body.after(4).number() == Some(link.index));
        let found: Vec<_> =
            of_link.filter_map(|body| body.after(ADDRESS_HEADER).get(libc::IFA_LOCAL).address()).collect();
        for other in found.iter().filter(|other| **other != address) {
            call(libc::RTM_DELADDR, 0, Some(*other))?;
        }
        if !found.contains(&address) {
            call(libc::RTM_NEWADDR, CREATE, Some(address))?;
        }
        Ok(())
    }

    /// Adds a floating IP to an interface, or renews its lifetime.
    pub(crate) fn add_floating_ip(&self, index: u32, name: &str, ip: IpAddr, lifetime: Duration) -> io::Result<()> {
        let mut message = floating_ip_message(libc::RTM_NEWADDR, CREATE | REPLACE, index, name, ip);
        // With a preferred lifetime of zero, the address is never the source of an outgoing IPv6 connection.
        let lifetimes = [0, lifetime.as_secs() as u32, 0, 0].map(u32::to_ne_bytes).concat();
        // Duplicate address detection would disable the address if the previous holder still had it.
        let flags = libc::IFA_F_NODAD | libc::IFA_F_NOPREFIXROUTE;
        message.attributes.extend([bytes(libc::IFA_CACHEINFO, lifetimes), bytes(libc::IFA_FLAGS, flags.to_ne_bytes())]);
        self.call(&[message]).map(drop)
    }

    /// Removes a floating IP from an interface, if it is there.
    pub(crate) fn delete_floating_ip(&self, index: u32, name: &str, ip: IpAddr) -> io::Result<()> {
        match self.call(&[floating_ip_message(libc::RTM_DELADDR, 0, index, name, ip)]) {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
            deleted => deleted.map(drop),
        }
    }
}

fn floating_ip_message(kind: u16, flags: u16, index: u32, name: &str, ip: IpAddr) -> Message {
    let (start, attributes) = match ip {
        IpAddr::V4(ip) => {
            // A label has at most 15 characters.
            let label = text(libc::IFA_LABEL, &format!("{name:.10}{FLOATING_IP_LABEL}"));
            ([IPV4, 32, 0, 0], vec![bytes(libc::IFA_LOCAL, ip.octets()), label])
        }
        IpAddr::V6(ip) => ([libc::AF_INET6 as u8, 128, 0, 0], vec![bytes(libc::IFA_LOCAL, ip.octets())]),
    };
    Message { kind, flags, header: [start, index.to_ne_bytes()].concat(), attributes }
}

/// Returns whether a netlink message reports a floating IP, whose lifetime is renewed every second.
pub(crate) fn is_floating_ip_event(kind: u16, body: Received<'_>) -> bool {
    let has_label = || body.after(ADDRESS_HEADER).get(libc::IFA_LABEL).text().ends_with(FLOATING_IP_LABEL);
    // IPv6 addresses have no labels.
    kind == libc::RTM_NEWADDR && (body.0.starts_with(&[libc::AF_INET6 as u8, 128]) || has_label())
}

/// Returns the name of the interface that a netlink message reports as down.
pub(crate) fn down_link_name(kind: u16, body: Received<'_>) -> Option<&str> {
    changed_link_name(kind, body).filter(|_| body.after(8).number().is_some_and(|flags| flags & UP == 0))
}

/// Returns the name of the interface that a netlink message refers to, if it is a link message.
pub(crate) fn changed_link_name(kind: u16, body: Received<'_>) -> Option<&str> {
    matches!(kind, libc::RTM_NEWLINK | libc::RTM_DELLINK).then(|| body.after(LINK_HEADER).get(libc::IFLA_IFNAME).text())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Namespace;

    #[test]
    fn only_our_bridges_with_containers_are_set_up_again() {
        let Some(host) = Namespace::new("only_our_bridges_with_containers_are_set_up_again") else { return };
        host.shell(
            "for name in jaco-used jaco-new other; do ip link add $name type bridge; done
             ip link add one master jaco-used type veth peer two; ip link set two master other",
        );
        let repair = || host.inside(|| Socket::routing()?.set_bridges_up("jaco-")).unwrap();
        assert_eq!([repair(), repair()], [vec!["jaco-used".to_owned()], Vec::new()]);
    }
}
