//! Receives an image from an operator's machine, skipping the layers that the cluster already has.
//!
//! The sender identifies a layer by its *diff ID*, the digest of its uncompressed archive. The store has it compressed,
//! under a different digest. The diff IDs in a configuration are unverified claims, so this node decompresses each
//! layer before it accepts a match. Otherwise one bad image would poison that layer for every later push.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufReader, Read, Seek};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use futures_util::{FutureExt, StreamExt, stream};
use jaco_state::View;
use jaco_types::ImageInfo;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::OwnedRwLockReadGuard;

use crate::cluster::BlobStream;
use crate::digest::Digest;
use crate::disk::blocking;
use crate::error::ImageError;
use crate::fetch::WantedBlob;
use crate::images::Images;
use crate::manifest::Descriptor;
use crate::needs::needed_images;
use crate::transfer::write_all;

/// Docker supports at most 127 layers.
const MAX_LAYERS: usize = 127;
const MAX_UNPACKED_BYTES: u64 = 32 << 30;
/// Timeout for reading the layer lists of the cluster's images. Layers of images that take longer are uploaded again.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_SEARCHES: usize = 8;

/// The part of an image configuration that describes its platform and layers.
#[derive(Deserialize)]
struct Configuration {
    architecture: String,
    os: String,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Vec<Digest>,
}

impl Configuration {
    fn parse(bytes: &[u8]) -> Result<Self, ImageError> {
        let invalid = |text: &str| Err(ImageError::Invalid(text.to_owned()));
        let Ok(read) = serde_json::from_slice::<Configuration>(bytes) else {
            return invalid("the image configuration is invalid");
        };
        if read.os != "linux" || read.architecture.len() > 16 || !read.architecture.chars().all(char::is_alphanumeric) {
            return invalid("the image is not a Linux image");
        }
        if read.rootfs.diff_ids.len() > MAX_LAYERS {
            return invalid("the image has more layers than Docker supports");
        }
        Ok(read)
    }
}

/// An image that is being received. No cleanup runs in the meantime. If the upload is dropped, a later cleanup deletes
/// its layers.
pub struct Upload {
    images: Arc<Images>,
    text: Bytes,
    configuration: Configuration,
    /// The digests and sizes of the layers that are present, by diff ID.
    layers: BTreeMap<Digest, (Digest, u64)>,
    pub(crate) max_unpacked_bytes: u64,
    _arriving: OwnedRwLockReadGuard<()>,
}

impl Images {
    /// Starts uploading an image with this configuration. Layers are reused only from the images in `sender_view`, the
    /// cluster state that the sender can see.
    pub async fn begin_upload(self: &Arc<Self>, text: Bytes, sender_view: &View) -> Result<Upload, ImageError> {
        let configuration = Configuration::parse(&text)?;
        let arriving = Arc::clone(&self.arriving).read_owned().await;
        let mut layers = BTreeMap::new();
        for (diff_id, layer) in self.claimed_layers(sender_view, Digest::of(&text)).await {
            let is_wanted = configuration.rootfs.diff_ids.contains(&diff_id) && !layers.contains_key(&diff_id);
            if is_wanted && self.diff_id_of(&layer).await.is_ok_and(|computed| computed == diff_id) {
                layers.insert(diff_id, (layer.digest, layer.size));
            }
        }
        let images = Arc::clone(self);
        Ok(Upload { images, text, configuration, layers, max_unpacked_bytes: MAX_UNPACKED_BYTES, _arriving: arriving })
    }

    /// Returns the layers of the known images, with their claimed diff IDs. Layers of an image with the same
    /// configuration come first, so that the same image gets the same digest again.
    async fn claimed_layers(self: &Arc<Self>, sender_view: &View, config_digest: Digest) -> Vec<(Digest, Descriptor)> {
        let searches =
            Vec::from_iter(needed_images(sender_view).into_keys().map(|image| self.layers_by_config(image).boxed()));
        let found = stream::iter(searches)
            .buffer_unordered(MAX_CONCURRENT_SEARCHES)
            .take_until(tokio::time::sleep(SEARCH_TIMEOUT));
        let mut found = Vec::from_iter(found.collect::<Vec<_>>().boxed().await.into_iter().flatten());
        found.sort_by_key(|(configuration, _)| (*configuration != config_digest, *configuration));
        found.into_iter().flat_map(|(_, layers)| layers).collect()
    }

