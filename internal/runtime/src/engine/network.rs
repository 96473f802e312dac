//! Defines the networks of the engine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

/// A network of the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// Engine id.
    pub id: String,
    /// Name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Options of its driver.
    pub options: BTreeMap<String, String>,
    /// Its IPv4 range.
    pub subnet: Option<Ipv4Net>,
    /// The address of its bridge.
    pub gateway: Option<Ipv4Addr>,
    /// Whether the engine cuts it off from everything outside of this node.
    pub internal: bool,
    /// The ids of its running containers. A listing of networks leaves them out.
    pub containers: Vec<String>,
}

/// A bridge network that is to be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewNetwork {
    /// Name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Options of the bridge driver.
    pub options: BTreeMap<String, String>,
    /// Its range.
    pub subnet: Ipv4Net,
    /// The address of its bridge.
    pub gateway: Ipv4Addr,
}
