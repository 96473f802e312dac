//! Connects Docker to replicated volumes.
//!
//! On its primary, a replicated volume has a *link*: a Docker volume of the usual name that is a bind mount of the
//! volume's data directory. Containers, backups and restores therefore use it like any other volume. Its state file is
//! also stored in the volume itself, so that it fails over with the data.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use jaco_replication::{Resource, Storage};
use jaco_state::BoxFuture;
use jaco_types::UserError;
use jaco_types::secret::SecretText;

use super::Files;
use super::layout::Location;
use super::state_file::StateFile;
use crate::engine::Volume;
use crate::error::{FileError, ReplicationError};

/// A call to the replication helper blocks for as long as the volume's I/O is suspended.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(60);

impl Volume {
    /// Returns the data directory, if this is a link.
    pub(crate) fn link_target(&self) -> Option<&Path> {
        Some(Path::new(self.options.get("device")?.reveal())).filter(|path| Resource::is_data_directory(path))
    }

    pub(crate) fn links_to(&self, resource: &Resource) -> bool {
        self.link_target() == Some(&resource.data_directory())
    }
}

pub(crate) fn link_options(resource: &Resource) -> BTreeMap<String, SecretText> {
    let device = resource.data_directory().display().to_string();
    let options = [("type", "none".to_owned()), ("o", "bind".to_owned()), ("device", device)];
    options.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
}

impl Files {
    pub(crate) async fn with_storage<'a, T>(
        &'a self,
        call: impl FnOnce(&'a dyn Storage) -> BoxFuture<'a, std::io::Result<T>>,
    ) -> Result<T, UserError> {
        let storage = self.options.storage.as_deref().ok_or(ReplicationError::NoStorage)?;
        let result = tokio::time::timeout(STORAGE_TIMEOUT, call(storage)).await;
        Ok(result.map_err(|_| ReplicationError::Timeout)?.map_err(ReplicationError::Storage)?)
    }

    /// Whether a Docker volume must not be used: it is being converted, or is a link whose target is not mounted.
    pub(crate) fn is_unusable(&self, volume: &Volume, state_file: &StateFile) -> bool {
        state_file.converting.is_some() || (volume.link_target().is_some() && !self.gates.is_ready(&volume.name))
    }

    /// Writes a state file. For a link, it is written to the volume first.
    pub(crate) async fn write_state(&self, location: &Location, state_file: StateFile) -> Result<(), UserError> {
        let view = self.store.view();
        if let Location::Volume(name) = location
            && let Some(record) = view.replicated(name).filter(|_| view.primary_of(name) == Some(self.node))
        {
            self.store_state(&Resource::new(&view, record, self.node), &state_file).await?;
        }
        state_file.write(&self.options.layout, location).await
    }

    pub(crate) async fn store_state(&self, resource: &Resource, state_file: &StateFile) -> Result<(), UserError> {
        let json = serde_json::to_string(state_file).map_err(FileError::StateFile)?;
        self.with_storage(|storage| storage.write_metadata(resource, json)).await
    }
}
