//! Creates the context file that lets an operator connect to the cluster from another machine.

use std::path::Path;

use jaco_client::secrets::PendingCertificate;
use jaco_proto::v1::{ClusterStatusResponse, IssueTokenResponse};
use jaco_types::{ErrorCode, UserError};

use crate::contexts::{self, ContextFile};

/// A context file whose client certificate is not signed yet. The private key is generated here and stored only in the
/// file.
pub struct PendingContext<'a> {
    path: &'a Path,
    pending_certificate: PendingCertificate,
}

/// The certificates that the daemon returned, and the cluster that they belong to.
pub struct IssuedCertificates {
    pub cluster_id: String,
    pub cluster_name: String,
    /// Node addresses as `host:port`.
    pub servers: Vec<String>,
    /// The cluster CA certificate, in PEM format.
    pub ca_certificate: String,
    /// The client certificate, in PEM format.
    pub certificate: String,
}

impl<'a> PendingContext<'a> {
    /// Checks that the file can be created, and generates the key.
    pub fn prepare(path: &'a Path) -> Result<Self, UserError> {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        if path.exists() || !directory.is_dir() {
            let reason = if path.exists() { "the file already exists" } else { "its directory does not exist" };
            let text = format!("--context-file {}: {reason}", path.display());
            return Err(UserError::new(ErrorCode::Usage, text).with("path", path.display()));
        }
        Ok(PendingContext { path, pending_certificate: PendingCertificate::new()? })
    }

    /// Returns the DER-encoded certificate signing request for the daemon.
    pub fn request(&self) -> Vec<u8> {
        self.pending_certificate.request()
    }

    /// Writes the file.
    pub fn write(&self, issued: IssuedCertificates) -> Result<(), UserError> {
        issued.with_key(&self.pending_certificate)?.write(self.path)
    }
}

impl IssuedCertificates {
    /// Returns the certificates of a new token.
    pub fn of_token(cluster: ClusterStatusResponse, response: &IssueTokenResponse) -> Self {
        IssuedCertificates {
            cluster_id: cluster.cluster_id,
            cluster_name: cluster.cluster_name,
            servers: cluster.nodes.into_iter().map(|node| node.grpc_address).collect(),
            ca_certificate: response.ca_certificate.clone(),
            certificate: response.certificate.clone(),
        }
    }

    /// Completes the context with the key for which the certificate was requested.
    pub fn with_key(self, key: &PendingCertificate) -> Result<ContextFile, UserError> {
        if self.certificate.is_empty() {
            return Err(UserError::new(ErrorCode::Internal, "the daemon sent no client certificate"));
        }
        Ok(ContextFile {
            name: default_name(&self.cluster_name, &self.cluster_id).to_owned(),
            server_addrs: self.servers,
            server_name: None,
            ca_cert: self.ca_certificate,
            token: None,
            client_cert: Some(self.certificate),
            client_key: Some(key.key_pem()),
        })
    }
}

/// Returns the name of a cluster's context.
pub fn default_name<'a>(cluster_name: &'a str, cluster_id: &'a str) -> &'a str {
    if contexts::is_valid_name(cluster_name) { cluster_name } else { cluster_id }
}
