//! Checks that a worker requests only the blobs of its own images.

use std::sync::Arc;

use crate::cluster::BlobRequest;
use crate::digest::Digest;
use crate::images::Images;
use crate::needs::{Image, architectures};
use crate::replication::Tree;

/// Far more than an index has for the architectures of one cluster.
const MAX_MANIFESTS: usize = 64;

impl Images {
    /// Returns whether a request is for a blob of one of these images. A download must also name that image's
    /// repository, because this node would use its credentials for any other.
    pub async fn is_part_of(self: &Arc<Self>, request: &BlobRequest, images: &[Image]) -> bool {
        match request {
            BlobRequest::Substitute { image, .. } => images.iter().any(|own| own.digest == *image),
            BlobRequest::Present(digest) => {
                let (blob, images, architectures) = (*digest, images.to_vec(), architectures(&self.store.view()));
                let is_listed = self.on_disk(move |disk| {
                    let mut trees =
                        images.iter().filter_map(|image| Tree::read(disk, image.digest, &architectures).ok());
                    Ok(trees.any(|tree| tree.blobs.contains(&blob)))
                });
                is_listed.await.unwrap_or(false)
            }
            BlobRequest::FromUpstream { digest, repository, .. } => {
                for image in images.iter().filter(|image| image.repository.as_ref() == Some(repository)) {
                    if self.references(image, *digest).await {
                        return true;
                    }
                }
                false
            }
        }
    }

    /// Searches an image's manifests for a blob, and fetches those that this node lacks.
    async fn references(self: &Arc<Self>, image: &Image, blob: Digest) -> bool {
        let architectures = architectures(&self.store.view());
        let mut pending = vec![image.digest];
        for _ in 0..MAX_MANIFESTS {
            if pending.contains(&blob) {
                return true;
            }
            let Some(digest) = pending.pop() else { break };
            let Ok((manifest, _)) = self.manifest(digest, image.repository.as_ref()).await else { continue };
            if manifest.blobs().any(|own| own.digest == blob) {
                return true;
            }
            pending.extend(manifest.children_for(&architectures).iter().map(|child| child.digest));
        }
        false
    }
}
