//! Manages the files that containers mount as `/etc/resolv.conf`.
//!
//! A file's name is derived from its container's settings, including expanded placeholders and the `jaco run` command.
//! The cluster state has neither, so the files in use are found from the containers' mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use jaco_runtime::RESOLV_CONF_SUFFIX;
use jaco_state::View;
use jaco_types::{DeploymentName, DeploymentSpec, ReplicaDesired, ServiceSpec, SpecHash, Subnet};
use tokio::time::Instant;

use super::RESERVATION_TTL;
use crate::dns::resolv_conf::{self, HostResolver};
use crate::error::BridgeError;
use crate::local::LocalContainer;
use crate::shared::Shared;

pub(crate) struct ResolverFiles {
    shared: Arc<Shared>,
    /// The files reserved for containers that may not exist yet, and when each was written. Locked while a reserved
    /// file is written and while files are removed.
    reserved: Mutex<BTreeMap<PathBuf, Instant>>,
}

impl ResolverFiles {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        ResolverFiles { shared, reserved: Mutex::default() }
    }

    /// Writes the file for a container that is about to be created or started. Returns `None` if the container has no
    /// bridge.
    pub(crate) fn write(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        service: &ServiceSpec,
    ) -> Result<Option<PathBuf>, BridgeError> {
        let Some(text) = self.text(view, spec, service) else { return Ok(None) };
        let path = self.file(&spec.name, &service.hash());
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        write_text(&path, &text)?;
        reserved.insert(path.clone(), Instant::now());
        Ok(Some(path))
    }

    /// Rewrites the files of a deployment's containers, because a gateway may have changed.
    pub(super) fn rewrite(&self, view: &View, deployment: &str) {
        let specs: BTreeMap<PathBuf, _> = {
            let local = self.shared.local.borrow();
            let containers = local.containers().filter(|container| container.deployment == deployment);
            containers.filter_map(|container| Some((self.file_of(container)?, container.spec(view)?))).collect()
        };
        for (path, (spec, service)) in specs {
            let Some(text) = self.text(view, spec, service) else { continue };
            if let Err(error) = write_text(&path, &text) {
                let error = jaco_runtime::NetworkError::from(error);
                tracing::warn!(%error, "cannot update resolv.conf; containers may send DNS queries to an old \
                                        gateway until they restart");
            }
        }
    }

    /// Removes the files that are neither mounted nor reserved.
    pub(super) fn remove_unused(&self, view: &View) {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        // Reservations only expire. A mount does not end one, because the mount may belong to another container that is
        // about to be removed.
        reserved.retain(|_, written| written.elapsed() < RESERVATION_TTL);
        let mut mounted: BTreeSet<PathBuf> =
            self.shared.local.borrow().containers().filter_map(|container| self.file_of(container)).collect();
        // Also keep the files of this node's replicas, because the list above omits containers that Docker cannot
        // inspect.
        let replicas = view.on_node::<ReplicaDesired>(self.shared.options.node);
        mounted.extend(replicas.map(|replica| self.file(&replica.deployment, &replica.spec_hash)));
        let files = std::fs::read_dir(self.dir()).into_iter().flatten().flatten().map(|entry| entry.path());
        for file in files.filter(|file| !mounted.contains(file) && !reserved.contains_key(file)) {
            if let Err(error) = std::fs::remove_file(file) {
                tracing::debug!(%error, "cannot remove an unused resolv.conf");
            }
        }
    }

    fn dir(&self) -> PathBuf {
        let dir = self.shared.options.data_dir.join("resolv");
        std::path::absolute(&dir).unwrap_or(dir)
    }

    /// Containers with identical settings in the same deployment share a file.
    fn file(&self, deployment: &DeploymentName, hash: &SpecHash) -> PathBuf {
        self.dir().join(format!("{deployment}-{hash}{RESOLV_CONF_SUFFIX}"))
    }

    /// Uses only the file name from Docker, which may report the directory under a different path.
    fn file_of(&self, container: &LocalContainer) -> Option<PathBuf> {
        Some(self.dir().join(Path::new(container.resolv_conf.as_ref()?).file_name()?))
    }

    fn text(&self, view: &View, spec: &DeploymentSpec, service: &ServiceSpec) -> Option<String> {
        let owner = spec.network_owner(service);
        let key = Subnet::key_of(&spec.networks_of(owner).first()?.scope, self.shared.options.node);
        Some(resolv_conf::text(view.get::<Subnet>(&key)?.gateway(), &owner.container, &HostResolver::read()))
    }
}

fn write_text(path: &Path, text: &str) -> Result<(), BridgeError> {
    resolv_conf::write(path, text).map_err(|error| BridgeError::ResolverFile { path: path.to_owned(), error })
}
