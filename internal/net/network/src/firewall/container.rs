//! Sets the firewall rules inside a container's network namespace: DNAT (redirects) for addresses that it resolved
//! earlier and that are now stale, TCP resets for connections to replicas that are gone (lost), and DNAT from
//! 127.0.0.11 to the cluster's resolver.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use jaco_types::{Ipv6Range, Protocol};
use serde::{Deserialize, Serialize};

use super::Firewall;
use super::conntrack::{self, Flow};
use super::expressions::Action::{DnatToAddress, Drop, Masquerade, ResetTcp};
use super::expressions::Address::{Destination, Source};
use super::expressions::Match::{InRange, Tcp, ToPort, Translated, WithoutReset};
use super::expressions::{Rule, rule};
use super::reset;
use super::table::{Chain, Table};
use crate::dns::resolv_conf::DOCKER_DNS;
use crate::local::ipv4_in;
use crate::netlink::Socket;
use crate::redirects::{Redirect, Redirects};

/// The inputs from which one container's rules are built.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerRules {
    /// The container's address and gateway in the network that has its default route.
    pub(crate) own: Ipv4Addr,
    pub(crate) gateway: Ipv4Addr,
    /// Whether `own` is its only address, and therefore the correct source for any target.
    pub(crate) has_one_address: bool,
    pub(crate) redirects: Redirects,
    /// TCP packets to these addresses are rejected with a reset, unless they are redirected. This includes SYNs: a
    /// pending `connect` would otherwise back off for minutes and miss its peer's recovery.
    #[serde(default)]
    pub(crate) lost: BTreeSet<Ipv4Net>,
    /// The ranges to probe: idle connections to them are forced to send a packet, which triggers a reset if the peer is
    /// gone.
    #[serde(default)]
    pub(crate) in_doubt: BTreeSet<Ipv4Net>,
    /// All address ranges of the cluster.
    pub(crate) inside: Vec<Ipv4Net>,
    /// The IPv6 ranges of its networks. Each redirect and reset also applies to the corresponding address in them.
    #[serde(default)]
    pub(crate) ipv6_ranges: BTreeSet<Ipv6Range>,
}

impl ContainerRules {
    /// Applies the rules in the calling thread's namespace.
    pub(crate) fn apply(&self) -> io::Result<()> {
        let firewall = Firewall::open()?;
        if let Err(error) = firewall.replace(&self.table()) {
            // A kernel without the reject module must still get the redirects and the resolver DNAT.
            let without_resets = ContainerRules { lost: BTreeSet::new(), ..self.clone() };
            firewall.replace(&without_resets.table()).map_err(io::Error::other)?;
            tracing::warn!(%error, "cannot reset connections to lost replicas; the kernel module nft_reject_inet is required");
        }
        // Send DNS queries from the container's own address. With the source 127.0.0.1, they could not leave the
        // container.
        match Socket::routing()?.set_source_towards(DOCKER_DNS, self.own) {
            // An OCI runtime such as gVisor has removed the address from the namespace, so none of these rules applies
            // to the container.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(()),
            other => other?,
        }
        if let Err(error) = conntrack::expire_unanswered_syns() {
            tracing::warn!(%error, "cannot set the conntrack timeout; pending connections will not follow redirects");
        }
        conntrack::delete_flows(&firewall.socket, |flow| self.is_stale(flow))?;
        if self.in_doubt.is_empty() {
            return Ok(());
        }
        // Also probe connections to redirected addresses, which may have been forwarded to a lost replica.
        reset::trigger_challenge_acks(|remote| {
            ipv4_in(&self.ipv6_ranges, remote).is_some_and(|remote| {
                self.in_doubt.iter().any(|range| range.contains(&remote)) || self.redirects.contains_key(&remote)
            })
        })
    }

    /// Returns the individual addresses that the rules redirect to or reset.
    pub(crate) fn targets(&self) -> impl Iterator<Item = Ipv4Addr> {
        let redirect_targets = self.redirects.values().filter_map(|redirect| match redirect {
            Redirect::To(target) => Some(*target),
            Redirect::Nowhere => None,
        });
        redirect_targets.chain(self.lost.iter().filter(|range| range.prefix_len() == 32).map(Ipv4Net::addr))
    }

