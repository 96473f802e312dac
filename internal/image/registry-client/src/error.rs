//! Defines the download errors, each with a one-line message for users.

use std::time::Duration;

/// An error in downloading a manifest or blob from a registry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// `jacod` gets no response from the registry, its token server or its storage. Docker may still reach the registry
    /// through a proxy or a mirror.
    #[error("cannot reach registry {registry}: {reason}")]
    Unreachable {
        /// `host[:port]`.
        registry: String,
        /// The cause.
        reason: String,
    },
    /// The registry requires credentials, or rejects the given ones. Many registries also respond this way for a
    /// repository that does not exist.
    #[error("{registry} {reason}; check the image name, or run `jaco registry login {registry}`")]
    Unauthorized {
        /// `host[:port]`.
        registry: String,
        /// What was rejected, including the registry's own message.
        reason: String,
    },
    /// The repository, tag or digest does not exist.
    #[error("{repository} has no {reference}; check the image name and tag")]
    NotFound {
        /// `host/path`.
        repository: String,
        /// What was requested, such as `tag 1.2`.
        reference: String,
    },
    /// The registry is rate limiting, and asks for a longer delay than the client is willing to wait.
    #[error("{registry} is rate limiting requests: {reason}; try again in {}", humantime::format_duration(*.retry_after))]
    RateLimited {
        /// `host[:port]`.
        registry: String,
        /// The registry's response.
        reason: String,
        /// The remaining delay, in whole seconds.
        retry_after: Duration,
    },
    /// Any other failure.
    #[error("the download from {registry} failed: {reason}")]
    Other {
        /// `host[:port]`.
        registry: String,
        /// The cause.
        reason: String,
    },
}

impl RegistryError {
    /// Whether Docker should try the pull itself.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, RegistryError::Unreachable { .. })
    }
}
