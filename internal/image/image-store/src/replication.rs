//! Replicates complete images to the nodes that are responsible for keeping them.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use jaco_types::{Node, UserError};

use crate::digest::Digest;
use crate::disk::Disk;
use crate::error::{ImageError, ReplicationError};
use crate::fetch::WantedBlob;
use crate::images::{Backoff, Images, Reservation};
use crate::manifest::Manifest;
use crate::needs::{Image, NeededImage, architectures, failed_pulls, is_keeper, needed_images};
use crate::order::earlier;

/// Matches Docker's number of concurrent downloads.
const MAX_CONCURRENT_BLOBS: usize = 3;
/// How long an image that no revision references yet is reserved for its apply, which may have other images to build.
const RESERVATION_TTL: Duration = Duration::from_secs(3600);
/// Bounds of the exponential backoff after a failed copy. Registries count requests toward their rate limits.
const MIN_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The blobs of an image, as far as the manifests on this disk list them.
#[derive(Default)]
pub(crate) struct Tree {
    pub(crate) blobs: BTreeSet<Digest>,
    /// Whether all blobs are present, for the image itself or for a substitute manifest (the equivalent one that Docker
    /// pushed). Attestations are ignored: older Docker versions need none, and copies made by release 0.0.3 have none.
    pub(crate) is_complete: bool,
}

impl Tree {
    /// Reads the tree from disk, blocking. An unreadable file is an error, because it may reference more blobs.
    pub(crate) fn read(disk: &Disk, image: Digest, architectures: &BTreeSet<String>) -> io::Result<Tree> {
        let mut tree = Tree::default();
        let substitutes =
            architectures.iter().filter_map(|architecture| disk.try_substitute(image, architecture).transpose());
        for root in substitutes.chain([Ok(image)]) {
            let mut blobs = BTreeSet::new();
            let has_manifests = add_blobs(disk, root?, architectures, &mut blobs)?;
            tree.is_complete |= has_manifests && blobs.iter().all(|blob| disk.size(*blob).is_some());
            tree.blobs.extend(blobs);
        }
        let index = disk.try_read_small(image)?.and_then(|bytes| Manifest::parse(&bytes).ok());
        for attestation in index.iter().flat_map(|index| index.attestations_for(architectures)) {
            let mut blobs = BTreeSet::new();
            add_blobs(disk, attestation, architectures, &mut blobs)?;
            tree.blobs.extend(blobs.into_iter().filter(|blob| disk.size(*blob).is_some()));
        }
        Ok(tree)
    }
}

/// Returns whether all manifests were present.
fn add_blobs(
    disk: &Disk,
    root: Digest,
    architectures: &BTreeSet<String>,
    blobs: &mut BTreeSet<Digest>,
) -> io::Result<bool> {
    let mut pending = vec![root];
    let mut has_all = true;
    while let Some(digest) = pending.pop() {
        if !blobs.insert(digest) {
            continue;
        }
        match disk.try_read_small(digest)?.and_then(|bytes| Manifest::parse(&bytes).ok()) {
            Some(manifest) => {
                blobs.extend(manifest.blobs().map(|blob| blob.digest));
                pending.extend(manifest.children_for(architectures).iter().map(|child| child.digest));
            }
            None => has_all = false,
        }
    }
    Ok(has_all)
}

impl Images {
    /// Returns the needed images of which this node has a complete copy.
    pub async fn complete_images(&self) -> Result<Vec<Digest>, ImageError> {
        let view = self.store.view();
        let images = needed_images(&view).into_keys();
        let architectures = architectures(&view);
        self.on_disk(move |disk| {
            Ok(images
                .filter(|image| Tree::read(disk, *image, &architectures).is_ok_and(|tree| tree.is_complete))
                .collect())
        })
        .await
    }

    /// Replicates an image that exists only in the cluster, and returns once a quorum has it.
    pub async fn replicate(self: &Arc<Self>, image: Digest) -> Result<(), UserError> {
        let view = self.store.view();
        let voters = self.cluster.voters();
        let keep = async |node: &Node| {
            let kept = if node.id == self.node {
                self.keep_for_apply(image).await.map_err(UserError::from)
            } else {
                self.cluster.keep(node, image).await
            };
            kept.map_err(|error| (node.hostname.clone(), error))
        };
        let nodes = view.list::<Node>().filter(|node| voters.contains(&node.id));
        let mut requests = FuturesUnordered::from_iter(nodes.map(|node| keep(node).boxed()));
        let mut copies = 0;
        let needed = voters.len() / 2 + 1;
        let mut rejections = Vec::new();
        while copies < needed {
            match requests.next().await {
                Some(Ok(())) => copies += 1,
                Some(Err(rejection)) => rejections.push(rejection),
                None => {
                    return Err(ReplicationError::TooFewCopies { digest: image.to_string(), needed, rejections }.into());
                }
            }
        }
        Ok(())
    }

