//! Reads the configuration of an image that Docker can run but not inspect.
//!
//! With the containerd image store, a pull skips a layer that Docker already unpacked from a differently compressed
//! blob (moby/moby#49784). Inspecting such an image returns no configuration. A container created from it does have the
//! configuration, so this module creates one without starting it.

use std::collections::BTreeMap;

use bollard::models::ContainerCreateBody;
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, InspectContainerOptions, RemoveContainerOptionsBuilder,
};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{DockerEngine, LONG_TIMEOUT, SHORT_TIMEOUT, ignore_not_found};
use crate::engine::{EngineError, Image};

/// The cache capacity, which exceeds the number of images that a node runs.
const MAX_CACHED_IMAGES: usize = 1024;

/// The fields that the inspection does return.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PartialInspection {
    id: String,
    repo_tags: Option<Vec<String>>,
    repo_digests: Option<Vec<String>>,
}

#[derive(Clone)]
pub(super) struct Settings {
    entrypoint: Vec<String>,
    volumes: Vec<String>,
}

/// Settings read from temporary containers, by image ID. The lock is held while such a container exists.
pub(super) type SettingsCache = Mutex<BTreeMap<String, Settings>>;

impl DockerEngine {
    pub(super) async fn describe_incomplete(&self, inspection: PartialInspection) -> Result<Image, EngineError> {
        let PartialInspection { id, repo_tags, repo_digests } = inspection;
        let mut cache = self.settings_cache.lock().await;
        let settings = match cache.get(&id) {
            Some(settings) => settings.clone(),
            None => self.settings_of(&id).await?,
        };
        if cache.len() >= MAX_CACHED_IMAGES {
            cache.clear();
        }
        cache.insert(id.clone(), settings.clone());
        let Settings { entrypoint, volumes } = settings;
        let tags = repo_tags.unwrap_or_default();
        Ok(Image { id, tags, digests: repo_digests.unwrap_or_default(), created_at_ms: None, entrypoint, volumes })
    }

    async fn settings_of(&self, id: &str) -> Result<Settings, EngineError> {
        let docker = self.client().await?;
        let name = format!("jaco-look-{:.12}", id.trim_start_matches("sha256:"));
        let remove = async || {
            let call = docker.remove_container(&name, Some(RemoveContainerOptionsBuilder::new().v(true).build()));
            ignore_not_found(self.with_timeout("remove", LONG_TIMEOUT, call).await)
        };
        // A crash may have left a container with this name.
        remove().await?;
        let body = ContainerCreateBody {
            image: Some(id.to_owned()),
            // Docker rejects a container without a command, and the image may not define one.
            cmd: Some(vec!["true".to_owned()]),
            network_disabled: Some(true),
            ..Default::default()
        };
        let options = CreateContainerOptionsBuilder::new().name(&name).build();
        self.with_timeout("create", LONG_TIMEOUT, docker.create_container(Some(options), body)).await?;
        let found = self.with_timeout(
            "inspect",
            SHORT_TIMEOUT,
            docker.inspect_container(&name, None::<InspectContainerOptions>),
        );
        let found = found.await;
        remove().await?;
        let config = found?.config.unwrap_or_default();
        Ok(Settings { entrypoint: config.entrypoint.unwrap_or_default(), volumes: config.volumes.unwrap_or_default() })
    }
}
