//! Defines the resolver's name table and looks up names in it. Does no I/O. All names in the table are lowercase.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use ipnet::Ipv4Net;
use jaco_types::{Ipv6Range, Protocol};
use serde::{Deserialize, Serialize};

use crate::local::ContainerInstance;

/// The domain under which cluster names also resolve.
pub(crate) const DOMAIN: &str = "jaco.internal";

#[derive(Debug, Default)]
pub(crate) struct NameTable {
    /// This node's containers, by each of their addresses.
    pub(crate) by_address: HashMap<Ipv4Addr, Arc<Client>>,
    /// This node's subnets by their first address, each with a fallback client for its unknown containers.
    pub(crate) by_subnet: BTreeMap<Ipv4Addr, (Ipv4Net, Arc<Client>)>,
    /// `<service>.<deployment>` of every service in the cluster.
    pub(crate) all_services: HashSet<String>,
    /// All address ranges of the cluster. Reverse lookups for them are never forwarded.
    pub(crate) cluster_ranges: Vec<Ipv4Net>,
    /// `abandoned` has the address blocks of the nodes that are down or evicted, whose replicas may have replacements
    /// on other nodes. It includes this node only while this node is evicted and its Docker daemon is unresponsive.
    /// `lost` has the blocks of those other nodes that also do not respond to pings.
    pub(crate) abandoned: Vec<Ipv4Net>,
    pub(crate) lost: Vec<Ipv4Net>,
    /// The blocks of the other nodes that are suspect or lost; see [`jaco_types::Reachability`].
    pub(crate) suspect_or_lost: BTreeSet<Ipv4Net>,
    /// The blocks of the other nodes, each with the version of its node's mesh record, which changes at every boot.
    pub(crate) boots: BTreeMap<Ipv4Net, u64>,
    /// When this node recovered from being down; `None` if that was long ago.
    pub(crate) recovered_at: Option<u64>,
    /// The IDs of all containers on this node; `None` until Docker has listed them.
    pub(crate) containers: Option<HashSet<String>>,
    /// The running containers.
    pub(crate) running: Vec<(ContainerInstance, Arc<Client>)>,
}

/// A container that sends DNS queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Client {
    /// The container ID; empty for an unknown container.
    pub(crate) container: String,
    pub(crate) deployment: String,
    pub(crate) service: String,
    pub(crate) replica: String,
    pub(crate) addresses: Vec<Ipv4Addr>,
    /// Its address and gateway in the network that has its default route.
    pub(crate) resolver_route: Option<(Ipv4Addr, Ipv4Addr)>,
    /// The zones (DNS names) of its networks, starting with the network that has its default route.
    #[serde(skip)]
    pub(crate) zones: Vec<Arc<Zone>>,
    /// Its `links`: service names by alias.
    pub(crate) links: HashMap<String, String>,
    /// Its `dns` setting; empty to use the node's upstream servers.
    pub(crate) upstreams: Vec<SocketAddr>,
    /// Its `dns_search` setting; empty to use the node's search domains.
    pub(crate) search: Vec<String>,
    /// Whether it has several networks, and JACO has not set the routes inside it yet. A connection opened in this
    /// state would use the wrong source address and hang.
    pub(crate) waits_for_routes: bool,
    /// Whether it is a sandbox, which has no zones and receives only upstream responses.
    pub(crate) is_sandbox: bool,
}

/// The DNS names in one network.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Zone {
    /// The network's subnet on this node.
    pub(crate) subnet: Ipv4Net,
    internal: bool,
    #[serde(default)]
    pub(crate) ipv6: Option<Ipv6Range>,
    services: Vec<Service>,
    /// For each name: indexes into `services`, each with the index of one replica, or `None` for all replicas.
    names: HashMap<String, Vec<(usize, Option<usize>)>>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) deployment: String,
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    /// Its static IPv6 address in the zone's network.
    #[serde(default)]
    pub(crate) ipv6_address: Option<Ipv6Addr>,
    pub(crate) replicas: Vec<Replica>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replica {
    pub(crate) id: String,
    pub(crate) index: String,
    /// Its address in the zone's network; `None` while it must not receive traffic.
    pub(crate) serving: Option<(Distance, Ipv4Addr)>,
    /// Its address while it is running but not serving.
    pub(crate) starting: Option<(Distance, Ipv4Addr)>,
    /// Its `hostname`, if that contains placeholders.
    pub(crate) hostname: Option<String>,
}

