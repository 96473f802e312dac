//! Creates the context file that lets an operator connect to the cluster from another machine.

use std::path::Path;

use jaco_client::secrets::PendingCertificate;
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

    /// Writes the file. The context is named after the cluster if that is a valid context name, or else after the
    /// cluster ID.
    pub fn write(&self, issued: IssuedCertificates) -> Result<(), UserError> {
        if issued.certificate.is_empty() {
            return Err(UserError::new(ErrorCode::Internal, "the daemon sent no client certificate"));
        }
        let has_valid_name = contexts::is_valid_name(&issued.cluster_name);
        let file = ContextFile {
            name: if has_valid_name { issued.cluster_name } else { issued.cluster_id },
            server_addrs: issued.servers,
            server_name: None,
            ca_cert: issued.ca_certificate,
            token: None,
            client_cert: Some(issued.certificate),
            client_key: Some(self.pending_certificate.key_pem()),
        };
        file.write(self.path)
    }
}
