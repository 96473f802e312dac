//! Reads and writes the clusters file, `clusters.yaml`. It lists the contexts (remote clusters with their credentials),
//! and names the current one.
//!
//! The file may contain tokens, so it is rejected unless its mode is exactly 0600, and error messages never quote its
//! contents.

pub mod view;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use jaco_client::RemoteOptions;
use jaco_client::secrets::ClientCertificate;
use jaco_client::ssh::Destination;
use jaco_proto::v1::{NodeInfo, NodeState};
use jaco_types::{ErrorCode, UserError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::private_file;

mod pending;

pub use pending::{IssuedCertificates, PendingContext, default_name};

/// If this many nodes are down, the cluster has no quorum either.
const MAX_LEARNED_ADDRESSES: usize = 7;

/// The contents of the clusters file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clusters {
    /// The context to use when none is specified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_context: Option<String>,
    /// The contexts, in the order they were added.
    #[serde(default)]
    pub contexts: Vec<Context>,
}

/// A remote cluster and the credentials for it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// The context name.
    pub name: String,
    /// Node addresses as `host:port`. The first node that responds is used.
    pub server_addrs: Vec<String>,
    /// The SSH servers through which the nodes are reached. Empty for direct connections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ssh: Vec<String>,
    /// The name or address that node certificates must contain, if it differs from the host in `server_addrs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Path of the cluster CA certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_cert_path: Option<PathBuf>,
    /// Operator token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The identity provider through which `jaco login` got the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sso_provider: Option<String>,
    /// Path of the client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_cert_path: Option<PathBuf>,
    /// Path of the client certificate's private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_key_path: Option<PathBuf>,
}

impl Context {
    /// Returns the credential type: `certificate`, `token` or `none`. If both are set, the certificate is used.
    pub fn credential_type(&self) -> &'static str {
        match (&self.client_cert_path, &self.token) {
            (Some(_), _) => "certificate",
            (None, Some(_)) => "token",
            (None, None) => "none",
        }
    }

    /// Returns the client certificate, or `None` if there is none or its file is unreadable.
    pub fn client_certificate(&self) -> Option<ClientCertificate> {
        let text = std::fs::read_to_string(self.client_cert_path.as_ref()?).ok()?;
        ClientCertificate::read(&text)
    }

    /// Returns the servers and credentials as connection settings.
    pub fn remote_options(&self) -> RemoteOptions {
        RemoteOptions {
            servers: self.server_addrs.join(","),
            ssh: self.ssh.clone(),
            server_name: self.server_name.clone(),
            token: self.token.clone(),
            ca_cert: self.ca_cert_path.clone(),
            ca_fingerprint: None,
            certificate: self.client_cert_path.clone().zip(self.client_key_path.clone()),
        }
    }

    /// Follows the cluster's nodes, if the context connects to their own addresses and not to a gateway. Returns whether
    /// the addresses changed.
    pub fn learn_addresses(&mut self, nodes: &[NodeInfo]) -> bool {
        let is_node = |address: &String| nodes.iter().any(|node| node.grpc_address == *address);
        if self.server_name.is_some() || !self.server_addrs.iter().any(is_node) {
            return false;
        }
        let position = |node: &NodeInfo| self.server_addrs.iter().position(|known| *known == node.grpc_address);
        let mut nodes = Vec::from_iter(
            nodes
                .iter()
                .filter(|node| !node.grpc_address.is_empty() && node.role() != jaco_proto::v1::NodeRole::Worker),
        );
        nodes.sort_by_key(|node| (node.status() != NodeState::Ready, position(node).unwrap_or(usize::MAX)));
        // Any other entry was either chosen by the user or belongs to a former node. Neither should be tried first.
        let others = self.server_addrs.iter().filter(|address| !is_node(address)).take(MAX_LEARNED_ADDRESSES);
        let learned = nodes.iter().take(MAX_LEARNED_ADDRESSES).map(|node| &node.grpc_address);
        let addresses = Vec::from_iter(learned.chain(others).cloned());
        std::mem::replace(&mut self.server_addrs, addresses) != self.server_addrs
    }

    /// Adds SSH servers to tunnel through.
    pub fn add_ssh(&mut self, destinations: &[Destination]) {
        let new = destinations.iter().map(Destination::to_string).filter(|new| !self.ssh.contains(new));
        self.ssh.extend(Vec::from_iter(new));
    }

    /// Replaces a removed node's address with those of all other nodes, so that the context keeps working even if it
    /// listed only the removed node.
    pub fn replace_node(&mut self, removed: &str, remaining: Vec<String>) {
        self.server_addrs.retain(|address| address != removed);
        if self.server_name.is_some() && !self.server_addrs.is_empty() {
            // Add no addresses. `server_name` applies to every address in the context, and the other nodes'
            // certificates have different names.
            return;
        }
        self.server_name = None;
        for address in remaining {
            if !self.server_addrs.contains(&address) {
                self.server_addrs.push(address);
            }
        }
    }
}

