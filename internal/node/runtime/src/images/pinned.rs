//! Transfers pinned images between Docker, the image store and registries.

use std::sync::Arc;

use jaco_image_store::{Digest, Form, Image, ImageError, Images, Registry};
use jaco_types::{ImageInfo, ImageSource, OWN_IMAGES, PullPolicy, ServiceSpec};

use super::NodeImages;
use super::ledger::Entry;
use crate::engine::{EngineError, Login, ProgressSink};

/// An image that a service pins by digest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Pinned {
    pub(crate) digest: String,
    /// The image name in Docker.
    pub(crate) name: String,
    /// The reference in its registry, or `None` if the image exists only in the cluster.
    pub(crate) at_registry: Option<String>,
    /// The tag that the digest was resolved from.
    pub(crate) tag: Option<String>,
    /// The image's identity in the image store, or `None` if the store must not or cannot fetch it.
    pub(crate) stored: Option<Image>,
    pub(crate) may_be_pulled: bool,
}

impl Pinned {
    pub(crate) fn of(service: &ServiceSpec) -> Option<Pinned> {
        let container = &service.container;
        let has_registry = service.image_source == ImageSource::Registry;
        Some(Pinned {
            digest: container.pin()?.to_owned(),
            name: container.engine_image(),
            at_registry: has_registry.then(|| container.registry_image()),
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

fn login_of(registry: &Registry) -> Login {
    let login = registry.login();
    Login { username: login.username.clone(), password: login.password.clone().into() }
}

/// Returns the most specific error. Docker only knows that a request to the loopback registry failed, but the image
/// store knows why.
fn cause(registry: &Registry, error: EngineError) -> PinnedError {
    match registry.failure() {
        Some(failure) if !error.is_unreachable() && !error.lacks_room() => failure.into(),
        Some(_) | None => PinnedError::Engine(error),
    }
}

impl NodeImages {
    /// Whether Docker has the image. If someone else pulled it, it is tagged with JACO's name.
    pub(crate) async fn has(&self, pinned: &Pinned) -> Result<bool, EngineError> {
        if self.engine.image(&pinned.name).await?.is_some() {
            return Ok(true);
        }
        let Some(reference) = &pinned.at_registry else { return Ok(false) };
        if self.engine.image(reference).await?.is_none() {
            return Ok(false);
        }
        self.adopt(pinned, reference).await.map(|()| true)
    }

    /// Tags an image that did not come through the image store, and queues it for a push to the store.
    async fn adopt(&self, pinned: &Pinned, reference: &str) -> Result<(), EngineError> {
        self.ledger.insert(&pinned.name, pinned.entry()).await;
        self.engine.tag(reference, &pinned.name).await?;
        self.ledger.insert(&pinned.name, Entry { waits_for_store: true, ..pinned.entry() }).await;
        self.pulled.notify_one();
        Ok(())
    }

    /// Pulls a pinned image into Docker.
    pub(crate) async fn bring(
        &self,
        pinned: &Pinned,
        platform: Option<&str>,
        login: Option<Login>,
        progress: ProgressSink,
    ) -> Result<(), PinnedError> {
        self.ledger.insert(&pinned.name, pinned.entry()).await;
        let mut result = Err(PinnedError::from(ImageError::Missing));
        let mut is_rate_limited = false;
        if let (Some(images), Some(image)) = (&self.images, &pinned.stored) {
            for form in [Form::Original, Form::StandIn] {
                let (pulled, failure) = match images.offer(image, form).await {
                    Ok(registry) => (self.pull_offer(&registry, pinned, platform, &progress).await, registry.failure()),
                    Err(error) => (Err(error.clone().into()), Some(error)),
                };
                if matches!(&pulled, Err(PinnedError::Engine(error)) if error.lacks_room()) {
                    return pulled;
                }
                is_rate_limited |= failure.is_some_and(|failure| failure.is_rate_limited());
                // Keep the first error, which is more informative than a missing stand-in image.
                if pulled.is_ok() || form == Form::Original {
                    result = pulled;
                }
                if result.is_ok() {
                    break;
                }
            }
        }
        if let (Err(error), Some(reference), false) = (&result, &pinned.at_registry, is_rate_limited) {
            tracing::debug!(image = %reference, %error, "cannot pull the image through the image store; pulling from its registry");
            self.pull(reference, Some(&pinned.digest), platform, login, progress).await?;
            result = Ok(self.adopt(pinned, reference).await?);
        }
        result?;
        // A cleanup during the pull would not have found the name, and may have dropped its entry.
        self.ledger.change(|entries| _ = entries.entry(pinned.name.clone()).or_insert_with(|| pinned.entry())).await;
        if let Err(error) = self.move_tag(pinned).await {
            tracing::warn!(image = %pinned.name, %error, "pulled the image, but cannot tag it");
        }
        Ok(())
    }

    async fn pull_offer(
        &self,
        registry: &Registry,
        pinned: &Pinned,
        platform: Option<&str>,
        progress: &ProgressSink,
    ) -> Result<(), PinnedError> {
        let passing = registry.reference();
        self.ledger.insert(passing, pinned.entry()).await;
        let pull = self.engine.pull(passing, platform, Some(login_of(registry)), Arc::clone(progress));
        let result = match pull.await {
            Ok(()) => self.engine.tag(passing, &pinned.name).await.map_err(PinnedError::from),
            Err(error) => Err(cause(registry, error)),
        };
        self.drop_name(passing).await;
        result
    }

    /// Removes a temporary name that refers to the loopback registry. If this fails, the cleanup removes it later.
    async fn drop_name(&self, name: &str) {
        if self.engine.remove_image(name).await.is_ok() {
            self.ledger.remove(name).await;
        }
    }

    /// Pulls an image directly from its registry.
    pub(crate) async fn pull(
        &self,
        reference: &str,
        pin: Option<&str>,
        platform: Option<&str>,
        login: Option<Login>,
        progress: ProgressSink,
    ) -> Result<(), EngineError> {
        self.give_name(reference, pin, self.engine.pull(reference, platform, login, progress)).await
    }

    /// Tags the image as a pull of the tag would have, because an unpinned revision finds its local image by that tag.
    /// The tag never moves back to an older image, since other containers on the host may use it.
    async fn move_tag(&self, pinned: &Pinned) -> Result<(), EngineError> {
        let Some(tag) = &pinned.tag else { return Ok(()) };
        let created = async |reference| self.engine.image(reference).await.map(|found| found?.created_at_ms);
        if created(tag).await? > created(&pinned.name).await? {
            return Ok(());
        }
        self.give_name(tag, Some(&pinned.digest), self.engine.tag(&pinned.name, tag)).await
    }

    /// Runs a call that gives an image a name that others may also use. JACO takes ownership of the name unless someone
    /// else already owned it.
    async fn give_name(
        &self,
        name: &str,
        pin: Option<&str>,
        call: impl Future<Output = Result<(), EngineError>>,
    ) -> Result<(), EngineError> {
        let id = async || self.engine.image(name).await.map(|image| image.map(|image| image.id));
        let before = id().await;
        let entry = self.ledger.get(name).await;
        call.await?;
        let (Ok(before), Ok(Some(after))) = (before, id().await) else { return Ok(()) };
        let was_ours = entry.as_ref().is_some_and(|entry| entry.id == before);
        if before.is_some() && !was_ours {
            return Ok(());
        }
        // The image that had the name may now be untagged, so track it by ID.
        if let (Some(before), Some(entry)) = (before.filter(|before| *before != after), entry) {
            self.ledger.insert(&before, entry).await;
        }
        self.ledger.insert(name, Entry { id: Some(after), pin: pin.map(str::to_owned), ..Entry::default() }).await;
        Ok(())
    }

    /// Pushes a local image to the image store, and takes ownership of it.
    pub(crate) async fn store_image(&self, reference: &str) -> Result<ImageInfo, PinnedError> {
        let images =
            self.images.as_ref().ok_or_else(|| PinnedError::Store("this node has no image store".to_owned()))?;
        let image = self.push(images, reference).await?.into_image().await?;
        // This name retains the layers, so that a replica's pull on this node reuses them.
        let name = format!("{OWN_IMAGES}/built:{}", image.digest.replace(':', "-"));
        self.ledger.insert(&name, Entry { pin: Some(image.digest.clone()), ..Entry::default() }).await;
        self.engine.tag(reference, &name).await?;
        Ok(image)
    }

    /// Pushes a pinned image that Docker pulled directly to the image store, as a stand-in for the pinned digest.
    pub(super) async fn store_stand_in(
        &self,
        images: &Arc<Images>,
        name: &str,
        pin: Digest,
    ) -> Result<(), PinnedError> {
        Ok(self.push(images, name).await?.into_stand_in(pin).await?)
    }

    async fn push(&self, images: &Arc<Images>, reference: &str) -> Result<Registry, PinnedError> {
        let registry = images.accept().await?;
        let passing = registry.reference();
        self.ledger.insert(passing, Entry::default()).await;
        self.engine.tag(reference, passing).await?;
        let pushed = self.engine.push(passing, login_of(&registry)).await;
        self.drop_name(passing).await;
        pushed.map_err(|error| cause(&registry, error))?;
        Ok(registry)
    }
}
