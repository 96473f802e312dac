//! Transfers images that are pinned to a digest between Docker, the cluster's image store and registries.

use std::sync::Arc;

use jaco_image_store::{Digest, Image, ImageError, Images, ManifestSource, Registry};
use jaco_types::{INTERNAL_REGISTRY, ImageInfo, ImageSource, PullPolicy, ServiceSpec};

use super::NodeImages;
use super::inventory::Entry;
use crate::engine::{EngineError, ProgressSink, RegistryAuth};

/// An image that a service pins by digest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PinnedImage {
    pub(crate) digest: String,
    /// The image name in Docker.
    pub(crate) name: String,
    /// The reference in its registry, or `None` if the image exists only in the cluster.
    pub(crate) registry_reference: Option<String>,
    /// The tag that the digest was resolved from.
    pub(crate) tag: Option<String>,
    /// The image's identity in the image store, or `None` if the store must not or cannot fetch it.
    pub(crate) stored: Option<Image>,
    pub(crate) may_be_pulled: bool,
}

impl PinnedImage {
    pub(crate) fn of(service: &ServiceSpec) -> Option<PinnedImage> {
        let container = &service.container;
        let has_registry = service.image_source == ImageSource::Registry;
        Some(PinnedImage {
            digest: container.pinned_digest()?.to_owned(),
            name: container.engine_image(),
            registry_reference: has_registry.then(|| container.registry_image()),
            tag: (has_registry && container.digest.is_some()).then(|| container.image.clone()),
            stored: Image::of(service),
            may_be_pulled: !has_registry || service.pull_policy != PullPolicy::Never,
        })
    }

    fn entry(&self) -> Entry {
        Entry { pin: Some(self.digest.clone()), ..Entry::default() }
    }
}

/// Why an image could not be transferred to Docker or the image store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PinnedError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("{0}")]
    Store(String),
}

impl From<ImageError> for PinnedError {
    fn from(error: ImageError) -> Self {
        PinnedError::Store(error.to_string())
    }
}

fn auth_of(registry: &Registry) -> RegistryAuth {
    let auth = registry.login();
    RegistryAuth { username: auth.username.clone(), password: auth.password.clone().into() }
}

/// Returns the most specific error. Docker only reports that a request to the loopback registry failed, while the image
/// store records the cause.
fn cause(registry: &Registry, error: EngineError) -> PinnedError {
    match registry.failure() {
        Some(failure) if !error.is_unreachable() && !error.is_out_of_space() => failure.into(),
        Some(_) | None => PinnedError::Engine(error),
    }
}

impl NodeImages {
    /// Whether Docker has the image. If someone else pulled it, it is tagged with JACO's name.
    pub(crate) async fn has_image(&self, pinned: &PinnedImage) -> Result<bool, EngineError> {
        if self.engine.image(&pinned.name).await?.is_some() {
            return Ok(true);
        }
        let Some(reference) = &pinned.registry_reference else { return Ok(false) };
        if self.engine.image(reference).await?.is_none() {
            return Ok(false);
        }
        self.adopt(pinned, reference).await.map(|()| true)
    }

    /// Tags an image that did not come through the image store, and queues it for a push to the store.
    async fn adopt(&self, pinned: &PinnedImage, reference: &str) -> Result<(), EngineError> {
        self.inventory.insert(&pinned.name, pinned.entry()).await;
        self.engine.tag(reference, &pinned.name).await?;
        self.inventory.insert(&pinned.name, Entry { waits_for_store: true, ..pinned.entry() }).await;
        self.push_pending.notify_one();
        Ok(())
    }

