//! Sets the rules inside the network namespace of a container: its redirects, and the way from 127.0.0.11 to the cluster's resolver.

use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use jaco_types::Protocol;
use serde::{Deserialize, Serialize};

use super::Firewall;
use super::conntrack::{self, Flow};
use super::expressions::Action::{DnatToAddress, Drop, Masquerade};
use super::expressions::Address::{Destination, Source};
use super::expressions::Match::{InRange, ToPort, Translated};
use super::expressions::rule;
use super::table::{Chain, Table};
use crate::dns::resolv_conf::OF_ENGINE;
use crate::netlink::Socket;
use crate::redirects::{Redirect, Redirects};

/// Everything that the rules of one container are made from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerRules {
    /// Its address in the network of its default route, and the gateway there.
    pub(crate) own: Ipv4Addr,
    pub(crate) gateway: Ipv4Addr,
    /// Whether `own` is its only address, and so the right source for any target.
    pub(crate) has_one_address: bool,
    pub(crate) redirects: Redirects,
    /// All addresses of the cluster.
    pub(crate) inside: Vec<Ipv4Net>,
}

impl ContainerRules {
    /// Puts the rules in force in the namespace of the calling thread.
    pub(crate) fn apply(&self) -> io::Result<()> {
        let firewall = Firewall::open()?;
        firewall.replace(&self.table()).map_err(io::Error::other)?;
        // A query from 127.0.0.1 could not leave the container.
        match Socket::routing()?.set_source_towards(OF_ENGINE, self.own) {
            // A sandbox such as gVisor has taken the address out of the namespace, and none of these rules concerns it.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return Ok(()),
            other => other?,
        }
        if let Err(error) = conntrack::expire_unanswered_syns() {
            tracing::warn!(%error, "cannot set the conntrack timeout: a pending connection will not follow a redirect");
        }
        conntrack::forget(&firewall.socket, |flow| self.is_stale(flow))
    }

    fn table(&self) -> Table {
        let to_resolver = [Protocol::Udp, Protocol::Tcp].map(|protocol| {
            let query =
                [InRange(Destination, OF_ENGINE.into()), InRange(Source, self.own.into()), ToPort(protocol, 53)];
            rule(&query, DnatToAddress(self.gateway), "the engine's resolver knows one node only")
        });
        let mut output = Vec::from(to_resolver);
        let mut postrouting = Vec::new();
        for (held, redirect) in &self.redirects {
            let to_held = [InRange(Destination, (*held).into())];
            match *redirect {
                Redirect::To(target) => {
                    output.push(rule(&to_held, DnatToAddress(target), "its name leads elsewhere now"));
                    // The source was chosen for the held address, whose subnet may have left the network of the target.
                    if !self.has_one_address {
                        let redirected = [InRange(Destination, target.into()), Translated];
                        postrouting.push(rule(&redirected, Masquerade, "the source in the network of the target"));
                    }
                }
                Redirect::Nowhere => output.push(rule(&to_held, Drop, "another replica has this address now")),
            }
        }
        let mut chains =
            vec![Chain::before_engine("output", "nat", libc::NF_INET_LOCAL_OUT, libc::NF_IP_PRI_NAT_DST, output)];
        if !postrouting.is_empty() {
            let hook = libc::NF_INET_POST_ROUTING;
            let priority = libc::NF_IP_PRI_NAT_SRC;
            chains.push(Chain::before_engine("srcnat", "nat", hook, priority, postrouting));
        }
        Table { sets: Vec::new(), chains }
    }

    /// Whether a UDP flow goes elsewhere than a new one would.
    fn is_stale(&self, flow: &Flow) -> bool {
        let asked = *flow.asked.ip();
        let reached = *flow.reached.ip();
        let is_inside = |address: Ipv4Addr| self.inside.iter().any(|range| range.contains(&address));
        match self.redirects.get(&asked) {
            Some(redirect) => *redirect != Redirect::To(reached),
            None => {
                let was_redirected = asked != reached && is_inside(reached);
                let is_query = asked == OF_ENGINE;
                was_redirected && !is_query
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddrV4;

    use super::*;

    #[test]
    fn a_flow_is_stale_when_a_new_one_would_go_elsewhere() {
        let inside = |last| Ipv4Addr::new(10, 244, 0, last);
        let rules = ContainerRules {
            own: inside(2),
            gateway: inside(1),
            has_one_address: true,
            redirects: [(inside(3), Redirect::To(inside(4))), (inside(5), Redirect::Nowhere)].into(),
            inside: vec!["10.244.0.0/16".parse().unwrap()],
        };
        for (asked, reached, is_stale) in [
            (inside(3), inside(4), false),
            (inside(3), inside(3), true),
            (inside(5), inside(5), true),
            (inside(6), inside(6), false),
            // Its redirect has ended.
            (inside(6), inside(4), true),
            (OF_ENGINE, inside(1), false),
            // A program in the container has translated it.
            (inside(6), Ipv4Addr::LOCALHOST, false),
        ] {
            let [asked, reached] = [asked, reached].map(|address| SocketAddrV4::new(address, 53));
            assert_eq!(rules.is_stale(&Flow { asked, reached }), is_stale, "{asked} {reached}");
        }
    }
}