    /// Returns the configuration digest and the layers of each of an image's manifests that some node has.
    async fn layers_by_config(self: &Arc<Self>, image: Digest) -> Vec<(Digest, Vec<(Digest, Descriptor)>)> {
        let Ok((root, _)) = self.manifest(image, None).await else { return Vec::new() };
        let children = root.children_for(&crate::needs::architectures(&self.store.view()));
        let children = Vec::from_iter(children.iter().map(|child| child.digest));
        let mut manifests = vec![root];
        for child in children {
            manifests.extend(self.manifest(child, None).await.ok().map(|(manifest, _)| manifest));
        }
        let mut parts = Vec::new();
        for manifest in manifests {
            let Some(Descriptor { digest, size, .. }) = manifest.config else { continue };
            let read = async {
                self.fetch(&WantedBlob { digest, size: Some(size), repository: None }).await?;
                self.on_disk(move |disk| Configuration::parse(&disk.read_small(digest).ok_or(ImageError::Missing)?))
                    .await
            };
            if let Ok(configuration) = read.await {
                let layers = manifest.blobs().skip(1).cloned();
                parts.push((digest, configuration.rootfs.diff_ids.into_iter().zip(layers).collect()));
            }
        }
        parts
    }

    async fn diff_id_of(self: &Arc<Self>, layer: &Descriptor) -> Result<Digest, ImageError> {
        let digest = layer.digest;
        let now = self.now();
        self.fetch(&WantedBlob { digest, size: Some(layer.size), repository: None }).await?;
        let (file, size) = self.disk.use_blob(digest, now).ok_or(ImageError::Missing)?;
        if size != layer.size {
            return Err(ImageError::Mismatch(format!("{digest:.19}")));
        }
        if let Some(computed) = self.state().diff_ids.get(&digest) {
            return Ok(*computed);
        }
        let computed = blocking(move || unpacked_digest(file, MAX_UNPACKED_BYTES)).await?;
        self.state().diff_ids.insert(digest, computed);
        Ok(computed)
    }
}

impl Upload {
    /// Returns the diff IDs of the layers that are still missing, without duplicates.
    pub fn wanted(&self) -> Vec<Digest> {
        let diff_ids = self.configuration.rootfs.diff_ids.iter().copied();
        Vec::from_iter(BTreeSet::from_iter(diff_ids.filter(|diff_id| !self.layers.contains_key(diff_id))))
    }

    /// Stores a gzip-compressed layer if it matches this diff ID.
    pub async fn receive(&mut self, diff_id: Digest, chunks: BlobStream) -> Result<(), ImageError> {
        let max_bytes = self.max_unpacked_bytes;
        let now = self.images.now();
        let writer = self.images.on_disk(|disk| disk.writer(0)).await?;
        let writer = write_all(writer, chunks, u64::MAX, |_| ()).await?;
        let digest = writer.digest();
        let size = writer.written();
        blocking(move || {
            if unpacked_digest(writer.share()?, max_bytes)? != diff_id {
                return Err(ImageError::Mismatch(format!("layer {diff_id:.19}")));
            }
            writer.finish(digest, now)
        })
        .await?;
        self.images.state().diff_ids.insert(digest, diff_id);
        self.layers.insert(diff_id, (digest, size));
        Ok(())
    }

    /// Stores the image on this node, and reserves it for the record or revision that is about to reference it.
    pub async fn finish(self) -> Result<ImageInfo, ImageError> {
        let descriptor = |kind: &str, (digest, size): (Digest, u64)| json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": digest.to_string(), "size": size});
        let layer = |diff_id| self.layers.get(diff_id).map(|layer| descriptor("layer.v1.tar+gzip", *layer));
        let layers: Option<Vec<_>> = self.configuration.rootfs.diff_ids.iter().map(layer).collect();
        let layers = layers.ok_or_else(|| ImageError::Interrupted("a layer was not sent".to_owned()))?;
        let configuration = self.images.store_manifest(self.text.clone()).await?;
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": descriptor("config.v1+json", (configuration, self.text.len() as u64)),
            "layers": layers,
        });
        let digest = self.images.store_manifest(manifest.to_string().into()).await?;
        self.images.reserve(digest);
        Ok(ImageInfo { digest: digest.to_string(), architectures: [self.configuration.architecture].into() })
    }
}

/// Returns the digest of a file's decompressed content, which may be at most `max_bytes`. This is blocking.
fn unpacked_digest(mut file: File, max_bytes: u64) -> Result<Digest, ImageError> {
    file.rewind()?;
    let unpacked = MultiGzDecoder::new(BufReader::with_capacity(1 << 16, file)).take(max_bytes.saturating_add(1));
    let content = jaco_fs::sha256(unpacked).map_err(|_| ImageError::Mismatch("a compressed layer".to_owned()))?;
    if content.bytes > max_bytes {
        return Err(ImageError::TooLarge(max_bytes));
    }
    Ok(Digest(content.digest()))
}
