//! Chooses the address of each new node, from what the servers can reach. Does no I/O.

use std::net::{IpAddr, SocketAddr};

use jaco_types::Protocol;
use jaco_types::probe::{Offer, Reached, Target};

/// The servers that will form the cluster.
pub struct Network<'a> {
    pub offers: &'a [Offer],
    /// The name and API address of each live node.
    pub nodes: &'a [(String, SocketAddr)],
}

fn ports_at(offer: &Offer, address: IpAddr) -> [Target; 3] {
    offer.ports.map(|(protocol, port)| Target { protocol, address: (address, port).into(), id: offer.id.clone() })
}

fn api_of(address: SocketAddr) -> Target {
    Target { protocol: Protocol::Tcp, address, id: String::new() }
}

impl Network<'_> {
    /// Returns what a server must try to reach.
    pub fn targets(&self, own: &Offer) -> Vec<Target> {
        let others = self.offers.iter().filter(|other| other.id != own.id);
        let ports = others.flat_map(|other| other.addresses.iter().flat_map(|address| ports_at(other, *address)));
        ports.chain(self.nodes.iter().map(|(_, address)| api_of(*address))).collect()
    }

    /// Returns the best address of a server that all others reach, or why there is none. `reached` has the results of
    /// each offer.
    pub fn choose(&self, own: &Offer, reached: &[Vec<Reached>]) -> Result<IpAddr, String> {
        let results = || self.offers.iter().zip(reached);
        let mut candidates = own.addresses.clone();
        for (name, address) in self.nodes {
            let mut own_results = results().filter(|(offer, _)| offer.id == own.id).flat_map(|(_, reached)| reached);
            let Some(found) = own_results.find(|found| found.target == api_of(*address)) else {
                return Err(format!("it cannot connect to node {name} at {address}; check the firewalls"));
            };
            // A node runs no probe, but it can reach the address that it has just responded to.
            candidates.sort_by_key(|candidate| *candidate != found.source);
        }
        let closed_ports = |address: &IpAddr| {
            let others = results().filter(|(offer, _)| offer.id != own.id);
            let tests = others.flat_map(|other| ports_at(own, *address).map(|target| (other, target)));
            let failed = tests.filter(|((_, reached), target)| reached.iter().all(|found| found.target != *target));
            Vec::from_iter(failed.map(|((other, _), target)| (&other.hostname, target)))
        };
        let best = candidates.iter().min_by_key(|address| closed_ports(address).len());
        let best = best.ok_or("it has no IPv4 address that other servers could use")?;
        let closed = closed_ports(best);
        let Some((first, _)) = closed.first() else { return Ok(*best) };
        let ports = closed.iter().filter(|(name, _)| name == first);
        let ports =
            Vec::from_iter(ports.map(|(_, port)| format!("{}/{}", port.address.port(), port.protocol.as_str())));
        Err(format!(
            "{first} cannot reach {} at {best}; open these ports between the servers, or set advertise_ip in \
             /etc/jaco/jacod.yaml if this server is behind NAT",
            ports.join(", ")
        ))
    }
}

/// Returns the lines of `jacod.yaml` that make a server use this address.
pub fn settings(offer: &Offer, address: IpAddr) -> Vec<String> {
    let [(_, api), (_, cluster), _] = offer.ports;
    if offer.default_address == Some(address) {
        return Vec::new();
    }
    vec![format!("listen_addr: {address}:{api}"), format!("cluster_addr: {address}:{cluster}")]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(number: u8) -> Offer {
        let addresses = vec![[10, 0, 0, number].into(), [203, 0, 113, number].into()];
        Offer {
            id: number.to_string(),
            hostname: format!("s{number}"),
            default_address: Some(addresses[0]),
            addresses,
            ports: [(Protocol::Tcp, 7000), (Protocol::Tcp, 7001), (Protocol::Udp, 51820)],
        }
    }

    /// Returns the choice for the first of three servers, if the last one cannot reach the targets that are `closed`.
    fn first_address(nodes: &[(String, SocketAddr)], closed: fn(&Target) -> bool) -> Result<String, String> {
        let offers = [1, 2, 3].map(offer);
        let network = Network { offers: &offers, nodes };
        let reached = offers.each_ref().map(|own| {
            let open = network.targets(own).into_iter().filter(|target| own.id != "3" || !closed(target));
            Vec::from_iter(open.map(|target| Reached { target, source: own.addresses[1] }))
        });
        network.choose(&offers[0], &reached).map(|address| address.to_string())
    }

    #[test]
    fn a_private_address_is_chosen_only_if_every_server_reaches_it() {
        assert_eq!(first_address(&[], |_| false).unwrap(), "10.0.0.1");
        assert_eq!(first_address(&[], |target| target.address.to_string().starts_with("10.")).unwrap(), "203.0.113.1");
        let error = first_address(&[], |target| target.protocol == Protocol::Udp).unwrap_err();
        assert!(error.starts_with("s3 cannot reach 51820/udp at 10.0.0.1;"), "{error}");
    }

    #[test]
    fn a_new_node_uses_the_address_from_which_it_reaches_the_cluster() {
        let nodes = [("n".to_owned(), "203.0.113.9:7000".parse().unwrap())];
        assert_eq!(first_address(&nodes, |_| false).unwrap(), "203.0.113.1");
        let alone = Network { offers: &[offer(1)], nodes: &nodes };
        assert!(alone.choose(&offer(1), &[vec![]]).unwrap_err().contains("node n at 203.0.113.9:7000"));
    }

    #[test]
    fn only_an_address_that_the_daemon_would_not_choose_is_configured() {
        let server = offer(1);
        assert!(settings(&server, server.addresses[0]).is_empty());
        assert_eq!(settings(&server, server.addresses[1])[1], "cluster_addr: 203.0.113.1:7001");
    }
}
