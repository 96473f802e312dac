//! Reads and writes a node's keys, certificates and join record in `<data_dir>/node/`.
//!
//! A certificate and its key are separate files, and a crash can occur between the two writes. A new key is therefore
//! first written next to the old one (`node.next.key`), and renamed only after its certificate is written. Loading
//! picks the key that matches the certificate. A join uses the same order: the key is on disk before the token is used,
//! so if the response is lost, the request can be retried with the same key.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use jaco_fs::{Owner, if_present, sync_directory};
use jaco_types::{Hostname, NodeId};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::certificate::{Certificate, CertificateError};
use crate::encryption::EncryptionSecretKey;
use crate::hash::Fingerprint;
use crate::key::{KeyError, PrivateKey};
use crate::replace;
use crate::subject::Subject;
use crate::tls::LiveAuthorities;

const KEY: &str = "node.key";
const NEXT_KEY: &str = "node.next.key";
const CERTIFICATE: &str = "node.crt";
const CA_CERTIFICATE: &str = "ca.crt";
const JOIN: &str = "join.json";
const ENCRYPTION_KEY: &str = "seal.key";

/// The group may traverse the directory to read `ca.crt`, but not list it. Private files have mode 0600.
pub(crate) const DIRECTORY_MODE: u32 = 0o710;
const PRIVATE_MODE: u32 = 0o600;
const GROUP_READABLE_MODE: u32 = 0o640;

const JOIN_FORMAT: u32 = 1;

/// Why a node file could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O or permission error.
    #[error("cannot access {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The content is invalid, or does not belong in this file.
    #[error("{} is corrupt: {reason}; nothing was changed; restore the file, or rejoin this node to the cluster", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong. Never includes the content.
        reason: String,
    },
    /// No private key matches the certificate.
    #[error("{} does not match any key in its directory; nothing was changed; restore the key, or \
             rejoin this node to the cluster", path.display())]
    KeyMissing {
        /// The certificate.
        path: PathBuf,
    },
    /// Key generation failed.
    #[error("cannot generate a key for {}: {reason}", path.display())]
    Key {
        /// The key file.
        path: PathBuf,
        /// The cause of the failure.
        reason: String,
    },
}

/// A node certificate with its key and CA.
#[derive(Debug)]
pub struct InstalledCertificate {
    /// The node's certificate.
    pub certificate: Certificate,
    /// The private key.
    pub key: PrivateKey,
    /// The CA that signed the certificate.
    pub authority: Certificate,
    /// All CAs that the node trusts, including `authority`.
    pub authorities: Vec<Certificate>,
}

/// Records the join or `cluster init` that made this node a cluster member. Stored as JSON; contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRecord {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// This node.
    pub node_id: NodeId,
    /// The hostname that the node joined with.
    pub hostname: Hostname,
    /// The cluster's incarnation ID at join time: a random number that changes on every `jaco cluster recover` or
    /// `jaco restore`.
    pub incarnation: u64,
    /// SHA-256 fingerprint of the CA certificate, as 64 hex digits.
    pub ca_fingerprint: String,
    /// `host:port` of the nodes known at join time. Empty on a cluster's first node.
    pub peers: Vec<String>,
    /// The nodes listed in the join response. This node accepts Raft traffic from them without a check until its copy
    /// of the cluster state includes its own join.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<JoinedNode>,
    /// The cluster's `serves_ipv6` setting, which the node needs to open its ports before it has the cluster state.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub serves_ipv6: bool,
    /// Whether the daemon runs as a worker. It follows the role in the node's record.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_worker: bool,
}

/// A node that was in the cluster when this node joined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedNode {
    /// The node ID.
    pub node_id: NodeId,
    /// SHA-256 hashes of the public keys that its certificates may use, in lowercase hex.
    pub public_keys: Vec<String>,
    /// The `host:port` on which it accepts node-to-node traffic.
    pub address: String,
}

#[derive(Serialize)]
struct StoredJoin<'a> {
    format: u32,
    #[serde(flatten)]
    record: &'a JoinRecord,
}

#[derive(Deserialize)]
struct StoredFormat {
    format: u32,
}

/// The directory `<data_dir>/node`, mode 0710. Only the process that holds the data directory lock uses it.
#[derive(Debug, Clone)]
pub struct NodeDirectory {
    path: PathBuf,
    owner: Owner,
}