/// A context with its certificates embedded in one file. `cluster init --context-file` writes it, and `context import`
/// reads it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContextFile {
    /// The context name, unless the import overrides it.
    pub name: String,
    /// Node addresses as `host:port`.
    pub server_addrs: Vec<String>,
    /// The name or address that node certificates must contain, if it differs from the host in `server_addrs`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The cluster CA certificate, in PEM format.
    pub ca_cert: String,
    /// Operator token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The client certificate, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_cert: Option<String>,
    /// The client certificate's private key, in PEM format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_key: Option<String>,
}

/// Returns whether `name` is a valid context name. It is also used as the name of the context's certificate directory.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=64).contains(&name.len()) && !name.starts_with('.') && name.chars().all(is_allowed)
}

/// Rejects an unusable name. The context's certificates are stored in a directory with this name, next to the clusters
/// file.
pub fn check_name(name: &str) -> Result<(), UserError> {
    if is_valid_name(name) && name != "clusters.yaml" {
        return Ok(());
    }
    let text = format!(
        "invalid context name {name:?}; use --name to choose one that contains only letters, digits, `-`, `_` and `.`"
    );
    Err(UserError::new(ErrorCode::Usage, text))
}

impl Clusters {
    /// Reads the file. A missing file is treated as empty.
    ///
    /// Fails with `permission_denied` if the mode is not 0600, or with `validation_failed`.
    pub fn read(path: &Path) -> Result<Clusters, UserError> {
        let text = match read_private(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Clusters::default()),
            Err(error) => return Err(unreadable(path, &error)),
            Ok(Err(mode)) => return Err(insecure_mode(path, mode)),
            Ok(Ok(text)) => text,
        };
        let clusters: Clusters = parse(path, &text)?;
        if let Some(context) = clusters.contexts.iter().find(|context| context.server_addrs.is_empty()) {
            return Err(invalid(path, &format!("context {:?} has no server_addrs", context.name)));
        }
        let is_incomplete =
            |context: &&Context| context.client_cert_path.is_some() != context.client_key_path.is_some();
        if let Some(context) = clusters.contexts.iter().find(is_incomplete) {
            let text = format!("context {:?} must set client_cert_path and client_key_path together", context.name);
            return Err(invalid(path, &text));
        }
        Ok(clusters)
    }

    /// Writes the file, creating its directory if necessary.
    pub fn write(&self, path: &Path) -> Result<(), UserError> {
        if let Some(directory) = path.parent() {
            private_file::create_directory(directory)?;
        }
        private_file::write(path, &to_yaml(self)?)
    }

    /// Returns the context with this name.
    ///
    /// Fails with `usage` if there is none.
    pub fn find(&self, name: &str, path: &Path) -> Result<&Context, UserError> {
        self.contexts.iter().find(|context| context.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.contexts.iter().map(|context| context.name.as_str()).collect();
            let known = if names.is_empty() {
                "no contexts exist".to_owned()
            } else {
                format!("available: {}", names.join(", "))
            };
            UserError::new(
                ErrorCode::Usage,
                format!("{}: context {name:?} not found ({known}); add one with `jaco context import`", path.display()),
            )
            .with("context", name)
        })
    }

    /// Returns a mutable reference to the context with this name.
    pub fn find_mut(&mut self, name: &str) -> Option<&mut Context> {
        self.contexts.iter_mut().find(|context| context.name == name)
    }

    /// Adds a context, or replaces the one with the same name.
    pub fn put(&mut self, context: Context) {
        match self.find_mut(&context.name) {
            Some(known) => *known = context,
            None => self.contexts.push(context),
        }
    }
}

