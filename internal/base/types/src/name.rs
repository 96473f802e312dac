//! Defines names and IDs that are validated on construction.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Actor;

/// A name that failed validation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what} {given:?}: {rule}")]
pub struct InvalidName {
    /// The kind of name, such as "deployment name".
    pub what: &'static str,
    /// The rejected input, truncated to 80 characters.
    pub given: String,
    /// The violated rule, as a clause for the user.
    pub rule: &'static str,
}

impl From<InvalidName> for crate::UserError {
    fn from(error: InvalidName) -> Self {
        crate::UserError::new(crate::ErrorCode::ValidationFailed, error.to_string())
    }
}

macro_rules! name_type {
    ($(#[$doc:meta])* $type:ident, $what:literal, $rule:literal, $check:expr) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            /// Validates the name.
            pub fn new(text: impl Into<String>) -> Result<Self, InvalidName> {
                let text = text.into();
                let check: fn(&str) -> bool = $check;
                if check(&text) {
                    Ok($type(text))
                } else {
                    Err(InvalidName { what: $what, given: text.chars().take(80).collect(), rule: $rule })
                }
            }

            /// Returns the name as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $type {
            type Error = InvalidName;
            fn try_from(text: String) -> Result<Self, InvalidName> {
                $type::new(text)
            }
        }

        impl FromStr for $type {
            type Err = InvalidName;
            fn from_str(text: &str) -> Result<Self, InvalidName> {
                $type::new(text)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> String {
                name.0
            }
        }

        impl Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", self.0)
            }
        }
    };
}

name_type!(
    /// The name of a cluster secret.
    SecretName,
    "secret name",
    "it must consist of 1 to 128 letters, digits, `_`, `.` or `-`",
    is_compose_key
);

name_type!(
    /// A sandbox ID. It is random, so that the sandbox's URLs cannot be guessed.
    SandboxId,
    "sandbox ID",
    "it must consist of 20 lower-case letters and digits",
    |text| { text.len() == 20 && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()) }
);

impl SandboxId {
    /// Creates an ID from five bits of each random byte.
    pub fn of(random: [u8; 20]) -> SandboxId {
        const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
        SandboxId(random.iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)])).collect())
    }
}

name_type!(
    /// The name of a blob (a content-addressed file, such as a project archive): `<SHA-256>-<bytes>`.
    BlobId,
    "blob",
    "it must consist of a SHA-256 digest in lower-case hex, `-` and a size",
    |text| {
        let (digest, bytes) = text.split_once('-').unwrap_or_default();
        let parsed = hex::FromHex::from_hex(digest).ok().zip(bytes.parse().ok());
        parsed.is_some_and(|(digest, bytes)| BlobId::of(digest, bytes).0 == text)
    }
);

impl BlobId {
    /// Returns the ID of the content with this SHA-256 digest and size.
    pub fn of(digest: [u8; 32], bytes: u64) -> Self {
        BlobId(format!("{}-{bytes}", hex::encode(digest)))
    }

    /// Returns the size of the content.
    pub fn bytes(&self) -> u64 {
        self.0.split_once('-').and_then(|(_, bytes)| bytes.parse().ok()).unwrap_or_default()
    }
}

