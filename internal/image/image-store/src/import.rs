//! Copies an image that a worker has built into a manager's store.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_types::Node;
use tokio::sync::watch;

use crate::cluster::BlobRequest;
use crate::digest::Digest;
use crate::error::ImageError;
use crate::fetch::{PEER_RESPONSE_TIMEOUT, WantedBlob};
use crate::images::Images;
use crate::transfer::Progress;

/// Docker allows 127 layers, and a build has one platform.
const MAX_BLOBS: usize = 512;
const MAX_GIB: u64 = 32;

impl Images {
    /// Reads an image from a worker, and reserves it for the apply.
    ///
    /// The worker must also send the blobs that this node already has. Otherwise, it could name a digest of another
    /// deployment's image, and would then be allowed to pull that.
    pub async fn import(self: &Arc<Self>, worker: &Node, image: Digest) -> Result<(), ImageError> {
        let _arriving = self.arriving.read().await;
        // A manifest has no size here.
        let mut pending = vec![(image, None)];
        let (mut received, mut bytes) = (BTreeSet::new(), 0u64);
        while let Some((digest, size)) = pending.pop() {
            if !received.insert((digest, size.is_some())) {
                continue;
            }
            bytes = bytes.saturating_add(size.unwrap_or_default());
            if received.len() > MAX_BLOBS || bytes > MAX_GIB << 30 {
                return Err(ImageError::Interrupted(format!("the image exceeds {MAX_BLOBS} blobs or {MAX_GIB} GiB")));
            }
            let response = self.request_from(worker, BlobRequest::Present(digest), PEER_RESPONSE_TIMEOUT).await;
            let (_, chunks) = response.ok_or(ImageError::Missing)?;
            let wanted = WantedBlob { digest, size, repository: None };
            self.receive(&wanted, chunks, &watch::Sender::new(Progress::Searching)).await?;
            if size.is_none() {
                let (manifest, _) = self.manifest(digest, None).await?;
                pending.extend(manifest.children().iter().map(|child| (child.digest, None)));
                pending.extend(manifest.blobs().map(|blob| (blob.digest, Some(blob.size))));
            }
        }
        self.reserve(image);
        Ok(())
    }
}
