//! Builds the TLS configurations for all connections. No other module may do so.
//!
//! [`web`] has the configurations for the ingress and ACME. For cluster connections:
//! - Only TLS 1.3 and HTTP/2 (ALPN `h2`) are allowed. Both sides are verified against the cluster CA. A client may omit
//!   its certificate only on the API port (bearer token, join).
//! - A client specifies the node that it expects ([`ExpectedNode`]). Nodes verify each other by ID, so they can use
//!   addresses that are not in the certificates. A client with a token verifies a name or address, which must be in the
//!   certificate: otherwise a stolen node key would be enough to impersonate any node and capture the token.
//! - Sessions are never resumed, because a resumed session would keep the identity of its original certificate after
//!   renewal or expiry. Connections are long-lived, so the cost of full handshakes is negligible.
//! - Each handshake reads the certificate from a [`LiveCredential`], so a renewal applies to new connections without
//!   affecting open ones.
//! - The trusted CAs can be replaced ([`LiveAuthorities`]). During a CA rotation, the cluster trusts both. Once the old
//!   CA is no longer trusted, connections that were verified against it are closed.
//! - In TLS 1.3, a client completes the handshake before the server has checked the client certificate. A rejected
//!   client finds out on its first read.

#![allow(clippy::disallowed_methods)] // The only place where TLS configurations are built.

mod accept;
mod any_server;
mod authorities;
mod connect;
mod credential;
mod name;
mod remote;
mod stream;
mod supported_versions;
mod tickets;
mod verify;
mod verify_error;
mod web;

pub use accept::{AcceptError, Acceptor, ServerOptions};
pub use authorities::LiveAuthorities;
pub use connect::{ClientOptions, ConnectError, Connector, Trust};
pub use credential::{Credential, CredentialError, LiveCredential};
pub use name::{InvalidNodeName, NodeName};
pub use remote::RemoteIdentity;
pub use stream::TlsStream;
pub use tickets::SessionTickets;
pub use verify::{EXPIRED_NODE_GRACE, ExpectedNode};
pub use verify_error::VerifyError;
pub use web::{ClientHello, HelloReader, WebAcceptor, WebConnector, WebStream};

use std::fmt;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

use crate::clock::WallClock;

/// The application protocol of every connection: HTTP/2.
const ALPN: &[u8] = b"h2";
/// The TLS library requires a server name. Only [`Connector::for_raft`] sends it, and it is never compared with a
/// certificate: [`ExpectedNode`] decides which server is accepted.
const SERVER_NAME: &str = "raft.jaco.internal";

/// Why a TLS configuration could not be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The supposed CA certificate belongs to a node or an operator.
    #[error("the certificate of {subject} is not a cluster CA certificate")]
    NotACa {
        /// The certificate's subject.
        subject: String,
    },
    /// The TLS library returned an error.
    #[error("cannot build the TLS configuration: {reason}")]
    Library {
        /// The library's error message.
        reason: String,
    },
}

/// Returns the crypto provider for all connections. Each configuration receives it explicitly; there is no process-wide
/// default.
#[expect(deprecated, reason = "`ring` has no post-quantum key exchange, but is smaller and faster (docs/adr/0017)")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Returns the provider for clients, which offers only X25519. A server would choose P-384 if it were offered, and that
/// is so slow that hundreds of reconnecting nodes overload a manager.
fn client_provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![rustls::crypto::ring::kx_group::X25519];
    Arc::new(CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(provider()) })
}

/// Adapts our clock to the TLS library's interface.
struct Time(Arc<dyn WallClock>);

impl TimeProvider for Time {
    fn current_time(&self) -> Option<UnixTime> {
        Some(unix_time(self.0.now_ms()))
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Time")
    }
}

fn unix_time(ms: u64) -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_millis(ms))
}

#[cfg(test)]
mod tests;
