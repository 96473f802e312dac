//! Downloads an image's large layers one at a time.
//!
//! Docker requests three layers at once, but unpacks them in order. If they shared the bandwidth, Docker would be idle
//! until all three had arrived.

use std::time::Duration;

use crate::digest::Digest;
use crate::images::Images;
use crate::manifest::Manifest;

/// A smaller layer takes barely longer to download than to request.
const LARGE_LAYER_BYTES: u64 = 16 << 20;
/// How long to wait for the request for an earlier layer. If none arrives, Docker already has that layer.
const EARLIER_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

impl Manifest {
    /// Returns the large layers, lowest first.
    pub(crate) fn large_layers(&self) -> Vec<Digest> {
        self.blobs().filter(|blob| blob.size >= LARGE_LAYER_BYTES).map(|blob| blob.digest).collect()
    }
}

/// Returns the layers that must be downloaded before a blob.
pub(crate) fn earlier(large_layers: &[Digest], blob: Digest) -> &[Digest] {
    &large_layers[..large_layers.iter().position(|layer| *layer == blob).unwrap_or(0)]
}

impl Images {
    /// Waits until none of the `earlier` layers is being transferred. Returns immediately if the blob is present.
    pub(crate) async fn await_earlier(&self, blob: Digest, earlier: &[Digest]) {
        let transfer = |layer| self.state().transfers.get(&layer).cloned();
        for layer in earlier.iter().copied() {
            if self.disk.size(blob).is_some() {
                return;
            }
            if transfer(layer).is_none() && self.disk.size(layer).is_none() {
                tokio::time::sleep(EARLIER_REQUEST_TIMEOUT).await;
            }
            if let Some(transfer) = transfer(layer) {
                // Whoever requested that layer reports its failure.
                drop(transfer.end().await);
            }
        }
    }
}
