//! Builds the runtime (`jaco_runtime`, which runs this node's containers through Docker), and connects it to the
//! network, the ingress and the cluster state.

use std::sync::Arc;

use jaco_controlplane::{Encryption, HostSampler};
use jaco_runtime::engine::RegistryAuth;
use jaco_runtime::{Counters, LeaseHandle, Options as RuntimeOptions, Runtime, SpecDecryptor};
use jaco_state::Store;
use jaco_types::secret::SecretText;
use jaco_types::{DeploymentName, DeploymentRevision, DeploymentSpec, NodeId, RegistryCredential, Secret};

use crate::config::Config;
use crate::stored_logs::LocalLogs;
use crate::traffic::ClusterTraffic;

/// What the runtime stores in the data directory.
pub(crate) struct OnDisk {
    pub(crate) files: jaco_runtime::FileOptions,
    pub(crate) images: jaco_runtime::ImageOptions,
    pub(crate) logs: Arc<LocalLogs>,
}

/// Builds the runtime for the configured Docker daemon.
pub(crate) fn build(
    config: &Config,
    (node, store): (NodeId, Arc<dyn Store>),
    traffic: ClusterTraffic,
    lease: LeaseHandle,
    encryption: Option<Encryption>,
    OnDisk { files, images, logs }: OnDisk,
) -> Runtime {
    let mut options = RuntimeOptions::new(config.engine(), Arc::clone(&store), traffic.discovery.clone(), node);
    if let Some(encryption) = encryption {
        options.specs = Arc::new(StoredSpecs { store, encryption });
    }
    options.traffic = Arc::new(traffic);
    options.exclusive = Some(crate::fencing::exclusive(config, lease));
    options.allowed_binds = config.allowed_binds.clone();
    options.default_monitor = config.default_monitor;
    options.files = files;
    options.images = images;
    options.logs = logs;
    options.host_counters = machine_counters;
    Runtime::new(options)
}

/// Reads the specs of stored revisions, and decrypts their encrypted parts with this node's key.
pub(crate) struct StoredSpecs {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) encryption: Encryption,
}

impl SpecDecryptor for StoredSpecs {
    fn secret(&self, secret: &Secret) -> Option<SecretText> {
        self.encryption.keyring(&self.store.view()).ok()?.decrypt_text(secret, &secret.value).ok()
    }

    fn registry_auth(&self, image: &str) -> Option<RegistryAuth> {
        let view = self.store.view();
        let credential = RegistryCredential::for_image(view.list(), image)?;
        Some(RegistryAuth {
            username: credential.username.clone(),
            password: self.encryption.keyring(&view).ok()?.decrypt_text(credential, &credential.password).ok()?,
        })
    }

    fn decrypt(&self, deployment: &DeploymentName, revision: u64) -> Result<Arc<DeploymentSpec>, String> {
        let view = self.store.view();
        let stored = view.get::<DeploymentRevision>(&DeploymentRevision::key_of(deployment, revision));
        let stored = stored.ok_or_else(|| format!("revision {revision} of {deployment} no longer exists"))?;
        self.encryption
            .decrypt_revision(&view, stored)
            .map(|decrypted| Arc::clone(&decrypted.spec))
            .map_err(|error| error.to_string())
    }
}

/// Returns the resource usage counters of the entire host.
fn machine_counters() -> Option<Counters> {
    HostSampler::counters().map(|host| Counters {
        cpu_time: host.busy,
        memory_bytes: host.memory_bytes,
        memory_limit_bytes: host.memory_total_bytes,
        received_bytes: host.received_bytes,
        sent_bytes: host.sent_bytes,
        ..Counters::default()
    })
}
