//! Detects open connections from other containers to a container that is about to stop.
//!
//! nginx marks an upstream as failed after one interrupted connection, and responds with 502 once all upstreams have
//! failed.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use jaco_state::View;
use jaco_types::{Ipv6Range, ReplicaDesired, ReplicaObserved, Subnet};
use serde::{Deserialize, Serialize};

use crate::local::{LocalContainer, ipv4_in};
use crate::tcp_sockets::{self, State, TcpSocket};

/// Maximum wait for the connections to close. A client's connection pool never closes them, so a service with such
/// clients always waits this long. A slower request can still finish during the container's stop grace period.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The source addresses from which other containers connect to a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Callers {
    subnets: Vec<Ipv4Net>,
    /// The container's own addresses, and the gateways from which the ingress connects.
    except: Vec<Ipv4Addr>,
    #[serde(default)]
    ipv6_ranges: BTreeSet<Ipv6Range>,
}

/// Returns the ID of the container that receives a replica's traffic.
fn serving_container<'a>(view: &'a View, replica: &ReplicaDesired) -> Option<&'a str> {
    view.get::<ReplicaObserved>(replica.id.as_str())?.serving(replica)?.0
}

/// Whether the DNS names of a container's service still resolve to it.
pub(crate) fn is_in_dns(view: &View, container: &str) -> bool {
    view.list::<ReplicaDesired>().any(|replica| serving_container(view, replica) == Some(container))
}

impl Callers {
    /// Returns `None` if the container is the only one that serves its service, because callers would then keep
    /// connecting to it.
    pub(crate) fn of(view: &View, container: &LocalContainer) -> Option<Self> {
        let (spec, service) = container.spec(view)?;
        let mut peers = view.replicas_of(&spec.name).filter(|replica| replica.service.as_str() == container.service);
        let has_serving_peer =
            peers.any(|replica| serving_container(view, replica).is_some_and(|other| other != container.id));
        if !has_serving_peer {
            return None;
        }
        let networks = spec.networks_of(service);
        let is_joined = |subnet: &&Subnet| networks.iter().any(|network| network.scope == subnet.scope);
        let (subnets, mut except): (Vec<_>, Vec<_>) =
            view.list::<Subnet>().filter(is_joined).map(|subnet| (subnet.cidr, subnet.gateway())).unzip();
        except.extend(container.addresses.values().flatten());
        let ipv6_ranges = view.list::<Subnet>().filter(is_joined).filter_map(|subnet| subnet.ipv6).collect();
        if subnets.is_empty() { None } else { Some(Callers { subnets, except, ipv6_ranges }) }
    }

    /// Blocks until no caller has a connection into the calling thread's network namespace, for at most [`DRAIN_TIMEOUT`].
    pub(crate) fn wait_for_disconnect(&self) -> io::Result<()> {
        let started = Instant::now();
        loop {
            if !self.are_connected(&tcp_sockets::list()?) || started.elapsed() >= DRAIN_TIMEOUT {
                return Ok(());
            }
            #[allow(clippy::disallowed_methods)]
            // This runs on a dedicated thread, and no event signals that a connection has closed.
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn are_connected(&self, sockets: &[TcpSocket]) -> bool {
        let listening: Vec<u16> =
            sockets.iter().filter(|socket| socket.state == State::Listening).map(|socket| socket.port).collect();
        let is_caller = |remote: Ipv4Addr| {
            !self.except.contains(&remote) && self.subnets.iter().any(|subnet| subnet.contains(&remote))
        };
        let mut open = sockets.iter().filter(|socket| [State::Established, State::SynReceived].contains(&socket.state));
        open.any(|socket| {
            listening.contains(&socket.port) && ipv4_in(&self.ipv6_ranges, socket.remote.ip()).is_some_and(is_caller)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::testing::{Namespace, TestCluster, service};

    #[test]
    fn callers_are_awaited_only_if_a_peer_replica_is_serving() {
        let callers_with = |replicas| {
            let cluster = TestCluster::new(2, "10.244.0.0/16");
            cluster.run(jaco_testkit::deployment_spec("shop", [("web", service(replicas, "{}"))]));
            let addresses = [("net".to_owned(), Some(cluster.address("shop-web-0")))].into();
            let container = LocalContainer { addresses, ..cluster.container("shop-web-0") };
            for observed in cluster.view().list::<ReplicaObserved>() {
                let container_id = Some(cluster.container(observed.id.as_str()).id);
                cluster.put(ReplicaObserved { container_id, ..observed.clone() });
            }
            assert!(is_in_dns(&cluster.view(), &container.id) && !is_in_dns(&cluster.view(), "other"));
            Callers::of(&cluster.view(), &container)
        };
        assert_eq!(callers_with(1), None);
        let Callers { subnets, except, .. } = callers_with(2).unwrap();
        assert_eq!(
            format!("{subnets:?} {except:?}"),
            "[10.244.0.0/26, 10.244.1.0/26] [10.244.0.1, 10.244.1.1, 10.244.0.2]"
        );
    }

    #[test]
    fn only_open_connections_from_other_containers_count() {
        let Some(namespace) = Namespace::new("only_open_connections_from_other_containers_count") else { return };
        let callers = |except: [u8; 4]| Callers {
            subnets: vec!["127.0.0.0/26".parse().unwrap()],
            except: vec![except.into()],
            ipv6_ranges: [Ipv6Range::DEFAULT].into(),
        };
        let are_connected = |except| {
            let sockets = namespace.inside(tcp_sockets::list).unwrap();
            callers(except).are_connected(&sockets)
        };
        for any in ["0.0.0.0:80", "[::]:81"] {
            let listener = namespace.inside(|| TcpListener::bind(any)).unwrap();
            assert!(!are_connected([0; 4]));
            let port = listener.local_addr().unwrap().port();
            let caller = namespace.inside(|| TcpStream::connect(("127.0.0.2", port))).unwrap();
            assert!(are_connected([0; 4]) && !are_connected([127, 0, 0, 1]), "{any}");
            drop((listener.accept().unwrap(), caller));
            assert!(!are_connected([0; 4]));
        }
    }
}
