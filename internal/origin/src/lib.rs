//! Downloads manifests and blobs from the registry that an image names: its origin.
//!
//! - A login goes only to the registry and to the token server that the registry names, and only after the registry has asked for it.
//! - Plain HTTP is used only for a registry that the engine lists as insecure. Certificates are always verified.
//! - No error contains a login, a token or the path of a redirect, which may be signed.
//! - Every wait, and everything that is kept in memory, has a limit.
//! - Nothing is checked against its digest: the caller must do that.
//!
//! There is no support for proxies, mirrors or client certificates. A registry that needs them is [`OriginError::Unreachable`].

mod challenge;
mod error;
mod expiring;
mod origin;
mod repository;
mod transport;

pub use error::OriginError;
pub use origin::{Login, Origin};
pub use repository::Repository;