impl ContextFile {
    /// Reads and validates a context file for import.
    pub fn read(path: &Path) -> Result<ContextFile, UserError> {
        let text = std::fs::read_to_string(path).map_err(|error| unreadable(path, &error))?;
        let file: ContextFile = parse(path, &text)?;
        if !is_valid_name(&file.name) || file.server_addrs.is_empty() {
            return Err(invalid(
                path,
                "a context needs server_addrs, and a name that contains only letters, digits, `-`, `_` and `.`",
            ));
        }
        if file.client_cert.is_some() != file.client_key.is_some() {
            return Err(invalid(path, "client_cert and client_key must be set together"));
        }
        let texts = [
            ("ca_cert", Some(&file.ca_cert)),
            ("client_cert", file.client_cert.as_ref()),
            ("client_key", file.client_key.as_ref()),
        ];
        if let Some((key, _)) = texts.iter().find(|(_, text)| text.is_some_and(|text| !text.contains("-----BEGIN "))) {
            let text = format!("{key} must be PEM text that starts with -----BEGIN, not a file path");
            return Err(invalid(path, &text).with("field", key));
        }
        Ok(file)
    }

    /// Writes the file with mode 0600.
    pub fn write(&self, path: &Path) -> Result<(), UserError> {
        private_file::write(path, &to_yaml(self)?)
    }

    /// Writes the certificates to files under this directory, and returns a context that refers to them.
    pub fn unpack(self, directory: &Path) -> Result<Context, UserError> {
        let directory = directory.join(&self.name);
        private_file::create_directory(&directory)?;
        let put = |name: &str, content: &str| {
            let path = directory.join(name);
            private_file::write(&path, content).map(|()| path)
        };
        Ok(Context {
            ca_cert_path: Some(put("ca.crt", &self.ca_cert)?),
            client_cert_path: self.client_cert.as_deref().map(|pem| put("client.crt", pem)).transpose()?,
            client_key_path: self.client_key.as_deref().map(|pem| put("client.key", pem)).transpose()?,
            name: self.name,
            server_addrs: self.server_addrs,
            ssh: Vec::new(),
            server_name: self.server_name,
            token: self.token,
            sso_provider: None,
        })
    }
}

/// Returns the path of the clusters file: `$XDG_CONFIG_HOME/jaco/clusters.yaml`, or else
/// `~/.config/jaco/clusters.yaml`.
pub fn default_path(environment: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    // The XDG Base Directory Specification says that relative paths are ignored.
    let configured = environment("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let base = configured.or_else(|| environment("HOME").map(|home| Path::new(&home).join(".config")))?;
    Some(base.join("jaco/clusters.yaml"))
}

/// Reads a file with mode 0600. If it has a different mode, the inner result is an error that holds that mode.
fn read_private(path: &Path) -> io::Result<Result<String, u32>> {
    let mut file = File::open(path)?;
    let mode = file.metadata()?.permissions().mode() & 0o7777;
    if mode != 0o600 {
        return Ok(Err(mode));
    }
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok(Ok(text))
}

fn insecure_mode(path: &Path, mode: u32) -> UserError {
    UserError::new(
        ErrorCode::PermissionDenied,
        format!("{0} may contain tokens but has mode {mode:04o}; run chmod 600 {0}", path.display()),
    )
    .with("path", path.display())
    .with("mode", format!("{mode:04o}"))
}

fn unreadable(path: &Path, error: &io::Error) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, format!("cannot read {}: {error}", path.display()))
        .with("path", path.display())
}

fn invalid(path: &Path, reason: &str) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, format!("{}: {reason}", path.display())).with("path", path.display())
}

/// Parses YAML. An error reports the line number but not the line's text, which may contain a token.
fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, UserError> {
    serde_saphyr::from_str(text).map_err(|error: serde_saphyr::Error| {
        let location = error.location().map_or_else(String::new, |at| format!(" at line {}", at.line()));
        invalid(path, &format!("invalid format{location}; see `jaco context --help`"))
    })
}

fn to_yaml<T: Serialize>(value: &T) -> Result<String, UserError> {
    serde_saphyr::to_string(value).map_err(|error| UserError::internal("cannot serialize the file", error))
}

#[cfg(test)]
#[path = "contexts/tests.rs"]
mod tests;
