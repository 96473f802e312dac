//! Creates and verifies the cluster's certificates and tokens, encrypts secrets, and builds every TLS configuration.
//!
//! Invariants:
//! - No other crate builds a TLS configuration; `clippy.toml` and a policy test enforce this. Every configuration for
//!   cluster connections verifies the peer against the cluster CA. The `Web…` types are for the ingress (the built-in
//!   reverse proxy) and ACME.
//! - Private keys, tokens and data keys are zeroized on drop, and never appear in `Debug` or `Display` output. Copies
//!   that the TLS and certificate libraries keep for signing are not zeroized.
//! - This crate makes no membership or authorization decisions. A [`RemoteIdentity`] only identifies the subject of a
//!   verified certificate: on every call, the caller checks the node ID, public key, expiry and incarnation ID (which
//!   changes on every cluster recovery or restore) against the cluster state.
//! - The clock is a parameter ([`WallClock`]); pure functions take `now_ms`, in milliseconds since the Unix epoch.
//!
//! The crate has no tasks or channels. Handshakes have a timeout. [`NodeDirectory`] blocks for a few disk syncs, so use
//! it only during startup or on a blocking thread.

mod authority;
mod certificate;
mod clock;
mod encryption;
mod files;
mod hash;
mod hexadecimal;
mod key;
mod login_code;
mod node_id;
mod random;
mod renewal;
mod replace;
mod request;
mod subject;
mod tls;
mod token;
mod web;

#[cfg(test)]
mod fixture;

pub use authority::{
    Authority, AuthorityError, CA_VALIDITY, MAX_VALIDITY, MIN_BACKDATING, NodeGrant, OperatorGrant, SignError,
};
pub use certificate::{Certificate, CertificateError, CertificateInfo};
pub use clock::{SystemWallClock, WallClock};
pub use encryption::{
    Ciphertext, DataKey, DataKeyCopy, EncryptionContext, EncryptionError, EncryptionPublicKey, EncryptionSecretKey,
    KeyCopyError, Keyring, RecoveryKey, RecoveryKeyError,
};
pub use files::{FileError, InstalledCertificate, JoinRecord, JoinedNode, NodeDirectory};
pub use hash::{Fingerprint, PublicKeyHash};
pub use hexadecimal::InvalidHex;
pub use key::{KeyError, PrivateKey};
pub use login_code::LoginCode;
pub use node_id::{NodeIdError, load_node_id, load_or_create_node_id};
pub use random::RandomError;
pub use renewal::{RenewalReason, renewal_reason};
pub use request::{CertificateRequest, RequestError, RequestNames};
pub use subject::{InvalidSubject, Subject};
pub use tls::{
    AcceptError, Acceptor, ClientHello, ClientOptions, ConfigError, ConnectError, Connector, Credential,
    CredentialError, EXPIRED_NODE_GRACE, ExpectedNode, HelloReader, InvalidNodeName, LiveAuthorities, LiveCredential,
    NodeName, RemoteIdentity, ServerOptions, SessionTickets, TlsStream, Trust, VerifyError, WebAcceptor, WebConnector,
    WebStream,
};
pub use token::{InvalidJoinToken, InvalidToken, JoinSecret, JoinToken, OperatorToken, TokenHash};
pub use web::{WebCertificate, WebCertificateInfo, WebError};
