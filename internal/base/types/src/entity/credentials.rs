//! Defines the records for cluster secrets and registry credentials, and selects the credentials for an image.

use serde::{Deserialize, Serialize};

use super::{EncryptedValue, EncryptedValues};
use crate::name::SecretName;

/// A value stored with `jaco secret set`. Compose files use it as an `external` secret or config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    /// The secret name.
    pub name: SecretName,
    /// The value, base64-encoded and encrypted.
    pub value: EncryptedValue,
    /// Same as [`crate::SecretSpec::version`].
    pub version: u64,
    /// Time of the last change, milliseconds since the Unix epoch.
    pub updated_at_ms: u64,
}

/// Credentials stored with `jaco registry login`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryCredential {
    /// `host[:port][/namespace…]`, normalized by [`RegistryCredential::key_of`].
    pub registry: String,
    /// The username.
    pub username: String,
    /// The password or token.
    pub password: EncryptedValue,
    /// Time of the login, milliseconds since the Unix epoch.
    pub updated_at_ms: u64,
}

impl EncryptedValues for Secret {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.value]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.value]
    }
}

impl EncryptedValues for RegistryCredential {
    fn encrypted_values(&self) -> Vec<&EncryptedValue> {
        vec![&self.password]
    }

    fn encrypted_values_mut(&mut self) -> Vec<&mut EncryptedValue> {
        vec![&mut self.password]
    }
}

const DOCKER_HUB: &str = "docker.io";
const DOCKER_HUB_ALIASES: [&str; 4] =
    ["index.docker.io", "registry-1.docker.io", "registry.hub.docker.com", "hub.docker.com"];

fn host_of(key: &str) -> &str {
    key.split('/').next().unwrap_or(key)
}

impl RegistryCredential {
    /// Normalizes a user-supplied registry name into a record key. Returns `None` if the name is invalid.
    pub fn key_of(input: &str) -> Option<String> {
        let lower = input.trim().to_ascii_lowercase();
        let bare = lower.split(['?', '#']).next()?.rsplit("://").next()?.trim_end_matches('/');
        let (host, path) = bare.split_at(host_of(bare).len());
        let key = match (DOCKER_HUB_ALIASES.contains(&host), path) {
            (true, "/v1" | "/v2") => DOCKER_HUB.to_owned(),
            (true, _) => format!("{DOCKER_HUB}{path}"),
            (false, _) => bare.to_owned(),
        };
        let has_valid_chars = key.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/[]".contains(c));
        (!host.is_empty() && key.len() <= 255 && has_valid_chars).then_some(key)
    }

    /// Returns an image's repository, normalized like a record key.
    pub fn repository_of(image: &str) -> Option<String> {
        let name = image.split('@').next()?;
        let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
        // The test for whether the first component is a registry host must match Docker's own rule. Otherwise a
        // password could be sent to another host.
        let is_host =
            |first: &str| first == "localhost" || first.contains(|c: char| ".:".contains(c) || c.is_uppercase());
        Self::key_of(&match name.split_once('/') {
            Some((first, _)) if is_host(first) => name.to_owned(),
            Some(_) => format!("{DOCKER_HUB}/{name}"),
            None => format!("{DOCKER_HUB}/library/{name}"),
        })
    }

    /// Returns the key of the registry that an image is pulled from.
    pub fn registry_of(image: &str) -> Option<String> {
        Some(host_of(&Self::repository_of(image)?).to_owned())
    }

    /// Returns the credentials whose key is the longest prefix of the image's repository. If a host has only one set of
    /// credentials, that set applies to all paths on the host.
    pub fn for_image<'a>(credentials: impl Iterator<Item = &'a Self>, image: &str) -> Option<&'a Self> {
        let repository = Self::repository_of(image)?;
        let host_credentials: Vec<&Self> =
            credentials.filter(|credential| host_of(&credential.registry) == host_of(&repository)).collect();
        let covers = |credential: &&Self| {
            host_credentials.len() == 1 || format!("{repository}/").starts_with(&format!("{}/", credential.registry))
        };
        host_credentials.iter().copied().filter(covers).max_by_key(|credential| credential.registry.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_uses_the_longest_path_and_never_another_hosts_credentials() {
        let credentials = ["https://index.docker.io/v1/", "R.example/a/", "r.example/a/b?x", "one.example:5000/team"]
            .map(|input| RegistryCredential {
                registry: RegistryCredential::key_of(input).unwrap(),
                username: String::new(),
                password: EncryptedValue { epoch: 1, bytes: String::new() },
                updated_at_ms: 0,
            });
        for (image, key) in [
            ("nginx:1", Some("docker.io")),
            ("r.example/a/b:1@sha256:00", Some("r.example/a/b")),
            ("r.example/a/bc", Some("r.example/a")),
            ("r.example/ab", None),
            ("one.example:5000/other", Some("one.example:5000/team")),
            ("one.example/team/x", None),
            ("Host/x", None),
        ] {
            assert_eq!(
                RegistryCredential::for_image(credentials.iter(), image).map(|credential| credential.registry.as_str()),
                key,
                "{image}"
            );
        }
        assert_eq!(RegistryCredential::key_of("user:password@r.example"), None);
    }
}
