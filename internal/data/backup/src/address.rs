//! Parses a repository address and validates its credentials. Does no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::UserError;
use jaco_types::secret::SecretText;
use serde::{Deserialize, Serialize};

use crate::error::{AccessError, AddressError};

const MIN_BUCKET_BYTES: usize = 3;
const MAX_ADDRESS_BYTES: usize = 1024;
/// The size is limited because the credentials are stored in a single record of the cluster state.
const MAX_CREDENTIALS_BYTES: usize = 64 * 1024;
/// Unless both are set, restic searches for credentials itself, including at the cloud metadata endpoint.
const S3_KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const S3_OPTIONS: [&str; 2] = ["AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"];

/// The location of a repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// An absolute path on one node.
    Directory(String),
    /// An S3 bucket, in restic's syntax.
    S3(String),
    /// A directory on an SSH server.
    Sftp(SftpAddress),
}

/// A parsed SFTP address. The user and host allow only safe characters, because they become `ssh` arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SftpAddress {
    pub(crate) user: String,
    pub(crate) host: String,
    pub(crate) port: u16,
    /// A relative path starts at the user's home directory.
    pub(crate) path: String,
}

impl Address {
    /// Parses an address.
    ///
    /// Errors: `validation_failed`. The message never includes the input, which may contain a password.
    pub fn parse(text: &str) -> Result<Address, UserError> {
        if text.len() > MAX_ADDRESS_BYTES || text.contains(char::is_control) {
            return Err(AddressError::InvalidFormat.into());
        }
        if let Some(rest) = text.strip_prefix("s3:") {
            let rest = rest.strip_prefix("https://").or(rest.strip_prefix("http://")).unwrap_or(rest);
            if rest.contains('@') {
                return Err(AddressError::ContainsCredentials.into());
            }
            let has_bucket = rest.split_once('/').is_some_and(|(host, bucket)| !host.is_empty() && !bucket.is_empty());
            // Reject a short bucket name here, because restic would retry it for 45 s.
            if has_bucket && rest.split('/').nth(1).is_some_and(|bucket| bucket.len() < MIN_BUCKET_BYTES) {
                return Err(AddressError::ShortBucket.into());
            }
            return if has_bucket { Ok(Address::S3(text.to_owned())) } else { Err(AddressError::InvalidFormat.into()) };
        }
        if let Some(rest) = text.strip_prefix("sftp:") {
            return SftpAddress::parse(rest).map(Address::Sftp).ok_or_else(|| AddressError::InvalidFormat.into());
        }
        let path = text.trim_end_matches('/');
        // Docker treats a colon as the end of a bind mount path.
        if !path.starts_with('/') || path.contains(':') || path.split('/').any(|part| part == "." || part == "..") {
            return Err(AddressError::InvalidFormat.into());
        }
        Ok(Address::Directory(path.to_owned()))
    }

    /// Whether the repository is a directory on a node.
    pub fn is_directory(&self) -> bool {
        matches!(self, Address::Directory(_))
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Address::Directory(text) | Address::S3(text) => f.write_str(text),
            Address::Sftp(SftpAddress { user, host, port: 22, path }) if !host.contains(':') => {
                write!(f, "sftp:{user}@{host}:{path}")
            }
            Address::Sftp(SftpAddress { user, host, port, path }) if host.contains(':') => {
                write!(f, "sftp://{user}@[{host}]:{port}/{path}")
            }
            Address::Sftp(SftpAddress { user, host, port, path }) => write!(f, "sftp://{user}@{host}:{port}/{path}"),
        }
    }
}

impl SftpAddress {
    fn parse(text: &str) -> Option<SftpAddress> {
        let (server, path) = match text.strip_prefix("//") {
            Some(url) => url.split_once('/')?,
            None => text.split_once(':')?,
        };
        let (user, server) = server.split_once('@')?;
        let (host, port) = match server.strip_prefix('[') {
            Some(bracketed) => bracketed.split_once(']')?,
            None => server.split_at(server.find(':').unwrap_or(server.len())),
        };
        let port = if port.is_empty() { 22 } else { port.strip_prefix(':')?.parse().ok()? };
        let is_word = |word: &str, extra: &str| {
            let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || extra.contains(letter));
            is_plain && !word.is_empty() && !word.starts_with('-')
        };
        // restic does not expand a tilde, and the other three characters have a special meaning in a URL.
        let is_path = !path.is_empty() && !path.starts_with('~') && !path.contains(['%', '?', '#']);
        let is_valid = is_word(user, "._-") && is_word(host, "._-:") && is_path;
        is_valid.then(|| SftpAddress { user: user.to_owned(), host: host.to_owned(), port, path: path.to_owned() })
    }
}

/// The credentials and password of a repository. Stored encrypted in [`jaco_types::BackupSettings::secrets`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Secrets {
    pub(crate) variables: BTreeMap<String, SecretText>,
    pub(crate) ssh_key: SecretText,
    pub(crate) known_hosts: String,
    pub(crate) authority: String,
    pub(crate) password: SecretText,
    /// The ID of the key that the password unlocks. restic takes half a second for each key that it tries.
    pub(crate) key_hint: String,
}

