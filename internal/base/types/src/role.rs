//! Defines the roles and permissions of identities.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::DeploymentLimit;
use crate::name::InvalidName;

/// The role of an identity. A higher role may do everything that a lower one may, so the order of the variants matters.
/// The one exception is [`Role::may_use_sandboxes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Can use its own sandboxes, and see nothing else. Since feature level 7.
    Sandbox,
    /// Read-only access.
    Viewer,
    /// Read access, and can change deployments.
    Deployer,
    /// Full access.
    Admin,
}

impl Role {
    /// Every role, lowest first.
    pub const ALL: &'static [Role] = &[Role::Sandbox, Role::Viewer, Role::Deployer, Role::Admin];

    /// Returns the role name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Sandbox => "sandbox",
            Role::Viewer => "viewer",
            Role::Deployer => "deployer",
            Role::Admin => "admin",
        }
    }

    /// Parses a role name.
    pub fn parse(text: &str) -> Option<Role> {
        Role::ALL.iter().copied().find(|role| role.as_str() == text)
    }

    /// Whether this role is at least the required one.
    pub fn allows(self, required: Role) -> bool {
        self >= required
    }

    /// Whether this role may create, access and remove sandboxes. A viewer can only see them.
    pub fn may_use_sandboxes(self) -> bool {
        self != Role::Viewer
    }
}

/// An identity's permissions: its role, and whether it may run privileged containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permissions {
    /// The role.
    pub role: Role,
    /// Whether the identity may apply privileged services, provided that its role may apply at all.
    pub allows_privileged: bool,
}

impl Permissions {
    /// All permissions. Every caller on the control socket has these.
    pub const ALL: Permissions = Permissions { role: Role::Admin, allows_privileged: true };

    /// Whether the identity's manifests may use settings that give access to the host, such as bind mounts.
    pub fn has_host_access(self) -> bool {
        self.allows_privileged || self.role.allows(Role::Admin)
    }

    /// Whether these permissions include `granted`. An identity may grant only permissions that it has itself.
    pub fn covers(self, granted: Permissions) -> bool {
        self.role.allows(granted.role) && (self.allows_privileged || !granted.allows_privileged)
    }
}

/// The identity that requests a change, with its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requester {
    /// The name that the audit log shows.
    pub identity: String,
    /// The identity's permissions.
    pub permissions: Permissions,
    /// The deployments that the identity may change.
    pub deployments: DeploymentLimit,
}

impl Requester {
    /// Returns the requester for a caller on a node's control socket.
    pub fn local() -> Requester {
        Requester::unscoped("local", Permissions::ALL)
    }

    /// Returns a requester that may access every deployment.
    pub fn unscoped(identity: &str, permissions: Permissions) -> Requester {
        Requester { identity: identity.to_owned(), permissions, deployments: DeploymentLimit::NONE }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = InvalidName;
    fn from_str(text: &str) -> Result<Self, InvalidName> {
        Role::parse(text).ok_or_else(|| InvalidName {
            what: "role",
            given: text.chars().take(80).collect(),
            rule: "it must be sandbox, viewer, deployer or admin",
        })
    }
}

#[cfg(test)]
mod tests;