/// Where a replica runs, nearest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Distance {
    /// The querying container. An application that binds to its service name uses the first address.
    Own,
    Local,
    Remote,
    /// Its node is [`jaco_types::Reachability::Slow`].
    Slow,
    /// Its node is [`jaco_types::Reachability::Suspect`]. Its containers may still respond, so they are returned if no
    /// others are left.
    Unreachable,
}

/// A replica that a name resolves to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) service: &'a Service,
    pub(crate) replica: &'a Replica,
    pub(crate) distance: Distance,
    pub(crate) address: Ipv4Addr,
    pub(crate) ipv6_address: Option<Ipv6Addr>,
    /// Whether the name refers to this replica alone.
    pub(crate) is_replica_name: bool,
}

impl Target<'_> {
    pub(crate) fn full_name(&self) -> String {
        format!("{}.{}.{}.{DOMAIN}", self.replica.index, self.service.name, self.service.deployment)
    }
}

/// The replicas of one service that a name refers to, whether or not they have an address.
struct NameMatch<'a> {
    service: &'a Service,
    replicas: &'a [Replica],
    /// Whether the name refers to a single replica.
    is_replica_name: bool,
}

impl NameTable {
    pub(crate) fn add_client(&mut self, client: Client, instance: Option<ContainerInstance>) {
        let client = Arc::new(client);
        self.running.extend(instance.map(|instance| (instance, Arc::clone(&client))));
        self.by_address.extend(client.addresses.iter().map(|address| (*address, Arc::clone(&client))));
    }

    /// Returns the client with this source address and its subnet, or `None` for an unknown source.
    pub(crate) fn client(&self, source: Ipv4Addr) -> Option<(&Client, Ipv4Net)> {
        let (_, (subnet, fallback)) = self.by_subnet.range(..=source).next_back()?;
        // Unrelated sandboxes share a bridge and cannot spoof their source address, so each has its own quota.
        let own = if fallback.is_sandbox { source.into() } else { *subnet };
        subnet.contains(&source).then(|| (&**self.by_address.get(&source).unwrap_or(fallback), own))
    }
}

impl Zone {
    pub(crate) fn new(subnet: Ipv4Net, internal: bool, ipv6: Option<Ipv6Range>) -> Self {
        Zone { subnet, internal, ipv6, services: Vec::new(), names: HashMap::new() }
    }

    /// Each of the service's names also resolves with its deployment as a suffix, and with `network` if that is given.
    pub(crate) fn add<'a>(
        &mut self,
        service: Service,
        aliases: impl IntoIterator<Item = &'a String>,
        network: Option<&str>,
    ) {
        let service_names: BTreeSet<String> =
            aliases.into_iter().map(|alias| alias.to_ascii_lowercase()).chain([service.name.clone()]).collect();
        let replica_names = service.replicas.iter().enumerate().flat_map(|(position, replica)| {
            [format!("{}.{}", replica.index, service.name), replica.id.to_ascii_lowercase()]
                .into_iter()
                .chain(replica.hostname.clone())
                .map(move |name| (name, Some(position)))
        });
        for (name, replica) in service_names.into_iter().map(|name| (name, None)).chain(replica_names) {
            let suffixes = BTreeSet::from_iter(network.into_iter().chain([service.deployment.as_str()]));
            for name in suffixes.into_iter().map(|suffix| format!("{name}.{suffix}")).chain([name.clone()]) {
                self.names.entry(name).or_default().push((self.services.len(), replica));
            }
        }
        self.services.push(service);
    }

    fn target<'a>(
        &self,
        service: &'a Service,
        replica: &'a Replica,
        at: Option<(Distance, Ipv4Addr)>,
    ) -> Option<Target<'a>> {
        let (distance, address) = at?;
        let ipv6_address = self.ipv6.map(|range| range.container_address(service.ipv6_address, address));
        Some(Target { service, replica, distance, address, ipv6_address, is_replica_name: false })
    }

    /// Returns the replicas that a name refers to, for each service that has the name.
    fn matching(&self, name: &str) -> impl Iterator<Item = NameMatch<'_>> + use<'_> {
        self.names.get(name).into_iter().flatten().filter_map(|(service, replica)| {
            let service = self.services.get(*service)?;
            let replicas = match *replica {
                Some(position) => service.replicas.get(position..=position)?,
                None => &service.replicas[..],
            };
            Some(NameMatch { service, replicas, is_replica_name: replica.is_some() })
        })
    }
}