impl Secrets {
    /// Builds the secrets from credentials. The password is still empty.
    ///
    /// Errors: `validation_failed` if the credentials do not match the repository type.
    pub fn from_credentials(address: &Address, credentials: v1::RepositoryLogin) -> Result<Secrets, UserError> {
        let v1::RepositoryLogin { variables, ssh_key, known_hosts, authority } = credentials;
        let bytes = variables.values().chain([&ssh_key, &known_hosts, &authority]).map(String::len).sum::<usize>();
        if bytes > MAX_CREDENTIALS_BYTES {
            return Err(AddressError::CredentialsTooLarge { bytes, limit: MAX_CREDENTIALS_BYTES }.into());
        }
        let is_s3 = matches!(address, Address::S3(_));
        let is_sftp = matches!(address, Address::Sftp(_));
        let is_known = |name: &String| S3_KEYS.iter().chain(&S3_OPTIONS).any(|known| known == name);
        let has = |name: &str| variables.get(name).is_some_and(|value| !value.is_empty());
        if !is_s3 && (!variables.is_empty() || !authority.is_empty()) {
            return Err(AddressError::OnlyForS3.into());
        }
        if !is_sftp && (!ssh_key.is_empty() || !known_hosts.is_empty()) {
            return Err(AddressError::OnlyForSftp.into());
        }
        if is_s3 && (!S3_KEYS.into_iter().all(has) || !variables.keys().all(is_known)) {
            return Err(AddressError::S3Credentials { needed: S3_KEYS, optional: S3_OPTIONS }.into());
        }
        if is_sftp && (!ssh_key.contains("PRIVATE KEY") || known_hosts.trim().is_empty()) {
            return Err(AddressError::SftpCredentials.into());
        }
        Ok(Secrets {
            variables: variables.into_iter().map(|(name, value)| (name, value.into())).collect(),
            // ssh rejects a key that lacks the trailing newline.
            ssh_key: if is_sftp { format!("{}\n", ssh_key.trim_end()).into() } else { SecretText::default() },
            known_hosts,
            authority,
            ..Secrets::default()
        })
    }

    /// Returns the same credentials with a different password.
    #[must_use]
    pub fn with_password(&self, password: &str) -> Secrets {
        Secrets { password: password.to_owned().into(), key_hint: String::new(), ..self.clone() }
    }

    /// Serializes the secrets for encryption.
    pub fn to_text(&self) -> Result<SecretText, UserError> {
        let text = serde_json::to_string(self).map_err(|error| AccessError::CredentialsNotStored(error.to_string()))?;
        Ok(SecretText::from(text))
    }

    /// Redacts all secrets in the output of a process.
    pub(crate) fn redact(&self, text: &str) -> String {
        let from_credentials =
            self.variables.iter().filter(|(name, _)| *name != "AWS_DEFAULT_REGION").map(|(_, value)| value);
        let secrets =
            from_credentials.chain([&self.password]).map(SecretText::reveal).filter(|secret| !secret.is_empty());
        secrets.fold(text.to_owned(), |text, secret| text.replace(secret, jaco_types::secret::HIDDEN))
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    #[test]
    fn stored_address_round_trips() {
        for (given, stored) in [
            ("/mnt/backups/", "/mnt/backups"),
            ("s3:https://s3.example.com/bucket/prefix", "s3:https://s3.example.com/bucket/prefix"),
            ("s3:s3.example.com/bucket", "s3:s3.example.com/bucket"),
            ("sftp:u1@box.example.com:/srv/a b", "sftp:u1@box.example.com:/srv/a b"),
            ("sftp://u1@box/jaco", "sftp:u1@box:jaco"),
            ("sftp://u1@box:23//srv", "sftp://u1@box:23//srv"),
            ("sftp://u1@[fd00::1]/jaco", "sftp://u1@[fd00::1]:22/jaco"),
        ] {
            let address = Address::parse(given).unwrap();
            assert_eq!((address.to_string().as_str(), Address::parse(stored).unwrap()), (stored, address));
        }
    }

    #[test]
    fn invalid_address_is_rejected_and_not_echoed() {
        let wrong = "/ backups /a/../b /a:b s3:host s3:host/ab/c s3:https://key:hunter2@host/bucket sftp:box:/srv sftp://u:hunter2@box/a \
                     sftp:u@-oProxyCommand=x:/a sftp:u@box:~/a sftp://u@box:99999/a rclone:remote:a";
        for text in wrong.split(' ').chain(["", "sftp:u,v@box:/a", "/a\n"]) {
            let error = Address::parse(text).expect_err(text);
            assert!(error.code == ErrorCode::ValidationFailed && !error.message.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn credentials_must_match_the_repository_type() {
        let fits = |address: &str, names: &[&str], ssh_key: &str| {
            let variables = names.iter().map(|name| ((*name).to_owned(), "value".to_owned())).collect();
            let (ssh_key, known_hosts) = (ssh_key.to_owned(), ssh_key.to_owned());
            let credentials = v1::RepositoryLogin { variables, ssh_key, known_hosts, authority: String::new() };
            Secrets::from_credentials(&Address::parse(address).unwrap(), credentials).is_ok()
        };
        assert!(fits("/a", &[], "") && fits("s3:h/bucket", &S3_KEYS, "") && fits("sftp:u@h:a", &[], "PRIVATE KEY"));
        assert!(
            !fits("/a", &S3_KEYS, "")
                && !fits("s3:h/bucket", &S3_KEYS[..1], "")
                && !fits("sftp:u@h:a", &[], "ssh-ed25519")
        );
        assert!(!fits("s3:h/bucket", &[S3_KEYS[0], S3_KEYS[1], "RESTIC_PASSWORD_COMMAND"], ""));
    }

    /// The stored form must refer to the same repository.
    #[test]
    fn fuzz_repository_address() {
        jaco_fuzz::fuzz(
            ["/mnt/a/", "s3:https://s3.example.com/abc/b", "sftp:u@box:/a", "sftp://u@[fd00::1]:23//a"],
            |data| {
                if let Ok(address) = Address::parse(&String::from_utf8_lossy(data)) {
                    assert_eq!(Address::parse(&address.to_string()).unwrap(), address);
                }
            },
        );
    }
}
