//! Downloads manifests and blobs from the registry that an image names: its origin.
//!
//! - A login goes only to the registry and to the token server that the registry names, and only after the registry has asked for it.
//! - Plain HTTP is used only for a registry that the engine lists as insecure. Certificates are always verified.
//! - No error contains a login, a token or the path of a redirect, which may be signed.
//! - Every wait, and everything that is kept in memory, has a limit.
//! - Nothing is checked against its digest: the caller must do that.
//!
//! There is no support for mirrors or client certificates. A registry that needs them is [`RegistryError::Unreachable`].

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
