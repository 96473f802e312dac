//! Formats and parses the URI that identifies a certificate's subject: the CA, a node or an operator.
//!
//! - `jaco://<cluster id>/authority`
//! - `jaco://<cluster id>/node/<node id>?incarnation=<16 hexadecimal digits>`
//! - `jaco://<cluster id>/operator/<identity>?role=<role>`
//!
//! Issued certificates contain this format, so it must never change. Parsing is strict; a new kind of subject gets a
//! new path segment after the cluster ID.

use std::fmt;
use std::str::FromStr;

use jaco_types::{NodeId, OperatorName, Role};

const SCHEME: &str = "jaco://";

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// The cluster CA.
    Authority {
        /// UUID of the cluster.
        cluster_id: String,
    },
    /// A node.
    Node {
        /// UUID of the cluster.
        cluster_id: String,
        /// The node ID.
        node_id: NodeId,
        /// The cluster's incarnation ID at the time of signing: a random number that changes on every
        /// `jaco cluster recover` or `jaco restore`.
        incarnation: u64,
    },
    /// An operator.
    Operator {
        /// UUID of the cluster.
        cluster_id: String,
        /// The operator's name.
        identity: OperatorName,
        /// The role at the time of signing. The current role is in the operator's record.
        role: Role,
    },
}

/// The input is not a valid subject URI.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{given:?} does not identify a CA, a node or an operator")]
pub struct InvalidSubject {
    /// The input, truncated to 200 characters.
    pub given: String,
}

impl Subject {
    /// Returns the UUID of the subject's cluster.
    pub fn cluster_id(&self) -> &str {
        match self {
            Subject::Authority { cluster_id }
            | Subject::Node { cluster_id, .. }
            | Subject::Operator { cluster_id, .. } => cluster_id,
        }
    }
}

/// Returns whether `text` is a valid cluster ID for a certificate: 1 to 64 letters, digits and hyphens.
pub(crate) fn is_cluster_id(text: &str) -> bool {
    (1..=64).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Authority { cluster_id } => write!(f, "{SCHEME}{cluster_id}/authority"),
            Subject::Node { cluster_id, node_id, incarnation } => {
                write!(f, "{SCHEME}{cluster_id}/node/{node_id}?incarnation={incarnation:016x}")
            }
            Subject::Operator { cluster_id, identity, role } => {
                write!(f, "{SCHEME}{cluster_id}/operator/{identity}?role={role}")
            }
        }
    }
}

impl FromStr for Subject {
    type Err = InvalidSubject;

    fn from_str(text: &str) -> Result<Self, InvalidSubject> {
        let subject = parse(text).ok_or_else(|| InvalidSubject { given: text.chars().take(200).collect() })?;
        // Accept only the canonical form: reject a sign, uppercase digits or missing leading zeros.
        if subject.to_string() == text {
            Ok(subject)
        } else {
            Err(InvalidSubject { given: text.chars().take(200).collect() })
        }
    }
}

fn parse(text: &str) -> Option<Subject> {
    let (cluster_id, path) = text.strip_prefix(SCHEME)?.split_once('/')?;
    if !is_cluster_id(cluster_id) {
        return None;
    }
    let cluster_id = cluster_id.to_owned();
    if path == "authority" {
        return Some(Subject::Authority { cluster_id });
    }
    let (kind, rest) = path.split_once('/')?;
    let (name, query) = rest.split_once('?')?;
    match kind {
        "node" => {
            let node_id = NodeId::try_from(name.to_owned()).ok()?;
            let incarnation = u64::from_str_radix(query.strip_prefix("incarnation=")?, 16).ok()?;
            Some(Subject::Node { cluster_id, node_id, incarnation })
        }
        "operator" => {
            let identity = OperatorName::new(name).ok()?;
            let role = Role::parse(query.strip_prefix("role=")?)?;
            Some(Subject::Operator { cluster_id, identity, role })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
