//! Converts domain types to and from their wire form.

use jaco_types::{DeploymentStatus, NodeRole, NodeState, ReplicaState, Role};

use crate::v1;

/// A wire value that is missing, or unknown to this version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown {what} {value}")]
pub struct Unknown {
    /// The kind of value.
    pub what: &'static str,
    /// The number on the wire.
    pub value: i32,
}

macro_rules! enums {
    ($($domain:ident <-> $wire:path { $($variant:ident),* $(,)? })*) => {$(
        impl From<$domain> for $wire {
            fn from(value: $domain) -> Self {
                match value { $($domain::$variant => <$wire>::$variant,)* }
            }
        }

        impl TryFrom<$wire> for $domain {
            type Error = Unknown;
            fn try_from(value: $wire) -> Result<Self, Unknown> {
                match value {
                    <$wire>::Unspecified => Err(Unknown { what: stringify!($domain), value: 0 }),
                    $(<$wire>::$variant => Ok($domain::$variant),)*
                }
            }
        }
    )*};
}

enums! {
    ReplicaState <-> v1::ReplicaState { Pending, Pulling, Running, Degraded, Updating, Failed, Stopped, Completed }
    DeploymentStatus <-> v1::DeploymentStatus { Pending, Active }
    NodeState <-> v1::NodeState { Joining, Ready, IsolationUnavailable, DrainTimeout, Draining, Unreachable, Down }
    NodeRole <-> v1::NodeRole { Manager, Worker }
    Role <-> v1::Role { Sandbox, Viewer, Deployer, Admin }
}

impl std::fmt::Debug for v1::SecretValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.values.keys()).finish()
    }
}

impl std::fmt::Debug for v1::AuthorizedBuild {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthorizedBuild").field("deployment", &self.deployment).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for v1::SandboxVariables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.values.keys()).finish()
    }
}

impl std::fmt::Debug for v1::SandboxTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SandboxTokens").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for v1::backup_task_request::RotateRecoveryKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RotateRecoveryKey").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for v1::backup_task_request::Drill {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Drill").finish_non_exhaustive()
    }
}

impl std::fmt::Debug for v1::PurgeLogsRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PurgeLogsRequest").field("deployment", &self.deployment).finish_non_exhaustive()
    }
}

/// Converts a remark (a note or a warning) to its wire form.
pub fn remark_to_wire(severity: v1::remark::Severity, error: jaco_types::UserError) -> v1::Remark {
    v1::Remark {
        severity: severity.into(),
        code: error.code.as_str().to_owned(),
        message: error.message,
        details: error.details,
    }
}

/// Returns a remark's severity: `note` or `warning`.
pub fn remark_severity(remark: &v1::Remark) -> Result<&'static str, Unknown> {
    match remark.severity() {
        v1::remark::Severity::Note => Ok("note"),
        v1::remark::Severity::Warning => Ok("warning"),
        v1::remark::Severity::Unspecified => Err(Unknown { what: "remark severity", value: remark.severity }),
    }
}

impl v1::ComposeVolume {
    /// Returns the node that holds the volume; empty in that node's own response.
    pub fn host(&self) -> &str {
        self.copy.as_ref().map_or("", |copy| &copy.host)
    }
}

/// Describes an anonymous volume by its mount, because its name means nothing to users.
impl std::fmt::Display for v1::ComposeVolume {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.key.is_empty() {
            write!(f, "{} of service {} on {}", self.path, self.service, self.host())
        } else {
            write!(f, "{} on {}", self.name, self.host())
        }
    }
}

impl From<v1::volume_event::Event> for v1::VolumeEvent {
    fn from(event: v1::volume_event::Event) -> Self {
        v1::VolumeEvent { event: Some(event) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_state_round_trips() {
        for state in ReplicaState::ALL {
            assert_eq!(ReplicaState::try_from(v1::ReplicaState::from(*state)), Ok(*state));
        }
        for state in NodeState::ALL {
            assert_eq!(NodeState::try_from(v1::NodeState::from(*state)), Ok(*state));
        }
        for role in Role::ALL {
            assert_eq!(Role::try_from(v1::Role::from(*role)), Ok(*role));
        }
        for state in DeploymentStatus::ALL {
            assert_eq!(DeploymentStatus::try_from(v1::DeploymentStatus::from(*state)), Ok(*state));
        }
    }

    #[test]
    fn unspecified_is_an_error_and_never_a_default() {
        assert!(ReplicaState::try_from(v1::ReplicaState::Unspecified).is_err());
        assert!(NodeState::try_from(v1::NodeState::Unspecified).is_err());
    }
}
