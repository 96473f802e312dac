//! Downloads manifests and blobs from an image's upstream registry.
//!
//! - Credentials are sent only to the registry and to the token server that it specifies, and only after an
//!   authentication challenge.
//! - Plain HTTP is used only for a registry that Docker lists as insecure. Certificates are always verified.
//! - No error contains credentials, a token or the path of a redirect, which may be signed.
//! - Every wait has a timeout, and memory use is bounded.
//! - Digests are not verified: the caller must do that.
//!
//! Mirrors and client certificates are not supported. A registry that needs them fails with
//! [`RegistryError::Unreachable`].

mod challenge;
mod client;
mod download;
mod error;
mod expiring;
mod failure;
mod redirect;
mod repository;
mod requests;
#[cfg(test)]
mod tests;
mod token;
mod transport;
mod upstream;

pub use client::RegistryClient;
pub use download::Download;
pub use error::RegistryError;
pub use repository::Repository;
pub use upstream::{Login, Upstream};
