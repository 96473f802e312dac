//! Recognises causes of a failure that do not pass by themselves: a user has to change something first.

use jaco_types::ErrorCode;

/// Codes that always mean a lasting cause.
const LASTING: [ErrorCode; 6] = [
    ErrorCode::RestartExhausted,
    ErrorCode::BindSourceMissing,
    ErrorCode::PortConflict,
    ErrorCode::PrivilegeDenied,
    ErrorCode::ReservedPort,
    ErrorCode::SecretNotFound,
];

/// Parts of messages about an image that cannot be pulled later either. An unreachable registry is not among them.
const NO_IMAGE: [&str; 9] = [
    "no basic auth credentials",
    "manifest unknown",
    "not found",
    "does not exist",
    "access denied",
    "access forbidden",
    "unauthorized",
    "invalid reference format",
    "pull_policy is never",
];

/// Parts of messages about a container that the engine will refuse again.
const REFUSED: [&str; 9] = [
    "other driver_opts",
    "port is already allocated",
    "address already in use",
    "executable file not found",
    "no such file or directory",
    "permission denied",
    "no command specified",
    "does not exist on this node",
    "belongs to deployment",
];

/// Whether waiting longer is useless.
pub fn is_lasting(code: Option<&str>, message: Option<&str>) -> bool {
    let Some(code) = code.and_then(ErrorCode::parse) else { return false };
    let message = message.unwrap_or_default().to_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| message.contains(word));
    LASTING.contains(&code)
        || code == ErrorCode::ImagePullFailed && says(&NO_IMAGE)
        || code == ErrorCode::DockerError && says(&REFUSED)
        || code == ErrorCode::CopyFailed && says(&["has earlier data"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_causes_are_told_from_those_that_pass() {
        let lasting = [
            (
                "image_pull_failed",
                "image \"nginx:1.277\" cannot be pulled: manifest for nginx:1.277 not found: manifest unknown",
            ),
            (
                "image_pull_failed",
                "image \"x/y\" cannot be pulled: pull access denied for x/y, repository does not exist",
            ),
            (
                "image_pull_failed",
                "image \"x\" is not on this node and pull_policy is never; load it here or change the policy",
            ),
            ("bind_source_missing", "the bind's source \"/srv/a\" does not exist on this node; create it there"),
            ("port_conflict", "port 8080 is held by another program"),
            ("privilege_denied", "this node does not allow it"),
            (
                "docker_error",
                "driver failed programming external connectivity: Bind for 0.0.0.0:80 failed: port is already allocated",
            ),
            ("docker_error", "exec: \"strat\": executable file not found in $PATH"),
            ("restart_exhausted", "it failed 3 times in a row"),
        ];
        for (code, message) in lasting {
            assert!(is_lasting(Some(code), Some(message)), "{code}: {message}");
        }
        let passing = [
            (Some("image_pull_failed"), "dial tcp: lookup registry-1.docker.io: no such host"),
            (Some("image_pull_failed"), "toomanyrequests: You have reached your pull rate limit"),
            (Some("docker_error"), "the container engine did not finish \"start\" within 60 s"),
            (Some("container_exited"), "its process ended"),
            (Some("depends_on_unmet"), "waits for db"),
            (Some("a_code_of_a_newer_daemon"), "not found"),
            (None, "not found"),
        ];
        for (code, message) in passing {
            assert!(!is_lasting(code, Some(message)), "{code:?}: {message}");
        }
    }
}
