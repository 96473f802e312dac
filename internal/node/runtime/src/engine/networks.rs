//! Defines the Docker calls that manage networks.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};

use super::{Call, Endpoint};

/// A Docker network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// The network ID.
    pub id: String,
    /// The network name.
    pub name: String,
    /// The network labels.
    pub labels: BTreeMap<String, String>,
    /// The driver options.
    pub options: BTreeMap<String, String>,
    /// The IPv4 subnet.
    pub subnet: Option<Ipv4Net>,
    /// The IP address of the bridge.
    pub gateway: Option<Ipv4Addr>,
    /// The IPv6 subnet.
    pub ipv6_subnet: Option<Ipv6Net>,
    /// Whether Docker isolates the network from everything outside this node.
    pub internal: bool,
    /// The IDs of the running containers in the network. Empty in network listings.
    pub containers: Vec<String>,
}

/// A bridge network to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewNetwork {
    /// The network name.
    pub name: String,
    /// The network labels.
    pub labels: BTreeMap<String, String>,
    /// Options of the bridge driver.
    pub options: BTreeMap<String, String>,
    /// The subnet.
    pub subnet: Ipv4Net,
    /// The IP address of the bridge.
    pub gateway: Ipv4Addr,
    /// The IPv6 subnet, and the bridge's address in it.
    pub ipv6: Option<(Ipv6Net, Ipv6Addr)>,
}

/// The part of [`super::Engine`] that manages networks.
pub trait EngineNetworks {
    /// Creates a network.
    fn create_network(&self, network: NewNetwork) -> Call<'_, ()>;
    /// Removes a network. Succeeds if it does not exist.
    fn remove_network<'a>(&'a self, network: &'a str) -> Call<'a, ()>;
    /// Inspects the network with exactly this name.
    fn network<'a>(&'a self, name: &'a str) -> Call<'a, Option<Network>>;
    /// Lists the networks with this label value.
    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Network>>;
    /// Lists all networks, including unmanaged ones.
    fn all_networks(&self) -> Call<'_, Vec<Network>>;
    /// Connects a container to a network.
    fn connect<'a>(&'a self, network: &'a str, container: &'a str, endpoint: Endpoint) -> Call<'a, ()>;
    /// Disconnects a running or stopped container from a network.
    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> Call<'a, ()>;
    /// Whether Docker uses the nftables firewall backend, available since version 29, instead of `iptables`.
    fn uses_nftables(&self) -> Call<'_, bool>;
}
