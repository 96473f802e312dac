//! Reads the routes in the main table and in Tailscale's table, and reconciles JACO's own routes in them.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::{CREATE, DUMP, IPV4, IPV6, Message, REPLACE, Received, Socket, bytes, family, if_present, nested, octets};

/// The protocol number that identifies JACO's routes: `ip route show proto 74`.
const PROTOCOL: u8 = 74;
/// The table in which Tailscale installs accepted routes and its exit node. Its rule takes precedence over the main
/// table.
const TAILSCALE_TABLE: u8 = 52;
/// Size of `struct rtmsg`.
const HEADER: usize = 12;
const RTAX_MTU: u16 = 2;
/// The same in every network namespace.
const LOOPBACK_INDEX: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) to: IpNet,
    pub(crate) metric: u32,
    pub(crate) next: NextHop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextHop {
    Link {
        index: u32,
        source: Option<Ipv4Addr>,
        mtu: Option<u32>,
    },
    Gateway(IpAddr),
    Unreachable,
    /// A `throw` route in Tailscale's table, which passes the lookup on to the main table.
    BypassTailscale,
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub(crate) owned: BTreeSet<Route>,
    /// The routes in the main table that JACO did not create.
    pub(crate) foreign: Vec<Route>,
    /// The ranges that Tailscale routes.
    pub(crate) tailscale: Vec<IpNet>,
}

impl Socket {
    pub(crate) fn routes(&self) -> io::Result<Routes> {
        // Without a family, the kernel lists them all.
        let header = vec![0; HEADER];
        let responses =
            self.call(&[Message { kind: libc::RTM_GETROUTE, flags: DUMP, header, attributes: Vec::new() }])?;
        let mut routes = Routes::default();
        for ListedRoute { route, protocol, table } in responses.iter().filter_map(|body| read(Received(body))) {
            if protocol == PROTOCOL {
                routes.owned.insert(route);
            } else if table == libc::RT_TABLE_MAIN {
                routes.foreign.push(route);
            } else if route.next != NextHop::BypassTailscale {
                routes.tailscale.push(route.to);
            }
        }
        Ok(routes)
    }

    /// Replaces JACO's routes with exactly these. A route that the kernel rejects does not block the others.
    pub(crate) fn set_routes(&self, desired: &BTreeSet<Route>) -> io::Result<()> {
        let found = self.routes()?.owned;
        let mut result = Ok(());
        for route in desired.difference(&found) {
            result = result.and(self.call(&[message(libc::RTM_NEWROUTE, CREATE | REPLACE, route)]).map(drop));
        }
        let was_replaced = |old: &Route| {
            desired.iter().any(|new| (new.to, new.metric, new.table()) == (old.to, old.metric, old.table()))
        };
        for route in found.difference(desired).filter(|route| !was_replaced(route)) {
            result = result.and(if_present(self.call(&[message(libc::RTM_DELROUTE, 0, route)])).map(drop));
        }
        result
    }

    /// Sets `source` as the source address of all packets to a loopback address.
    pub(crate) fn set_source_towards(&self, to: Ipv4Addr, source: Ipv4Addr) -> io::Result<()> {
        let attributes = vec![
            bytes(libc::RTA_DST, to.octets()),
            bytes(libc::RTA_OIF, LOOPBACK_INDEX.to_ne_bytes()),
            bytes(libc::RTA_PREFSRC, source.octets()),
        ];
        let route_fields = [libc::RT_TABLE_LOCAL, PROTOCOL, libc::RT_SCOPE_HOST, libc::RTN_LOCAL];
        let header = [[IPV4, 32, 0, 0], route_fields, [0; 4]].concat();
        self.call(&[Message { kind: libc::RTM_NEWROUTE, flags: CREATE | REPLACE, header, attributes }]).map(drop)
    }
}

impl Route {
    fn table(&self) -> u8 {
        if self.next == NextHop::BypassTailscale { TAILSCALE_TABLE } else { libc::RT_TABLE_MAIN }
    }
}

struct ListedRoute {
    route: Route,
    /// The routing protocol number, which identifies the route's creator.
    protocol: u8,
    table: u8,
}

fn read(body: Received<'_>) -> Option<ListedRoute> {
    let [family, prefix, _source_prefix, _tos, table, protocol, _scope, kind] = body.array()?;
    // The kernel also lists cached entries for single addresses, such as their path MTU.
    if ![libc::RT_TABLE_MAIN, TAILSCALE_TABLE].contains(&table) || body.after(8).number()? & libc::RTM_F_CLONED != 0 {
        return None;
    }
    let attributes = body.after(HEADER);
    let next = match (attributes.get(libc::RTA_GATEWAY).ip(), attributes.get(libc::RTA_OIF).number()) {
        _ if kind == libc::RTN_THROW && table == TAILSCALE_TABLE => NextHop::BypassTailscale,
        // In IPv6, such a route names the loopback interface.
        _ if kind == libc::RTN_UNREACHABLE => NextHop::Unreachable,
        (Some(gateway), _) => NextHop::Gateway(gateway),
        (None, Some(index)) => NextHop::Link {
            index,
            source: attributes.get(libc::RTA_PREFSRC).address().filter(|_| family == IPV4),
            mtu: attributes.get(libc::RTA_METRICS).get(RTAX_MTU).number(),
        },
        (None, None) => NextHop::Unreachable,
    };
    let unspecified = match family {
        IPV4 => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IPV6 => Ipv6Addr::UNSPECIFIED.into(),
        _ => return None,
    };
    let to = IpNet::new(attributes.get(libc::RTA_DST).ip().unwrap_or(unspecified), prefix).ok()?;
    let metric = attributes.get(libc::RTA_PRIORITY).number().unwrap_or(0);
    Some(ListedRoute { route: Route { to, metric, next }, protocol, table })
}

fn message(kind: u16, flags: u16, route: &Route) -> Message {
    let mut attributes =
        vec![bytes(libc::RTA_DST, octets(route.to.network())), bytes(libc::RTA_PRIORITY, route.metric.to_ne_bytes())];
    let (scope, route_kind) = match route.next {
        NextHop::Link { index, source, mtu } => {
            attributes.push(bytes(libc::RTA_OIF, index.to_ne_bytes()));
            attributes.extend(source.map(|source| bytes(libc::RTA_PREFSRC, source.octets())));
            attributes.extend(mtu.map(|mtu| nested(libc::RTA_METRICS, [bytes(RTAX_MTU, mtu.to_ne_bytes())])));
            (libc::RT_SCOPE_LINK, libc::RTN_UNICAST)
        }
        NextHop::Gateway(gateway) => {
            attributes.push(bytes(libc::RTA_GATEWAY, octets(gateway)));
            (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST)
        }
        NextHop::Unreachable => (libc::RT_SCOPE_UNIVERSE, libc::RTN_UNREACHABLE),
        NextHop::BypassTailscale => (libc::RT_SCOPE_UNIVERSE, libc::RTN_THROW),
    };
    let header =
        [[family(route.to.addr()), route.to.prefix_len(), 0, 0], [route.table(), PROTOCOL, scope, route_kind], [0; 4]]
            .concat();
    Message { kind, flags, header, attributes }
}
