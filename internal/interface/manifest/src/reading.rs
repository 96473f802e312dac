//! Parses typed fields of `jaco.yaml` and the compose file, and reports problems with their position.
//!
//! Every compose key has a support status in [`keys`], so that no key is silently ignored. Parsing continues after an
//! error, so that all problems are reported at once.

pub mod keys;
mod located;
pub(crate) mod read;
pub(crate) mod report;
pub(crate) mod scalar;
mod spelling;

/// Maximum number of published host ports per deployment.
pub const MAX_PORTS: usize = 1_000;

pub use scalar::parse_bool;
pub use spelling::nearest;
