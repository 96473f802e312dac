//! Decides whether the ingress also listens on IPv6.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// Returns the dual-stack wildcard address if `address` is the IPv4 wildcard.
fn dual_stack(address: SocketAddr) -> SocketAddr {
    if address.ip() == Ipv4Addr::UNSPECIFIED { (Ipv6Addr::UNSPECIFIED, address.port()).into() } else { address }
}

/// A kernel may be built or booted without IPv6.
fn host_has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok()
}

/// Returns the address on which published ports listen.
pub(crate) fn port_address(wants_ipv6: bool) -> IpAddr {
    if wants_ipv6 && host_has_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Returns the address on which the ingress listens for this configured address. Listens on IPv4 alone if another
/// process uses the port for IPv6.
pub(crate) fn listener_address(configured: SocketAddr, wants_ipv6: bool) -> SocketAddr {
    let dual_stack_address = dual_stack(configured);
    if !wants_ipv6 || dual_stack_address == configured {
        return configured;
    }
    let probe = Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| {
        socket.set_reuse_address(true)?;
        socket.bind(&dual_stack_address.into())
    });
    match probe {
        Ok(()) => dual_stack_address,
        Err(error) => {
            tracing::warn!(%error, port = configured.port(), "the ingress cannot listen on IPv6");
            configured
        }
    }
}

/// Returns the addresses at which retained listeners still match the configured address.
pub(crate) fn matching_addresses(configured: SocketAddr, wants_ipv6: bool) -> Vec<SocketAddr> {
    let dual_stack_address = dual_stack(configured);
    match wants_ipv6 {
        false => vec![configured],
        true if is_free_for_ipv6(dual_stack_address) => vec![dual_stack_address],
        // Keep an IPv4-only listener while the port is unavailable for IPv6: closing it would refuse connections for no
        // benefit.
        true => vec![configured, dual_stack_address],
    }
}

fn is_free_for_ipv6(address: SocketAddr) -> bool {
    let probe = Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| {
        socket.set_only_v6(true)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())
    });
    probe.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ipv4_wildcard_becomes_dual_stack_and_only_if_enabled() {
        let [all, one]: [SocketAddr; 2] = ["0.0.0.0:0", "127.0.0.1:0"].map(|text| text.parse().unwrap());
        assert_eq!([listener_address(all, false), listener_address(one, true)], [all, one]);
        assert_eq!(listener_address(all, true).is_ipv6(), host_has_ipv6());
        assert_eq!(matching_addresses(all, false), [all]);
    }

    #[test]
    fn retained_ipv4_listener_is_replaced_only_if_the_port_is_free_for_ipv6() {
        let kept = TcpListener::bind("0.0.0.0:0").unwrap();
        let narrow = kept.local_addr().unwrap();
        assert_eq!(matching_addresses(narrow, true).contains(&narrow), !host_has_ipv6());
        let _other = Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|other| {
            other.set_only_v6(true)?;
            other.bind(&dual_stack(narrow).into())?;
            other.listen(1).map(|()| other)
        });
        assert!(matching_addresses(narrow, true).contains(&narrow));
    }
}
