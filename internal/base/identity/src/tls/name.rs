//! Matches the name or address that a client expects against a node certificate.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;

use super::verify_error::VerifyError;
use crate::certificate::CertificateInfo;

/// The hostname or IP address by which a client identifies a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeName(ServerName<'static>);

/// The input is neither a hostname nor an IP address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{given:?} is not a valid hostname or IP address")]
pub struct InvalidNodeName {
    /// The input, truncated to 80 characters.
    pub given: String,
}

impl NodeName {
    /// Parses the host of `host:port`. An IPv6 address must be in brackets.
    pub fn of_server(server: &str) -> Result<NodeName, InvalidNodeName> {
        match server.parse::<SocketAddr>() {
            // Drop the zone of a link-local address: it names a local interface, so no certificate contains it.
            Ok(address) => Ok(NodeName::from(address.ip())),
            Err(_) => server.rsplit_once(':').map_or(server, |(host, _port)| host).parse(),
        }
    }

    /// Rejects a certificate that lacks this name, using the TLS library's matching rules.
    pub(super) fn check(&self, certificate: &ParsedCertificate<'_>, info: &CertificateInfo) -> Result<(), VerifyError> {
        verify_server_name(certificate, &self.0).map_err(|_| {
            let addresses = info.addresses.iter().map(ToString::to_string);
            VerifyError::NameMismatch {
                expected: self.to_string(),
                found: info.names.iter().cloned().chain(addresses).collect(),
            }
        })
    }
}

impl From<IpAddr> for NodeName {
    fn from(address: IpAddr) -> NodeName {
        // ::ffff:10.0.0.1 is another spelling of 10.0.0.1.
        NodeName(ServerName::from(address.to_canonical()))
    }
}

impl FromStr for NodeName {
    type Err = InvalidNodeName;

    fn from_str(text: &str) -> Result<NodeName, InvalidNodeName> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(NodeName::from(address));
        }
        let name = ServerName::try_from(text.to_owned());
        name.map(NodeName).map_err(|_| InvalidNodeName { given: text.chars().take(80).collect() })
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.to_str())
    }
}
