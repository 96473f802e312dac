//! Binds the data plane's HTTP, HTTPS and sandbox listeners, unless an earlier daemon has left matching ones.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;

use anyhow::Context;
use jaco_data_plane::{SocketName, Sockets};

use crate::config::Config;
use crate::{ipv6, sandboxes};

pub(crate) fn bind_http(sockets: &Sockets, config: &Config, serves_ipv6: bool) -> anyhow::Result<()> {
    let listeners = [(SocketName::Http, "http", config.http_addr), (SocketName::Https, "https", config.https_addr)];
    // Close both first, because the two addresses may have been swapped.
    for (name, _, address) in listeners {
        close_if_stale(sockets, name, &ipv6::matching_addresses(address, serves_ipv6));
    }
    for (name, scheme, address) in listeners.into_iter().filter(|(name, ..)| sockets.address(*name).is_none()) {
        let bound = jaco_ingress::bind_http(ipv6::listener_address(address, serves_ipv6))
            .with_context(|| format!("the ingress cannot listen for {} connections", scheme.to_uppercase()))
            .with_context(|| format!("{scheme}_addr {address}"))?;
        sockets.set(name, Vec::from_iter(bound.into_iter().map(OwnedFd::from)));
    }
    Ok(())
}

fn close_if_stale(sockets: &Sockets, name: SocketName, addresses: &[SocketAddr]) {
    if let Some(address) = sockets.address(name).filter(|bound| !addresses.contains(bound)) {
        tracing::info!(%address, "closing the listeners for the previous address, because the configuration changed");
        sockets.close(name);
    }
}

/// Returns the listener to which the ingress forwards sandbox requests.
pub(crate) fn gateway(sockets: &Sockets) -> io::Result<TcpListener> {
    if sockets.address(SocketName::Gateway).is_none() {
        sockets.set(SocketName::Gateway, [OwnedFd::from(sandboxes::gateway_listener()?)]);
    }
    Ok(sockets.get(SocketName::Gateway)?.pop().ok_or(io::ErrorKind::NotFound)?.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn retained_listeners_are_closed_only_if_their_address_has_changed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let old = listener.local_addr().unwrap();
        let sockets = Sockets::default();
        sockets.set(SocketName::Http, [OwnedFd::from(listener.try_clone().unwrap())]);
        close_if_stale(&sockets, SocketName::Http, &[old]);
        assert_eq!(sockets.address(SocketName::Http), Some(old));
        close_if_stale(&sockets, SocketName::Http, &[SocketAddr::from(([127, 0, 0, 2], old.port()))]);
        assert!(TcpStream::connect(old).is_err(), "another process's duplicate still accepts connections");
        TcpListener::bind(old).expect("the port is still bound");
    }
}
