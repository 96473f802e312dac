//! Reads an image's configuration without downloading its layers.

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_types::ImageConfig;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::digest::Digest;
use crate::error::ImageError;
use crate::fetch::WantedBlob;
use crate::images::Images;
use crate::manifest::MAX_MANIFEST_BYTES;
use crate::needs::{Image, architectures};

#[derive(Deserialize)]
struct Document {
    #[serde(default)]
    architecture: String,
    config: Option<Config>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    env: Option<Vec<String>>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
}

impl Images {
    /// Returns the configuration for one of the nodes' architectures, from this disk, another node or the registry.
    pub async fn config(self: &Arc<Self>, image: &Image) -> Result<ImageConfig, ImageError> {
        let mut result = self.read_config(image).await;
        for architecture in architectures(&self.store.view()) {
            if result.is_err()
                && let Ok(digest) = self.substitute(image.digest, &architecture).await
            {
                result = self.read_config(&Image { digest, repository: None }).await;
            }
        }
        result
    }

    /// Returns the architecture of a single-manifest image, if it declares one. Only its configuration contains it.
    pub async fn architecture(self: &Arc<Self>, image: &Image) -> Result<Option<String>, ImageError> {
        let is_word =
            |text: &String| (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        if self.manifest(image.digest, image.repository.as_ref()).await?.0.config.is_none() {
            return Ok(None);
        }
        Ok(Some(self.read_document(image).await?.architecture).filter(is_word))
    }

    async fn read_config(self: &Arc<Self>, image: &Image) -> Result<ImageConfig, ImageError> {
        let Config { env, volumes } = self.read_document(image).await?.config.unwrap_or_default();
        Ok(ImageConfig {
            environment: env.unwrap_or_default(),
            volumes: volumes.unwrap_or_default().into_keys().collect(),
        })
    }

    async fn read_document(self: &Arc<Self>, image: &Image) -> Result<Document, ImageError> {
        let invalid =
            || ImageError::Invalid("the image has no readable configuration for the nodes' architectures".to_owned());
        let repository = image.repository.as_ref();
        let (mut manifest, _) = self.manifest(image.digest, repository).await?;
        let child: Option<Digest> =
            manifest.children_for(&architectures(&self.store.view())).first().map(|child| child.digest);
        if let Some(child) = child {
            (manifest, _) = self.manifest(child, repository).await?;
        }
        let blob = manifest.config.filter(|blob| blob.size <= MAX_MANIFEST_BYTES).ok_or_else(invalid)?;
        self.fetch(&WantedBlob { digest: blob.digest, size: Some(blob.size), repository: repository.cloned() }).await?;
        let bytes = self.on_disk(move |disk| disk.read_small(blob.digest).ok_or(ImageError::Missing)).await?;
        serde_json::from_slice(&bytes).map_err(|_| invalid())
    }
}
