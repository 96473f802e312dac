//! Identifies the peer of a verified connection: a node, an operator, or a client without a certificate.

use jaco_types::{NodeId, OperatorName, Role};

use crate::certificate::Certificate;
use crate::hash::PublicKeyHash;
use crate::subject::Subject;

/// The subject of the certificate verified in the handshake. The node may have been removed or the operator revoked, so
/// the caller must check the cluster state, and compare `not_after_ms` with the clock while the connection is open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoteIdentity {
    /// A node.
    Node {
        /// The node ID.
        node_id: NodeId,
        /// Hash of the key that the peer proved it holds. The cluster state identifies a node by its ID and keys.
        public_key: PublicKeyHash,
        /// The cluster's incarnation ID at the time of signing: a random number that changes on every
        /// `jaco cluster recover` or `jaco restore`.
        incarnation: u64,
        /// Certificate expiry, in milliseconds since the Unix epoch.
        not_after_ms: u64,
        /// Whether the certificate was expired or not yet valid at the handshake. If so, the node may only request a
        /// renewal.
        expired: bool,
        /// Whether the certificate was issued to a worker, and therefore has no hostname.
        is_worker: bool,
    },
    /// An operator with a client certificate.
    Operator {
        /// The operator's name.
        identity: OperatorName,
        /// The role at the time of signing. The current role is in the operator's record.
        role: Role,
        /// Hash of the key that the peer proved it holds. The caller must reject a key that is not in the operator's
        /// record.
        public_key: PublicKeyHash,
        /// Certificate serial number, in lowercase hex.
        serial: String,
        /// Certificate expiry, in milliseconds since the Unix epoch.
        not_after_ms: u64,
    },
    /// The peer presented no certificate.
    None,
}

impl RemoteIdentity {
    /// Returns the identity in a verified certificate, or `None` for a CA, which never opens connections.
    pub(super) fn of(certificate: &Certificate, now_ms: u64) -> Option<RemoteIdentity> {
        let info = certificate.info();
        // Compare whole seconds, as the handshake does, so that both agree on whether the certificate has expired. The
        // result applies to the entire connection.
        let now = now_ms / 1000;
        match &info.subject {
            Subject::Authority { .. } => None,
            Subject::Node { node_id, incarnation, .. } => Some(RemoteIdentity::Node {
                node_id: *node_id,
                public_key: info.public_key,
                incarnation: *incarnation,
                not_after_ms: info.not_after_ms,
                expired: now > info.not_after_ms / 1000 || now < info.not_before_ms / 1000,
                is_worker: info.names.is_empty(),
            }),
            Subject::Operator { identity, role, .. } => Some(RemoteIdentity::Operator {
                identity: identity.clone(),
                role: *role,
                public_key: info.public_key,
                serial: info.serial.clone(),
                not_after_ms: info.not_after_ms,
            }),
        }
    }

    /// Returns the peer's node ID, if it is a node whose certificate was valid at the handshake.
    pub fn node_id(&self) -> Option<NodeId> {
        match self {
            RemoteIdentity::Node { node_id, expired: false, .. } => Some(*node_id),
            RemoteIdentity::Node { expired: true, .. } | RemoteIdentity::Operator { .. } | RemoteIdentity::None => None,
        }
    }
}
