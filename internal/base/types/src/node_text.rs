//! Validates the strings that a node reports about itself, before they enter the cluster state.

use std::net::{IpAddr, SocketAddr};

/// Maximum length of a version, in bytes.
const MAX_VERSION_BYTES: usize = 64;

/// A self-reported field of a node's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeText {
    /// An IP address.
    Address,
    /// An IP address with a port.
    Endpoint,
    /// The daemon version.
    Version,
}

/// Why a self-reported value is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidNodeText {
    /// Not an IP address.
    #[error("it is not an IP address")]
    Address,
    /// Not an IP address with a port.
    #[error("it is not in the form address:port")]
    Endpoint,
    /// Not a version.
    #[error("a version must consist of at most {MAX_VERSION_BYTES} letters, digits and . + - _ ~")]
    Version,
}

impl NodeText {
    /// Validates a value.
    ///
    /// # Errors
    /// [`InvalidNodeText`], which does not include the rejected value.
    pub fn check(self, text: &str) -> Result<(), InvalidNodeText> {
        match self {
            NodeText::Address => text.parse::<IpAddr>().map(|_| ()).map_err(|_| InvalidNodeText::Address),
            NodeText::Endpoint => text.parse::<SocketAddr>().map(|_| ()).map_err(|_| InvalidNodeText::Endpoint),
            NodeText::Version => {
                let is_allowed_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".+-_~".contains(&byte);
                let is_valid = text.len() <= MAX_VERSION_BYTES && text.bytes().all(is_allowed_byte);
                if is_valid { Ok(()) } else { Err(InvalidNodeText::Version) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_endpoints_and_versions_are_accepted() {
        let long = "1".repeat(65);
        for (text, good, bad) in [
            (NodeText::Address, ["192.0.2.1", "2001:db8::1"], ["node-a", "192.0.2.1:7000"]),
            (NodeText::Endpoint, ["192.0.2.1:7000", "[2001:db8::1]:7001"], ["192.0.2.1", "node-a:7000"]),
            (NodeText::Version, ["1.2.3-rc.1+a~b_c", &long[1..]], [&long, "1.2\n3"]),
        ] {
            assert_eq!(good.map(|good| text.check(good)), [Ok(()), Ok(())]);
            assert!(bad.iter().all(|bad| text.check(bad).is_err()), "{bad:?}");
        }
    }
}