/// Whether the text is a valid Docker container name, `[A-Za-z0-9][A-Za-z0-9_.-]*`, of at most `max` bytes.
fn is_container_name(text: &str, max: usize) -> bool {
    text.len() <= max
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

/// Whether the text is a valid key under `services`, `networks` or `volumes` in a compose file: `[A-Za-z0-9._-]+`, at
/// most 128 bytes.
fn is_compose_key(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 128
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

/// Whether the text is a DNS hostname: labels of letters, digits and inner hyphens, at most 253 bytes. Underscores are
/// accepted, because real hostnames contain them.
fn is_hostname(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 253
        && text.split('.').all(|label| {
            !label.is_empty()
                && label.len() <= 63
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        })
}

name_type!(
    /// The name of a deployment, unique in the cluster.
    DeploymentName,
    "deployment name",
    "it must start with a letter or digit, contain only letters, digits, `_`, `.` or `-`, and have at most 63 \
     characters",
    |text| is_container_name(text, 63)
);
name_type!(
    /// A compose service key.
    ServiceName,
    "service name",
    "it must consist of 1 to 128 letters, digits, `_`, `.` or `-`",
    is_compose_key
);
name_type!(
    /// A compose network key; the implicit one is `default`.
    NetworkName,
    "network name",
    "it must consist of 1 to 128 letters, digits, `_`, `.` or `-`",
    is_compose_key
);
name_type!(
    /// A volume's key: its name under `volumes:` in the compose file, which may differ from its Docker name.
    VolumeName,
    "volume name",
    "it must consist of 1 to 128 letters, digits, `_`, `.` or `-`",
    is_compose_key
);
name_type!(
    /// A node's hostname, which is its name in the cluster.
    Hostname,
    "hostname",
    "it must be a DNS name of at most 253 characters, with labels of letters, digits and inner hyphens",
    is_hostname
);
name_type!(
    /// An entry of `public_names`: a name or address that clients use to reach a node, besides its hostname and its own
    /// addresses.
    PublicName,
    "public name",
    "it must be a DNS name or an IP address",
    |text| text.parse::<std::net::IpAddr>().is_ok() || is_hostname(text)
);
name_type!(
    /// A replica ID, which is also its container name: `<deployment>-<service>-<index or host>`.
    ReplicaId,
    "replica ID",
    "it must start with a letter or digit, contain only letters, digits, `_`, `.` or `-`, and have at most 255 \
     characters",
    |text| is_container_name(text, 255)
);
name_type!(
    /// The name of an operator identity, which tokens and client certificates are bound to.
    OperatorName,
    "identity",
    "it must start with a letter or digit, contain only letters, digits, `_`, `.`, `-` or `@`, have at most 63 \
     characters, and not be a reserved name (local, system, scheduler, rollout, runtime, ingress, discovery)",
    |text| {
        let without_at_signs: String = text.chars().map(|c| if c == '@' { '-' } else { c }).collect();
        let is_chosen =
            !OperatorName::is_reserved(text) && !text.starts_with('@') && is_container_name(&without_at_signs, 63);
        is_chosen || OperatorName::is_temporary(text)
    }
);

impl OperatorName {
    /// Whether this is the generated name of a token for an SSO login or a Git run. Such names are reserved.
    pub fn is_temporary(text: &str) -> bool {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-@:/+".contains(c);
        ["sso:", "git:"].iter().any(|prefix| text.starts_with(prefix))
            && text.len() <= 160
            && text.chars().all(is_allowed)
    }

    /// Whether a name is reserved for the system. Using it for an operator fails with `reserved_identity`.
    ///
    /// The reserved names are those that the audit log uses for daemon components, and every name that contains `:`.
    pub fn is_reserved(text: &str) -> bool {
        const OTHER_COMPONENTS: [&str; 3] = ["scheduler", "rollout", "discovery"];
        text.contains(':') || !matches!(Actor::from(text), Actor::Operator(_)) || OTHER_COMPONENTS.contains(&text)
    }
}

/// A domain that a route serves, in lower case. `*.example.org` matches every name exactly one label below
/// `example.org`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Domain(String);

impl Domain {
    /// Validates the domain, converts it to lower case, and removes a trailing dot.
    pub fn new(text: &str) -> Result<Self, InvalidName> {
        let normalized = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        if is_hostname(normalized.strip_prefix("*.").unwrap_or(&normalized)) {
            Ok(Domain(normalized))
        } else {
            Err(InvalidName {
                what: "domain",
                given: text.chars().take(80).collect(),
                rule: "it must be a DNS name of at most 253 characters, with labels of letters, digits and inner \
                       hyphens",
            })
        }
    }

    /// Returns the name after `*.`, or `None` if this is not a wildcard.
    pub fn wildcard_base(&self) -> Option<&str> {
        self.0.strip_prefix("*.")
    }

    /// Whether a certificate for this name is valid for `other`.
    pub fn covers(&self, other: &Domain) -> bool {
        self == other || other.0.split_once('.').is_some_and(|(_, base)| self.wildcard_base() == Some(base))
    }

    /// Whether this is `zone` or one of its subdomains.
    pub fn is_within(&self, zone: &str) -> bool {
        self.0.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }

    /// Returns the domain as a lower-case string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether the text is a single email address without a display name.
pub fn is_email_address(text: &str) -> bool {
    text.split_once('@').is_some_and(|(local, host)| {
        (1..=64).contains(&local.len())
            && local.chars().all(|c| c.is_ascii_graphic() && !matches!(c, '<' | '>' | ',' | ';' | '(' | ')' | '"'))
            && host.contains('.')
            && is_hostname(&host.to_ascii_lowercase())
    })
}

impl TryFrom<String> for Domain {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        Domain::new(&text)
    }
}

impl From<Domain> for String {
    fn from(domain: Domain) -> String {
        domain.0
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A node ID: 64 random bits, never reused. A node that loses its disk gets a new ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeId({self})")
    }
}

impl TryFrom<String> for NodeId {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        match (text.len(), u64::from_str_radix(&text, 16)) {
            (16, Ok(id)) => Ok(NodeId(id)),
            _ => Err(InvalidName {
                what: "node ID",
                given: text.chars().take(80).collect(),
                rule: "it must consist of 16 hexadecimal digits",
            }),
        }
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> String {
        id.to_string()
    }
}

impl ReplicaId {
    /// Returns the ID of replica `index` of a replicated service.
    pub fn indexed(deployment: &DeploymentName, service: &ServiceName, index: u32) -> Result<Self, InvalidName> {
        ReplicaId::new(format!("{deployment}-{service}-{index}"))
    }

    /// Returns the ID of a `global` service's replica on one host.
    pub fn global(deployment: &DeploymentName, service: &ServiceName, host: &Hostname) -> Result<Self, InvalidName> {
        ReplicaId::new(format!("{deployment}-{service}-{host}"))
    }

    /// Returns the ID of the replica's old copy: the record under which it keeps serving on its old node while it is
    /// rescheduled. The node also renames the old container to this ID.
    pub fn old_copy(&self) -> Result<Self, InvalidName> {
        ReplicaId::new(format!("{self}{OLD_COPY_SUFFIX}"))
    }

    /// Returns the ID of the replica's standby: the extra container that serves traffic while its node is unresponsive.
    pub fn standby(&self) -> Result<Self, InvalidName> {
        ReplicaId::new(format!("{self}.spare"))
    }
}

/// The ID suffix of old copies.
pub(crate) const OLD_COPY_SUFFIX: &str = ".old";

#[cfg(test)]
mod tests;
