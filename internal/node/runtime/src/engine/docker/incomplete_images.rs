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

use super::{DockerEngine, LONG, SHORT, gone_is_fine};
use crate::engine::{EngineError, Image};

/// The cache capacity, which exceeds the number of images that a node runs.
const REMEMBERED: usize = 1024;

/// The fields that the inspection does return.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Names {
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
pub(super) type KnownSettings = Mutex<BTreeMap<String, Settings>>;

impl DockerEngine {
    pub(super) async fn describe_incomplete(&self, names: Names) -> Result<Image, EngineError> {
        let Names { id, repo_tags, repo_digests } = names;
        let mut known = self.known_settings.lock().await;
        let settings = match known.get(&id) {
            Some(settings) => settings.clone(),
            None => self.settings_of(&id).await?,
        };
        if known.len() >= REMEMBERED {
            known.clear();
        }
        known.insert(id.clone(), settings.clone());
        let Settings { entrypoint, volumes } = settings;
        let tags = repo_tags.unwrap_or_default();
        Ok(Image { id, tags, digests: repo_digests.unwrap_or_default(), created_at_ms: None, entrypoint, volumes })
    }

    async fn settings_of(&self, id: &str) -> Result<Settings, EngineError> {
        let docker = self.client().await?;
        let name = format!("jaco-look-{:.12}", id.trim_start_matches("sha256:"));
        let remove = async || {
            let call = docker.remove_container(&name, Some(RemoveContainerOptionsBuilder::new().v(true).build()));
            gone_is_fine(self.bounded("remove", LONG, call).await)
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
        self.bounded("create", LONG, docker.create_container(Some(options), body)).await?;
        let found = self.bounded("inspect", SHORT, docker.inspect_container(&name, None::<InspectContainerOptions>));
        let found = found.await;
        remove().await?;
        let config = found?.config.unwrap_or_default();
        Ok(Settings { entrypoint: config.entrypoint.unwrap_or_default(), volumes: config.volumes.unwrap_or_default() })
    }
}