impl NodeDirectory {
    /// Opens the directory, and creates it if it is missing. `data_dir` must exist; new files get its owner and group.
    pub fn open(data_dir: &Path) -> Result<NodeDirectory, FileError> {
        let owner = Owner::of(data_dir).map_err(|source| FileError::Io { path: data_dir.to_owned(), source })?;
        let path = data_dir.join("node");
        replace::directory(&path, DIRECTORY_MODE, owner)
            .map_err(|source| FileError::Io { path: path.clone(), source })?;
        Ok(NodeDirectory { path, owner })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the CA certificate, whether or not the file exists.
    pub fn ca_path(&self) -> PathBuf {
        self.path.join(CA_CERTIFICATE)
    }

    /// Returns the key for the next certificate: the key of an unfinished request, or a new one. The key is on disk
    /// when this returns.
    pub fn pending_key(&self) -> Result<PrivateKey, FileError> {
        if let Some(key) = self.read_key(NEXT_KEY)? {
            return Ok(key);
        }
        let path = self.path.join(NEXT_KEY);
        let key = PrivateKey::generate().map_err(|error| FileError::Key { path, reason: error.to_string() })?;
        self.write(NEXT_KEY, key.to_pem().as_bytes(), PRIVATE_MODE)?;
        Ok(key)
    }

    /// Replaces the trusted CAs. The change takes effect when the node next starts.
    pub fn trust(&self, authorities: &[Certificate]) -> Result<(), FileError> {
        let text: String = authorities.iter().map(Certificate::to_pem).collect();
        self.write(CA_CERTIFICATE, text.as_bytes(), GROUP_READABLE_MODE)
    }

    /// Installs a renewed certificate for the current key. It must be signed by a trusted CA.
    pub fn renew(&self, certificate: &Certificate) -> Result<(), FileError> {
        self.write(CERTIFICATE, certificate.to_pem().as_bytes(), GROUP_READABLE_MODE)
    }

    /// Installs a certificate for the pending or current key. The node then trusts only `authority`, which signed it.
    pub fn install(&self, certificate: &Certificate, authority: &Certificate) -> Result<(), FileError> {
        let public_key = certificate.info().public_key;
        let pending = self.read_key(NEXT_KEY)?.is_some_and(|key| key.public_key() == public_key);
        if !pending && self.read_key(KEY)?.is_none_or(|key| key.public_key() != public_key) {
            return Err(FileError::KeyMissing { path: self.path.join(CERTIFICATE) });
        }
        self.trust(std::slice::from_ref(authority))?;
        self.write(CERTIFICATE, certificate.to_pem().as_bytes(), GROUP_READABLE_MODE)?;
        if pending { self.promote_pending_key() } else { Ok(()) }
    }

    /// Loads the installed certificate, if any. Completes an installation that a crash interrupted.
    pub fn load(&self) -> Result<Option<InstalledCertificate>, FileError> {
        let Some(certificate) = self.read_certificate(CERTIFICATE)? else { return Ok(None) };
        let Some(authorities) = self.read_authorities()? else { return Ok(None) };
        for authority in &authorities {
            self.check_subjects(&certificate, authority)?;
        }
        let trusted =
            LiveAuthorities::new(&authorities).map_err(|error| self.corrupt(CA_CERTIFICATE, error.to_string()))?;
        let not_signed = || self.corrupt(CA_CERTIFICATE, format!("none of its CAs signed {CERTIFICATE}"));
        let authority = trusted.issuer(&certificate).ok_or_else(not_signed)?;
        let public_key = certificate.info().public_key;
        if let Some(key) = self.read_key(KEY)?.filter(|key| key.public_key() == public_key) {
            return Ok(Some(InstalledCertificate { certificate, key, authority, authorities }));
        }
        match self.read_key(NEXT_KEY)?.filter(|key| key.public_key() == public_key) {
            Some(key) => {
                self.promote_pending_key()?;
                Ok(Some(InstalledCertificate { certificate, key, authority, authorities }))
            }
            None => Err(FileError::KeyMissing { path: self.path.join(CERTIFICATE) }),
        }
    }

    fn check_subjects(&self, certificate: &Certificate, authority: &Certificate) -> Result<(), FileError> {
        let node = &certificate.info().subject;
        let root = &authority.info().subject;
        if !matches!(node, Subject::Node { .. }) || node.cluster_id() != root.cluster_id() {
            return Err(self.corrupt(CERTIFICATE, format!("unexpected certificate subject {node}")));
        }
        if !matches!(root, Subject::Authority { .. }) {
            return Err(self.corrupt(CA_CERTIFICATE, format!("unexpected certificate subject {root}")));
        }
        Ok(())
    }

    /// Writes the join record.
    pub fn write_join(&self, record: &JoinRecord) -> Result<(), FileError> {
        let mut text = serde_json::to_string_pretty(&StoredJoin { format: JOIN_FORMAT, record })
            .map_err(|error| self.corrupt(JOIN, error.to_string()))?;
        text.push('\n');
        self.write(JOIN, text.as_bytes(), PRIVATE_MODE)
    }

    /// Reads the join record, or returns `None` if the node never joined.
    pub fn read_join(&self) -> Result<Option<JoinRecord>, FileError> {
        let Some(bytes) = self.read(JOIN)? else { return Ok(None) };
        let corrupt = |reason: String| self.corrupt(JOIN, reason);
        let stored: StoredFormat = serde_json::from_slice(&bytes).map_err(|error| corrupt(error.to_string()))?;
        if stored.format != JOIN_FORMAT {
            return Err(corrupt(format!(
                "unsupported format {} (this version reads format {JOIN_FORMAT})",
                stored.format
            )));
        }
        let record: JoinRecord = serde_json::from_slice(&bytes).map_err(|error| corrupt(error.to_string()))?;
        record.ca_fingerprint.parse::<Fingerprint>().map_err(|error| corrupt(format!("ca_fingerprint: {error}")))?;
        Ok(Some(record))
    }

    /// Returns the node's key-encryption key, generating it on first use. It never leaves this directory.
    pub fn encryption_key(&self) -> Result<EncryptionSecretKey, FileError> {
        if let Some(bytes) = self.read(ENCRYPTION_KEY)? {
            let text =
                std::str::from_utf8(&bytes).map_err(|_| self.corrupt(ENCRYPTION_KEY, "not valid UTF-8".to_owned()))?;
            return EncryptionSecretKey::from_file_text(text)
                .map_err(|error| self.corrupt(ENCRYPTION_KEY, error.to_string()));
        }
        let path = self.path.join(ENCRYPTION_KEY);
        let key =
            EncryptionSecretKey::generate().map_err(|error| FileError::Key { path, reason: error.to_string() })?;
        self.write(ENCRYPTION_KEY, key.to_file_text().as_bytes(), PRIVATE_MODE)?;
        Ok(key)
    }

    /// Deletes all files of a node that was removed from its cluster or abandons a join. The certificate is deleted
    /// first, because without it the node does not start as a cluster member, even if a crash leaves other files
    /// behind.
    pub fn clear(&self) -> Result<(), FileError> {
        for name in [CERTIFICATE, JOIN, KEY, NEXT_KEY, ENCRYPTION_KEY, CA_CERTIFICATE] {
            let path = self.path.join(name);
            if_present(fs::remove_file(&path)).map_err(|source| FileError::Io { path, source })?;
        }
        sync_directory(&self.path).map_err(|source| FileError::Io { path: self.path.clone(), source })
    }

    fn promote_pending_key(&self) -> Result<(), FileError> {
        let path = self.path.join(KEY);
        fs::rename(self.path.join(NEXT_KEY), &path)
            .and_then(|()| sync_directory(&self.path))
            .map_err(|source| FileError::Io { path, source })
    }

    fn read_certificate(&self, name: &str) -> Result<Option<Certificate>, FileError> {
        let Some(bytes) = self.read(name)? else { return Ok(None) };
        let text = std::str::from_utf8(&bytes).map_err(|_| self.corrupt(name, "not valid UTF-8".to_owned()))?;
        let read = Certificate::from_pem(text);
        read.map(Some).map_err(|error: CertificateError| self.corrupt(name, error.to_string()))
    }

    fn read_authorities(&self) -> Result<Option<Vec<Certificate>>, FileError> {
        let Some(bytes) = self.read(CA_CERTIFICATE)? else { return Ok(None) };
        let text =
            std::str::from_utf8(&bytes).map_err(|_| self.corrupt(CA_CERTIFICATE, "not valid UTF-8".to_owned()))?;
        let read = Certificate::all_from_pem(text);
        read.map(Some).map_err(|error: CertificateError| self.corrupt(CA_CERTIFICATE, error.to_string()))
    }

    fn read_key(&self, name: &str) -> Result<Option<PrivateKey>, FileError> {
        let Some(bytes) = self.read(name)? else { return Ok(None) };
        let text = std::str::from_utf8(&bytes).map_err(|_| self.corrupt(name, "not valid UTF-8".to_owned()))?;
        PrivateKey::from_pem(text).map(Some).map_err(|error: KeyError| self.corrupt(name, error.to_string()))
    }

    fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, FileError> {
        let path = self.path.join(name);
        if_present(fs::read(&path).map(Zeroizing::new)).map_err(|source| FileError::Io { path, source })
    }

    fn write(&self, name: &str, content: &[u8], mode: u32) -> Result<(), FileError> {
        let path = self.path.join(name);
        replace::file(&path, content, mode, self.owner).map_err(|source| FileError::Io { path, source })
    }

    fn corrupt(&self, name: &str, reason: String) -> FileError {
        FileError::Corrupt { path: self.path.join(name), reason }
    }
}

#[cfg(test)]
mod tests;
