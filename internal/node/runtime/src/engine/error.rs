//! Defines and classifies the errors of Docker calls.

use jaco_types::{ErrorCode, UserError};

/// Substrings of Docker and registry errors that mean a pull will keep failing. The status codes do not distinguish
/// this from a registry outage.
const IMAGE_NOT_FOUND_ERRORS: [&str; 4] =
    ["manifest unknown", "not found", "does not exist", "invalid reference format"];

/// Substrings that mean a registry requires credentials, or different ones. Docker Hub also reports this for a
/// repository that does not exist.
const AUTH_ERRORS: [&str; 5] =
    ["no basic auth credentials", "access denied", "access forbidden", "unauthorized", "authorization failed"];

/// Substrings of Docker errors that mean a container will be rejected again.
const INVALID_CONTAINER_ERRORS: [&str; 8] = [
    "port is already allocated",
    "address already in use",
    "executable file not found",
    "no such file or directory",
    "permission denied",
    "no command specified",
    "sysctl ",
    "/proc/sys/",
];

/// Why a call to Docker failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// Docker did not accept the connection, or the connection broke.
    #[error("cannot connect to the Docker daemon at {socket}: {reason}")]
    Unreachable {
        /// Path of the socket.
        socket: String,
        /// The cause, as reported by the operating system.
        reason: String,
    },
    /// Docker did not respond in time.
    #[error("Docker operation \"{operation}\" timed out after {seconds} s")]
    Timeout {
        /// The call.
        operation: String,
        /// The timeout in seconds.
        seconds: u64,
    },
    /// The object does not exist.
    #[error("{message}")]
    NotFound {
        /// Docker's message.
        message: String,
    },
    /// The state of the object does not allow the call, or its name is taken.
    #[error("{message}")]
    Conflict {
        /// Docker's message.
        message: String,
    },
    /// Docker rejected the call or failed to execute it.
    #[error("{message}")]
    Rejected {
        /// The HTTP status, or 0 if the error arrived within a stream.
        status: u16,
        /// Docker's message.
        message: String,
    },
    /// Docker's response could not be parsed.
    #[error("invalid response from Docker to \"{operation}\": {reason}")]
    Invalid {
        /// The call.
        operation: String,
        /// What is wrong with the response.
        reason: String,
    },
}

impl EngineError {
    /// The status of a pull that JACO aborted to keep Docker's disk from filling up.
    pub(crate) const INSUFFICIENT_STORAGE: u16 = 507;

    /// Whether Docker itself is unreachable, as opposed to rejecting this call.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, EngineError::Unreachable { .. })
    }

    /// Whether Docker rejected a network because its subnet overlaps another network's.
    pub fn is_overlap(&self) -> bool {
        match self {
            EngineError::Rejected { message, .. } | EngineError::Conflict { message } => message.contains("overlap"),
            EngineError::Unreachable { .. }
            | EngineError::Timeout { .. }
            | EngineError::NotFound { .. }
            | EngineError::Invalid { .. } => false,
        }
    }

    /// Whether a pull failed for a reason that a retry will not fix: the image name, the credentials or disk space.
    pub fn is_image_unavailable(&self) -> bool {
        self.is_rejection_with(&IMAGE_NOT_FOUND_ERRORS) || self.is_auth_failure() || self.is_out_of_space()
    }

    /// Whether a pull was aborted because the image does not fit on Docker's disk.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, EngineError::Rejected { status: EngineError::INSUFFICIENT_STORAGE, .. })
    }

    /// Whether a pull failed because the registry credentials are missing or wrong.
    pub fn is_auth_failure(&self) -> bool {
        // GHCR only reports `denied`. Elsewhere in a message, that word can also refer to files and sockets.
        let is_bare_denied = |message: &str| message.lines().any(|line| line.rsplit(": ").next() == Some("denied"));
        self.is_rejection_with(&AUTH_ERRORS)
            || matches!(self, EngineError::Rejected { message, .. } if is_bare_denied(message))
    }

    /// Whether a create or start call failed because of the container's settings, so a retry will fail too.
    pub fn is_container_invalid(&self) -> bool {
        self.is_rejection_with(&INVALID_CONTAINER_ERRORS)
    }

    /// Whether a start failed on state that a crash of Docker or containerd left behind under this container ID. Every
    /// later start of that container would fail in the same way.
    pub fn is_stale_state(&self, container: &str) -> bool {
        let of_container =
            [": already exists", "\": already exists", ": file exists"].map(|end| format!("{container}{end}"));
        self.is_rejection_with(&of_container.each_ref().map(String::as_str))
            || self.is_rejection_with(&["container with id exists", "container with given id already exists"])
    }

    /// Whether Docker has lost a container's writable layer, as after a power failure. It can then only remove the container.
    pub fn is_layer_lost(&self) -> bool {
        self.is_rejection_with(&["rwlayer of container"])
    }

    fn is_rejection_with(&self, substrings: &[&str]) -> bool {
        match self {
            EngineError::Rejected { message, .. }
            | EngineError::Conflict { message }
            | EngineError::NotFound { message } => {
                let message = message.to_lowercase();
                substrings.iter().any(|part| message.contains(part))
            }
            EngineError::Unreachable { .. } | EngineError::Timeout { .. } | EngineError::Invalid { .. } => false,
        }
    }

    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, EngineError::NotFound { .. })
    }
}

impl From<EngineError> for UserError {
    fn from(error: EngineError) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permanent_errors_are_distinguished_from_transient_ones() {
        let rejected = |message: &str| EngineError::Rejected { status: 500, message: message.to_owned() };
        for (message, is_permanent) in [
            ("manifest for nginx:1.277 not found: manifest unknown", true),
            ("pull access denied for x/y, repository does not exist", true),
            ("dial tcp: lookup registry-1.docker.io: no such host", false),
            ("toomanyrequests: You have reached your pull rate limit", false),
        ] {
            assert_eq!(rejected(message).is_image_unavailable(), is_permanent, "{message}");
        }
        for (message, is_auth_error) in [
            ("Head \"https://ghcr.io/v2/acme/app/manifests/1\": denied: denied", true),
            ("error from registry: denied\n", true),
            ("mkdir /var/lib/docker/tmp: permission denied", false),
        ] {
            assert_eq!(rejected(message).is_auth_failure(), is_auth_error, "{message}");
        }
        for of_sysctl in [
            "sysctl \"net.core.somaxconn\" not allowed in host network namespace",
            "sysctl \"vm.max_map_count\" is not in a separate kernel namespace",
            "write /proc/sys/net/core/somaxconn: invalid argument",
        ] {
            assert!(rejected(of_sysctl).is_container_invalid(), "{of_sysctl}");
        }
        assert!(rejected("Bind for 0.0.0.0:80 failed: port is already allocated").is_container_invalid());
        assert!(rejected("exec: \"strat\": executable file not found in $PATH").is_container_invalid());
        let unreachable =
            EngineError::Unreachable { socket: "/run/docker.sock".into(), reason: "permission denied".into() };
        assert!(!unreachable.is_container_invalid());
    }
}