    /// Pulls a pinned image into Docker.
    pub(crate) async fn fetch(
        &self,
        pinned: &PinnedImage,
        platform: Option<&str>,
        auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Result<(), PinnedError> {
        self.inventory.insert(&pinned.name, pinned.entry()).await;
        let mut result = Err(PinnedError::from(ImageError::Missing));
        let mut is_rate_limited = false;
        if let (Some(images), Some(image)) = (&self.images, &pinned.stored) {
            for source in [ManifestSource::Original, ManifestSource::Substitute] {
                let (pulled, failure) = match images.serve_pull(image, source).await {
                    Ok(registry) => {
                        (self.pull_from_store(&registry, pinned, platform, &progress).await, registry.failure())
                    }
                    Err(error) => (Err(error.clone().into()), Some(error)),
                };
                if matches!(&pulled, Err(PinnedError::Engine(error)) if error.is_out_of_space()) {
                    return pulled;
                }
                is_rate_limited |= failure.is_some_and(|failure| failure.is_rate_limited());
                // Keep the first error, which is more informative than a missing substitute image.
                if pulled.is_ok() || source == ManifestSource::Original {
                    result = pulled;
                }
                if result.is_ok() {
                    break;
                }
            }
        }
        if let (Err(error), Some(reference), false) = (&result, &pinned.registry_reference, is_rate_limited) {
            tracing::debug!(image = %reference, %error, "cannot pull the image through the image store; pulling from its registry");
            self.pull(reference, Some(&pinned.digest), platform, auth, progress).await?;
            result = Ok(self.adopt(pinned, reference).await?);
        }
        result?;
        // A cleanup during the pull would not have found the name, and may have dropped its entry.
        self.inventory.update(|entries| _ = entries.entry(pinned.name.clone()).or_insert_with(|| pinned.entry())).await;
        if let Err(error) = self.move_tag(pinned).await {
            tracing::warn!(image = %pinned.name, %error, "pulled the image, but cannot tag it");
        }
        Ok(())
    }

    async fn pull_from_store(
        &self,
        registry: &Registry,
        pinned: &PinnedImage,
        platform: Option<&str>,
        progress: &ProgressSink,
    ) -> Result<(), PinnedError> {
        let temporary = registry.reference();
        self.inventory.insert(temporary, pinned.entry()).await;
        let pull = self.engine.pull(temporary, platform, Some(auth_of(registry)), Arc::clone(progress));
        let result = match pull.await {
            Ok(()) => self.engine.tag(temporary, &pinned.name).await.map_err(PinnedError::from),
            Err(error) => Err(cause(registry, error)),
        };
        self.remove_temporary_name(temporary).await;
        result
    }

    /// Removes a temporary name that refers to the loopback registry. If this fails, the cleanup removes it later.
    async fn remove_temporary_name(&self, name: &str) {
        if self.engine.remove_image(name).await.is_ok() {
            self.inventory.remove(name).await;
        }
    }

    /// Pulls an image directly from its registry.
    pub(crate) async fn pull(
        &self,
        reference: &str,
        pin: Option<&str>,
        platform: Option<&str>,
        auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Result<(), EngineError> {
        self.track_name(reference, pin, self.engine.pull(reference, platform, auth, progress)).await
    }

    /// Tags the image as a pull of the tag would have, because an unpinned revision finds its local image by that tag.
    /// The tag never moves back to an older image, since other containers on the host may use it.
    async fn move_tag(&self, pinned: &PinnedImage) -> Result<(), EngineError> {
        let Some(tag) = &pinned.tag else { return Ok(()) };
        let created = async |reference| self.engine.image(reference).await.map(|found| found?.created_at_ms);
        if created(tag).await? > created(&pinned.name).await? {
            return Ok(());
        }
        self.track_name(tag, Some(&pinned.digest), self.engine.tag(&pinned.name, tag)).await
    }

    /// Runs a call that gives an image a name that others may also use. JACO manages the name from then on, unless it
    /// already existed and was unmanaged.
    async fn track_name(
        &self,
        name: &str,
        pin: Option<&str>,
        call: impl Future<Output = Result<(), EngineError>>,
    ) -> Result<(), EngineError> {
        let id = async || self.engine.image(name).await.map(|image| image.map(|image| image.id));
        let before = id().await;
        let entry = self.inventory.get(name).await;
        call.await?;
        let (Ok(before), Ok(Some(after))) = (before, id().await) else { return Ok(()) };
        let was_managed = entry.as_ref().is_some_and(|entry| entry.id == before);
        if before.is_some() && !was_managed {
            return Ok(());
        }
        // The image that had the name may now be untagged, so track it by ID.
        if let (Some(before), Some(entry)) = (before.filter(|before| *before != after), entry) {
            self.inventory.insert(&before, entry).await;
        }
        self.inventory.insert(name, Entry { id: Some(after), pin: pin.map(str::to_owned), ..Entry::default() }).await;
        Ok(())
    }

    /// Pushes a local image to the image store, and takes ownership of it.
    pub(crate) async fn store_image(&self, reference: &str) -> Result<ImageInfo, PinnedError> {
        let images =
            self.images.as_ref().ok_or_else(|| PinnedError::Store("this node has no image store".to_owned()))?;
        let image = self.push(images, reference).await?.into_image().await?;
        // This name retains the layers, so that a replica's pull on this node reuses them.
        let name = format!("{INTERNAL_REGISTRY}/built:{}", image.digest.replace(':', "-"));
        self.inventory.insert(&name, Entry { pin: Some(image.digest.clone()), ..Entry::default() }).await;
        self.engine.tag(reference, &name).await?;
        Ok(image)
    }

    /// Pushes a pinned image that Docker pulled directly to the image store, as a substitute for the pinned digest. The
    /// pushed manifest has the same content, but often a different digest.
    pub(super) async fn store_substitute(
        &self,
        images: &Arc<Images>,
        name: &str,
        pin: Digest,
    ) -> Result<(), PinnedError> {
        Ok(self.push(images, name).await?.into_substitute(pin).await?)
    }

    async fn push(&self, images: &Arc<Images>, reference: &str) -> Result<Registry, PinnedError> {
        let registry = images.accept_push().await?;
        let temporary = registry.reference();
        self.inventory.insert(temporary, Entry::default()).await;
        self.engine.tag(reference, temporary).await?;
        let pushed = self.engine.push(temporary, auth_of(&registry)).await;
        self.remove_temporary_name(temporary).await;
        pushed.map_err(|error| cause(&registry, error))?;
        Ok(registry)
    }
}