impl Client {
    /// Whether any of its networks can reach outside the cluster. This is assumed for a sandbox, because the firewall
    /// admits queries only from sandboxes with internet access.
    pub(crate) fn has_egress(&self) -> bool {
        self.is_sandbox || self.zones.iter().any(|zone| !zone.internal)
    }

    pub(crate) fn is_replica_of(&self, service: &Service) -> bool {
        service.name == self.service && service.deployment == self.deployment
    }

    /// Returns `<service>.<deployment>` for every service in its networks.
    pub(crate) fn service_names(&self) -> impl Iterator<Item = String> {
        let services = self.zones.iter().flat_map(|zone| &zone.services);
        services.map(|service| format!("{}.{}", service.name, service.deployment))
    }

    /// Whether a query from this subnet may be forwarded upstream. A container with external access sends its queries
    /// through a network that is not internal. A query from its address in an internal network is therefore not
    /// forwarded, because another container may have spoofed it.
    pub(crate) fn may_forward_from(&self, subnet: Ipv4Net) -> bool {
        let is_from_egress_network =
            self.is_sandbox || self.zones.iter().any(|zone| zone.subnet == subnet && !zone.internal);
        is_from_egress_network || !self.has_egress()
    }

    /// Returns the replicas that a name resolves to, nearest first, or `None` if none of the client's networks has the
    /// name.
    ///
    /// Names from the client's own deployment take precedence, so that another deployment in an external network cannot
    /// hijack them.
    pub(crate) fn resolve(&self, name: &str) -> Option<Vec<Target<'_>>> {
        let name = self.links.get(name).map_or(name, String::as_str);
        let in_own_deployment = |service: &Service| service.deployment == self.deployment;
        let in_named_deployment =
            |service: &Service| name.strip_suffix(&service.deployment).is_some_and(|rest| rest.ends_with('.'));
        let mut targets = self
            .search(name, in_own_deployment)
            .or_else(|| self.search(name, in_named_deployment))
            .or_else(|| self.search(name, |_| true))?;
        targets.sort_unstable_by_key(|target| (target.distance, target.address));
        targets.dedup_by_key(|target| target.address);
        let limit = targets.first().map_or(Distance::Remote, |nearest| nearest.distance.max(Distance::Remote));
        targets.retain(|target| target.distance <= limit);
        Some(targets)
    }

    /// Returns the targets from the first zone that has any.
    fn search(&self, name: &str, filter: impl Fn(&Service) -> bool) -> Option<Vec<Target<'_>>> {
        let mut found = None;
        for zone in &self.zones {
            let own = self.addresses.iter().find(|address| zone.subnet.contains(*address));
            for NameMatch { service, replicas, is_replica_name } in
                zone.matching(name).filter(|matching| filter(matching.service))
            {
                // Include starting replicas, or services whose health checks call each other would never become
                // healthy.
                let none_serving = replicas.iter().all(|replica| replica.serving.is_none());
                let location = |replica: &Replica| match own {
                    Some(own) if replica.id == self.replica => Some((Distance::Own, *own)),
                    Some(_) | None if none_serving => replica.starting,
                    Some(_) | None => replica.serving,
                };
                let targets = replicas.iter().filter_map(|replica| zone.target(service, replica, location(replica)));
                found.get_or_insert_with(Vec::new).extend(targets.map(|target| Target { is_replica_name, ..target }));
            }
            if found.as_ref().is_some_and(|targets| !targets.is_empty()) {
                break;
            }
        }
        found
    }

    /// Returns the replica with this address in one of the client's networks.
    pub(crate) fn reverse(&self, address: IpAddr) -> Option<Target<'_>> {
        let services = self.zones.iter().flat_map(|zone| zone.services.iter().map(move |service| (zone, service)));
        let mut targets = services.flat_map(|(zone, service)| {
            service.replicas.iter().filter_map(move |replica| zone.target(service, replica, replica.serving))
        });
        targets.find(|target| target.address == address || target.ipv6_address.is_some_and(|own| own == address))
    }
}
