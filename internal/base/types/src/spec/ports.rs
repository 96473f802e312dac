//! Defines published ports.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::ContainerSpec;
use super::serde_help::is_default;

/// The label with which a service asks for the PROXY protocol.
pub const PROXY_PROTOCOL_LABEL: &str = "jaco.io/proxy-protocol";

/// The transport protocol of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// `tcp` or `udp`.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        }
    }
}

/// The ingress's TCP ports. A service that publishes one receives the traffic that no route matches.
pub const HTTP_PORT: u16 = 80;
/// See [`HTTP_PORT`].
pub const HTTPS_PORT: u16 = 443;

/// Whether a published port is served by the ingress's listeners instead of a dedicated listener.
pub fn is_ingress_port(protocol: Protocol, host_port: u16) -> bool {
    protocol == Protocol::Tcp && matches!(host_port, HTTP_PORT | HTTPS_PORT)
}

/// A host port opened on every node and forwarded to a running replica.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublishedPort {
    /// Protocol.
    pub protocol: Protocol,
    /// Port on the nodes.
    pub host_port: u16,
    /// Port in the container.
    pub target: u16,
    /// Where and how the port is opened. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub binding: PortBinding,
}

/// Where and how a published port is opened. By default, the proxy serves it on all addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PortBinding {
    /// The host addresses, or none for all.
    #[serde(skip_serializing_if = "is_default")]
    pub addresses: Vec<IpAddr>,
    /// The end of a wide range, whose ports are the same on the host and in the container. It is always
    /// [`Forwarding::DirectOnly`], because a listener for each port would be too expensive.
    #[serde(skip_serializing_if = "is_default")]
    pub last_port: Option<u16>,
    /// How traffic reaches a replica.
    #[serde(skip_serializing_if = "is_default")]
    pub forwarding: Forwarding,
}

/// How the traffic to a published port reaches a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Forwarding {
    /// Through the proxy in the data plane, which hides the client address.
    #[default]
    Proxy,
    /// By DNAT to a replica on the same node, which preserves the client address, and otherwise through the proxy.
    Direct,
    /// Only by DNAT. The proxy listens on loopback at most, so that no failure can expose a hidden client.
    DirectOnly,
}

impl PortBinding {
    /// Returns the host ports, given the first.
    pub fn range(&self, host_port: u16) -> RangeInclusive<u16> {
        host_port..=self.last_port.unwrap_or(host_port)
    }

    /// Returns the text that follows the first host port in keys and messages.
    pub fn range_suffix(&self) -> String {
        self.last_port.map(|last| format!("-{last}")).unwrap_or_default()
    }

    /// Whether only clients on the node itself can connect.
    pub fn is_loopback(&self) -> bool {
        !self.addresses.is_empty() && self.addresses.iter().all(IpAddr::is_loopback)
    }
}

impl ContainerSpec {
    /// Whether a label has the value `"true"`, or a list of container ports such as `"443,8443"` that includes this one.
    pub fn label_selects_port(&self, label: &str, port: u16) -> bool {
        let includes_port =
            |ports: &String| ports == "true" || ports.split(',').any(|named| named.trim().parse() == Ok(port));
        self.labels.get(label).is_some_and(includes_port)
    }
}
