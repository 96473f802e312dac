//! Removes the images that JACO added to Docker and that no deployment revision in the cluster state (no *retained*
//! revision) needs.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_image_store::Cleanup;
use jaco_state::View;
use jaco_types::UserError;

use super::NodeImages;
use super::inventory::{Entries, Entry};
use crate::engine::{EngineError, Image};

/// How long an image without a pinned digest is kept after its last revision is deleted, because only its registry
/// could restore it. A pinned image is removed immediately, since the image store keeps it for that long.
const UNPINNED_TTL: Duration = Duration::from_secs(3600);
/// Like `UNPINNED_TTL`, when disk space is low.
const UNPINNED_LOW_SPACE_TTL: Duration = Duration::from_secs(600);
/// The delay before rechecking an image that a container is using.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The images that the retained revisions refer to.
struct NeededImages {
    pins: BTreeSet<String>,
    /// The image references of services without a pinned digest.
    references: BTreeSet<String>,
}

impl NeededImages {
    fn of(view: &View, mut pins: BTreeSet<String>) -> Self {
        let mut references = BTreeSet::new();
        for (.., service) in view.retained_services() {
            match service.container.pinned_digest() {
                Some(pin) => pins.insert(pin.to_owned()),
                None => references.insert(service.container.image.clone()),
            };
        }
        NeededImages { pins, references }
    }

    fn contains(&self, name: &str, entry: &Entry) -> bool {
        let is_referenced =
            [Some(name), name.strip_suffix(":latest")].into_iter().flatten().any(|name| self.references.contains(name));
        is_referenced || entry.pin.as_ref().is_some_and(|pin| self.pins.contains(pin))
    }
}

/// Whether the image that Docker has under an entry's name is still the one that JACO added.
fn is_managed(name: &str, entry: &Entry, image: &Image) -> bool {
    let is_same_image = entry.id.as_ref().is_none_or(|id| *id == image.id);
    // An entry that is keyed by ID refers to an untagged image. Any tag that it has since gained belongs to another
    // entry or another user.
    let was_retagged = name.starts_with("sha256:") && !image.tags.is_empty();
    is_same_image && !was_retagged
}

impl NodeImages {
    /// Removes unneeded image names from Docker, and returns them. An image is deleted with its last name.
    pub(crate) async fn clean_up(&self, cleanup: Cleanup) -> Result<Vec<String>, UserError> {
        let reserved = self.reserved();
        // Usually there is nothing to do, so avoid querying the leader and Docker.
        if self.due_entries(&NeededImages::of(&self.store.view(), reserved.clone()), cleanup).await.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.store.linearizable_view().await.map_err(|error| error.user_error())?;
        let needed_images = NeededImages::of(&view, reserved);
        let mut used = self.engine.images_in_use().await?;
        for reference in &needed_images.references {
            match self.engine.image(reference).await {
                Ok(found) => used.extend(found.map(|image| image.id)),
                // The reference is invalid, so no image has it.
                Err(EngineError::Rejected { status: 400, .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut removed = Vec::new();
        for (name, entry) in self.due_entries(&needed_images, cleanup).await {
            let image = self.engine.image(&name).await?.filter(|image| is_managed(&name, &entry, image));
            let is_used = image.as_ref().is_some_and(|image| used.contains(&image.id));
            // Check again: Docker is slow, and an apply or build may have happened in the meantime.
            let reserved = self.reserved();
            if NeededImages::of(&self.store.view(), reserved).contains(&name, &entry) {
                continue;
            }
            if cleanup == Cleanup::DryRun {
                if image.is_some() && !is_used {
                    removed.push(name);
                }
                continue;
            }
            if image.is_none() {
                self.inventory.remove(&name).await;
            } else if !is_used && self.engine.remove_image(&name).await.is_ok() {
                self.inventory.remove(&name).await;
                removed.push(name);
            } else {
                self.postpone(&name).await;
            }
        }
        Ok(removed)
    }

    /// Returns the digests of the images that a pending apply is about to use.
    fn reserved(&self) -> BTreeSet<String> {
        let reserved = self.images.iter().flat_map(|images| images.reserved(&self.store.view()));
        reserved.map(|digest| digest.to_string()).collect()
    }

    /// Returns the entries that are due for removal.
    async fn due_entries(&self, needed_images: &NeededImages, cleanup: Cleanup) -> Entries {
        let is_low_on_space = self.images.as_ref().is_some_and(|images| images.is_low_on_disk());
        let now = self.clock.monotonic();
        let mut due_entries = Entries::new();
        let collect_due = |entries: &mut Entries| {
            for (name, entry) in entries {
                if needed_images.contains(name, entry) {
                    entry.unneeded_since = None;
                    continue;
                }
                let is_being_pushed = entry.pin.is_none() && entry.id.is_none();
                let ttl = match cleanup {
                    Cleanup::Routine if entry.pin.is_some() => Duration::ZERO,
                    Cleanup::Routine if is_low_on_space && !is_being_pushed => UNPINNED_LOW_SPACE_TTL,
                    Cleanup::Prune | Cleanup::DryRun if !is_being_pushed => Duration::ZERO,
                    Cleanup::Routine | Cleanup::Prune | Cleanup::DryRun => UNPINNED_TTL,
                };
                let is_postponed = cleanup == Cleanup::Routine && now < entry.next_try;
                let unneeded_since = *entry.unneeded_since.get_or_insert(now);
                let has_expired = now >= unneeded_since + ttl;
                if has_expired && !is_postponed {
                    due_entries.insert(name.clone(), entry.clone());
                }
            }
        };
        self.inventory.update(collect_due).await;
        due_entries
    }

    async fn postpone(&self, name: &str) {
        let next_try = self.clock.monotonic() + RETRY_DELAY;
        self.inventory.update(|entries| entries.get_mut(name).map(|entry| entry.next_try = next_try)).await;
    }

    /// Pushes the pinned images that Docker obtained elsewhere to the image store, unless the store has fetched them in
    /// the meantime.
    pub(crate) async fn store_pulled(&self) {
        let Some(images) = &self.images else { return };
        let waiting = self.inventory.update(|entries| {
            let waiting = entries.iter().filter(|(_, entry)| entry.waits_for_store);
            Vec::from_iter(waiting.filter_map(|(name, entry)| Some((name.clone(), entry.pin.as_ref()?.parse().ok()?))))
        });
        for (name, pin) in waiting.await {
            let Some(needed) = jaco_image_store::needed_images(&self.store.view()).remove(&pin) else { continue };
            if images.fetch_copy(&needed).await.is_err()
                && let Err(error) = self.store_substitute(images, &name, pin).await
            {
                tracing::warn!(image = %name, %error, "cannot push the image from Docker to the image store");
            }
            // Try only once, because Docker has to compress the image for each attempt.
            self.inventory.update(|entries| entries.get_mut(&name).map(|entry| entry.waits_for_store = false)).await;
        }
    }
}