    /// Fetches a complete image from the other nodes, and reserves it for the revision that is about to reference it.
    pub async fn keep_for_apply(self: &Arc<Self>, digest: Digest) -> Result<(), ImageError> {
        let _arriving = self.arriving.read().await;
        self.fetch_tree(&Image { digest, repository: None }).await?;
        self.reserve(digest);
        Ok(())
    }

    pub(crate) fn reserve(&self, image: Digest) {
        let reserve = Reservation { index: self.store.view().index(), until: self.clock.monotonic() + RESERVATION_TTL };
        self.state().reservations.insert(image, reserve);
    }

    /// Fetches the images that this node must keep but lacks. Only failures for images of active revisions are
    /// returned. Upstream registry failures are ignored, because Docker may reach a registry that `jacod` cannot.
    pub async fn fetch_missing_copies(self: &Arc<Self>) -> Result<(), UserError> {
        let view = self.store.view();
        let voters = self.cluster.voters();
        let needed = needed_images(&view);
        let architectures = architectures(&view);
        self.state().backoffs.retain(|image, _| needed.contains_key(image));
        let mut kept = Vec::from_iter(needed.into_values());
        let failed_images = failed_pulls(&view);
        kept.retain(|NeededImage { image, .. }| {
            is_keeper(&view, self.node, &voters, image) || failed_images.contains(&image.digest)
        });
        kept.sort_by_key(|needed| (!needed.is_active, needed.image.repository.is_some()));
        let mut result = Ok(());
        for needed in kept {
            let digest = needed.image.digest;
            let is_known_complete = self.state().complete.get(&digest) == Some(&architectures);
            let backoff = self.state().backoffs.get(&digest).copied();
            if is_known_complete || backoff.is_some_and(|backoff| self.clock.monotonic() < backoff.until) {
                continue;
            }
            let Err(error) = self.fetch_copy(&needed).await else {
                self.state().backoffs.remove(&digest);
                self.state().complete.insert(digest, architectures.clone());
                continue;
            };
            let delay = backoff.map_or(MIN_BACKOFF, |backoff| MAX_BACKOFF.min(backoff.delay * 2));
            self.state().backoffs.insert(digest, Backoff { delay, until: self.clock.monotonic() + delay });
            tracing::debug!(%digest, %error, "cannot replicate the image to this node yet");
            if needed.is_active && (needed.image.repository.is_none() || error.is_local()) {
                result = Err(UserError::from(error).with("digest", digest));
            }
        }
        result
    }

    /// Fetches a complete copy of an image, or of its substitute manifests.
    pub async fn fetch_copy(self: &Arc<Self>, needed: &NeededImage) -> Result<(), ImageError> {
        // Do not query the registry for images of old revisions, which were fetched while they were active.
        let repository = if needed.is_active { needed.image.repository.clone() } else { None };
        let image = Image { digest: needed.image.digest, repository };
        let Err(error) = self.fetch_tree(&image).await else {
            // Without an upstream registry, attestations that no peer has can never be fetched.
            return self
                .fetch_attestations(&image)
                .await
                .or_else(|error| image.repository.map_or(Ok(()), |_| Err(error)));
        };
        let mut result = Err(error);
        for architecture in architectures(&self.store.view()) {
            if let Ok(digest) = self.substitute(needed.image.digest, &architecture).await {
                result = self.fetch_tree(&Image { digest, repository: None }).await;
            }
        }
        result
    }

    /// A failure causes the copy to be retried with backoff.
    async fn fetch_attestations(self: &Arc<Self>, image: &Image) -> Result<(), ImageError> {
        let (index, _) = self.manifest(image.digest, image.repository.as_ref()).await?;
        for digest in index.attestations_for(&architectures(&self.store.view())) {
            self.fetch_tree(&Image { digest, repository: image.repository.clone() }).await?;
        }
        Ok(())
    }

    /// Fetches all blobs of an image for the nodes' architectures.
    pub(crate) async fn fetch_tree(self: &Arc<Self>, image: &Image) -> Result<(), ImageError> {
        let architectures = architectures(&self.store.view());
        let mut pending = vec![image.digest];
        let mut seen = BTreeSet::new();
        while let Some(digest) = pending.pop() {
            if !seen.insert(digest) {
                continue;
            }
            let (manifest, _) = self.manifest(digest, image.repository.as_ref()).await?;
            pending.extend(manifest.children_for(&architectures).iter().map(|child| child.digest));
            let large_layers = &manifest.large_layers();
            let fetches = Vec::from_iter(manifest.blobs().map(|blob| {
                let wanted =
                    WantedBlob { digest: blob.digest, size: Some(blob.size), repository: image.repository.clone() };
                async move {
                    self.await_earlier(wanted.digest, earlier(large_layers, wanted.digest)).await;
                    self.fetch(&wanted).await
                }
                .boxed()
            }));
            stream::iter(fetches).buffer_unordered(MAX_CONCURRENT_BLOBS).boxed().try_collect::<()>().await?;
        }
        Ok(())
    }
}
