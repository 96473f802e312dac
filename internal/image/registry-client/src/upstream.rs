//! Describes an image's upstream repository and the credentials for it.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::repository::Repository;

/// Registry credentials. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Login {
    /// The username.
    pub username: String,
    /// The password or access token, which may contain any characters.
    pub password: String,
}

impl Login {
    /// Encodes the credentials for the Basic scheme (RFC 7617).
    pub(crate) fn encoded(&self) -> String {
        BASE64_STANDARD.encode(format!("{}:{}", self.username, self.password))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

/// An upstream repository and the settings for downloading from it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Upstream {
    /// The repository.
    pub repository: Repository,
    /// The cluster's credentials for the repository.
    pub login: Option<Login>,
    /// Whether Docker lists the registry as insecure, so that plain HTTP is tried if HTTPS fails.
    pub is_insecure: bool,
}

impl Upstream {
    pub(crate) fn registry(&self) -> String {
        self.repository.registry().to_owned()
    }
}
