//! Decrypts stored deployment specs, in which some container settings are encrypted.

use std::sync::Arc;

use jaco_types::secret::SecretText;
use jaco_types::{DeploymentName, DeploymentSpec, Secret};

use crate::engine::RegistryAuth;

/// Decrypts stored specs, and the secrets and registry credentials that they need.
pub trait SpecDecryptor: Send + Sync + 'static {
    /// Returns the spec of this revision with its encrypted parts decrypted.
    ///
    /// # Errors
    /// Returns why the spec cannot be decrypted yet. The reconciler retries.
    fn decrypt(&self, deployment: &DeploymentName, revision: u64) -> Result<Arc<DeploymentSpec>, String>;

    /// Returns a secret's value, or `None` while this node cannot decrypt it.
    fn secret(&self, _secret: &Secret) -> Option<SecretText> {
        None
    }

    /// Returns the registry credentials for pulling this image, if the cluster has any.
    fn registry_auth(&self, _image: &str) -> Option<RegistryAuth> {
        None
    }
}

/// Decrypts nothing. For a cluster state without encrypted specs.
pub struct NoDecryption;

impl SpecDecryptor for NoDecryption {
    fn decrypt(&self, deployment: &DeploymentName, revision: u64) -> Result<Arc<DeploymentSpec>, String> {
        Err(format!("revision {revision} of deployment {deployment} is encrypted, and this runtime cannot decrypt it"))
    }
}
