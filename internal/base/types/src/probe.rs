//! Defines the messages between `jaco` and `jacod probe`, which tests the network between servers before they become
//! nodes. The two may have different versions.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::Protocol;

/// Describes a server that could become a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The random text with which the server responds. A private address may belong to another host elsewhere.
    pub id: String,
    /// The name that the node would have.
    pub hostname: String,
    /// The addresses that it could use, best first.
    pub addresses: Vec<IpAddr>,
    /// The address that it uses if its configuration is not changed.
    pub default_address: Option<IpAddr>,
    /// The ports of the API, of the traffic between nodes, and of the mesh.
    pub ports: [(Protocol, u16); 3],
}

/// A port to test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The port's protocol.
    pub protocol: Protocol,
    /// The address and port.
    pub address: SocketAddr,
    /// The expected response. Empty for a node, which only accepts the connection.
    pub id: String,
}

/// A port that responded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The port.
    pub target: Target,
    /// The local address of a TCP connection.
    pub source: IpAddr,
}