    fn table(&self) -> Table {
        let to_resolver = [Protocol::Udp, Protocol::Tcp].map(|protocol| {
            let query =
                [InRange(Destination, DOCKER_DNS.into()), InRange(Source, self.own.into()), ToPort(protocol, 53)];
            rule(&query, DnatToAddress(self.gateway.into()), "the engine's resolver knows one node only")
        });
        let mut output = Vec::from(to_resolver);
        let mut postrouting = Vec::new();
        for (stale, redirect) in &self.redirects {
            let to_stale = [InRange(Destination, (*stale).into())];
            match *redirect {
                Redirect::To(target) => {
                    output.extend(self.dual_stack(rule(
                        &to_stale,
                        DnatToAddress(target.into()),
                        "its name leads elsewhere now",
                    )));
                    // Masquerade, because the source address was selected for the stale address, whose subnet may no
                    // longer belong to the target's network.
                    if !self.has_one_address {
                        let redirected = [InRange(Destination, target.into()), Translated];
                        postrouting.extend(self.dual_stack(rule(
                            &redirected,
                            Masquerade,
                            "the source in the network of the target",
                        )));
                    }
                }
                Redirect::Nowhere => {
                    output.extend(self.dual_stack(rule(&to_stale, Drop, "another replica has this address now")))
                }
            }
        }
        let mut chains =
            vec![Chain::before_engine("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST, output)];
        if !postrouting.is_empty() {
            let hook = libc::NF_INET_POST_ROUTING;
            let priority = libc::NF_IP_PRI_NAT_SRC;
            chains.push(Chain::before_engine("srcnat", "nat", hook, priority, postrouting));
        }
        if !self.lost.is_empty() {
            // Let outgoing resets pass: a peer that recovers must learn that this end is closed, even before this node
            // notices the recovery.
            let reject = |range: &Ipv4Net| {
                self.dual_stack(rule(&[InRange(Destination, *range), Tcp, WithoutReset], ResetTcp, "its peer is lost"))
            };
            let (hook, priority) = (libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_FILTER);
            chains.push(Chain::before_engine(
                "lost",
                "filter",
                hook,
                priority,
                self.lost.iter().flat_map(reject).collect(),
            ));
        }
        Table { sets: Vec::new(), chains }
    }

    fn dual_stack(&self, rule: Rule) -> Vec<Rule> {
        let mut rules = Vec::from_iter(self.ipv6_ranges.iter().map(|range| rule.for_ipv6(*range)));
        rules.push(rule);
        rules
    }

    /// Whether a UDP flow goes to a different destination than a new flow would.
    fn is_stale(&self, flow: &Flow) -> bool {
        let ends = [flow.original_dst, flow.translated_dst].map(|end| ipv4_in(&self.ipv6_ranges, end.ip()));
        let [Some(original_dst), Some(translated_dst)] = ends else { return false };
        let is_in_cluster = |address: Ipv4Addr| self.inside.iter().any(|range| range.contains(&address));
        match self.redirects.get(&original_dst) {
            Some(redirect) => *redirect != Redirect::To(translated_dst),
            None => {
                let was_redirected = original_dst != translated_dst && is_in_cluster(translated_dst);
                let is_query = original_dst == DOCKER_DNS;
                was_redirected && !is_query
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::testing::Namespace;

    #[test]
    fn idle_connections_to_lost_addresses_are_reset_and_no_others() {
        let name = "idle_connections_to_lost_addresses_are_reset_and_no_others";
        let (Some(caller), Some(servers)) = (Namespace::new(name), Namespace::new(name)) else { return };
        caller.shell(&format!(
            "ip link add eth0 type veth peer eth0 netns {}; ip address add 10.244.0.2/26 dev eth0; ip link set eth0 up
             ip route add default via 10.244.0.1; ip address add fd6a:6163:6f00::af4:2/122 dev eth0 nodad
             ip route add default via fd6a:6163:6f00::af4:1",
            servers.path()
        ));
        servers.shell("ip link set eth0 up; for own in 0.1/26 1.2 2.2; do ip address add 10.244.$own dev eth0; done");
        servers.shell("for own in 1/122 102 202; do ip address add fd6a:6163:6f00::af4:$own dev eth0 nodad; done");
        let listener = servers.inside(|| TcpListener::bind("[::]:80")).unwrap();
        let [dead, alive, redirected_to_dead, redirected_to_alive] =
            [(1, 2), (2, 2), (3, 2), (1, 3)].map(|(block, host)| Ipv4Addr::new(10, 244, block, host));
        let mut rules = ContainerRules {
            own: Ipv4Addr::new(10, 244, 0, 2),
            gateway: Ipv4Addr::new(10, 244, 0, 1),
            has_one_address: true,
            redirects: [(redirected_to_dead, Redirect::To(dead)), (redirected_to_alive, Redirect::To(alive))].into(),
            lost: BTreeSet::new(),
            in_doubt: BTreeSet::new(),
            inside: vec!["10.244.0.0/16".parse().unwrap()],
            ipv6_ranges: [Ipv6Range::DEFAULT].into(),
        };
        caller.inside(|| rules.apply()).unwrap();
        // Applications such as the JVM use IPv6 sockets for IPv4 too.
        let targets = [
            dead.into(),
            alive.into(),
            redirected_to_dead.into(),
            redirected_to_alive.into(),
            dead.to_ipv6_mapped().into(),
            Ipv6Range::DEFAULT.address(redirected_to_dead).into(),
            Ipv6Range::DEFAULT.address(redirected_to_alive).into(),
        ];
        let connect = |target: std::net::IpAddr| {
            let target = std::net::SocketAddr::from((target, 80));
            let socket = caller.inside(|| Socket::new(Domain::for_address(target), Type::STREAM, None)).unwrap();
            socket.connect(&target.into()).unwrap();
            (TcpStream::from(socket), listener.accept().unwrap().0)
        };
        let connections = targets.map(connect);

        rules.lost.insert("10.244.1.0/24".parse().unwrap());
        rules.in_doubt = rules.lost.clone();
        caller.inside(|| rules.apply()).unwrap();
        servers.inside(|| reset::trigger_challenge_acks(|_| true)).unwrap();
        let are_servers_reset = connections.each_ref().map(|(_, server)| server.take_error().unwrap().is_some());
        assert_eq!(
            are_servers_reset,
            [true, false, true, false, true, true, false],
            "the lost end is back, and still counts as lost"
        );
        let reads = connections.map(|(mut client, mut server)| {
            client.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            let is_reset = client.take_error().unwrap().is_some_and(|error| error.kind() == ErrorKind::ConnectionReset);
            let _fails_after_a_reset = server.write_all(b"x");
            (is_reset, client.read(&mut [0]).unwrap())
        });
        assert_eq!(reads, [(true, 0), (false, 1), (true, 0), (false, 1), (true, 0), (true, 0), (false, 1)]);
        let attempt = |target| caller.inside(|| TcpStream::connect((target, 80))).err().map(|error| error.kind());
        assert_eq!([dead, redirected_to_alive].map(attempt), [Some(ErrorKind::ConnectionRefused), None]);
        rules.lost.clear();
        caller.inside(|| rules.apply()).unwrap();
        assert_eq!(attempt(dead), None, "its node is back");
    }

    #[test]
    fn a_flow_is_stale_when_a_new_one_would_go_elsewhere() {
        let inside = |last| Ipv4Addr::new(10, 244, 0, last);
        let rules = ContainerRules {
            own: inside(2),
            gateway: inside(1),
            has_one_address: true,
            redirects: [(inside(3), Redirect::To(inside(4))), (inside(5), Redirect::Nowhere)].into(),
            lost: BTreeSet::new(),
            in_doubt: BTreeSet::new(),
            inside: vec!["10.244.0.0/16".parse().unwrap()],
            ipv6_ranges: [Ipv6Range::DEFAULT].into(),
        };
        for (original_dst, translated_dst, is_stale) in [
            (inside(3), inside(4), false),
            (inside(3), inside(3), true),
            (inside(5), inside(5), true),
            (inside(6), inside(6), false),
            // Its redirect was removed.
            (inside(6), inside(4), true),
            (DOCKER_DNS, inside(1), false),
            // A process in the container has translated it.
            (inside(6), Ipv4Addr::LOCALHOST, false),
        ] {
            let [original_dst, translated_dst] =
                [original_dst, translated_dst].map(|address| std::net::SocketAddr::from((address, 53)));
            assert_eq!(
                rules.is_stale(&Flow { original_dst, translated_dst }),
                is_stale,
                "{original_dst} {translated_dst}"
            );
        }
    }
}
