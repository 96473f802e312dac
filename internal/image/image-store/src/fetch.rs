//! Fetches a blob from the nearest source: this disk, another node, or the upstream registry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use jaco_registry_client::Repository;
use jaco_types::{Node, NodeId};
use tokio::sync::watch;

use crate::cluster::{BlobRequest, BlobStream};
use crate::digest::Digest;
use crate::disk::blocking;
use crate::error::ImageError;
use crate::images::Images;
use crate::manifest::{MAX_MANIFEST_BYTES, Manifest};
use crate::needs::ranked;
use crate::transfer::{Progress, Transfer, collect, read_stored, write_all};

/// Timeout for a node to report whether it has a blob.
pub(crate) const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a node to start downloading from the upstream registry, including any delays that the registry requests.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(90);
const MAX_CONCURRENT_PEER_REQUESTS: usize = 4;
/// The number of other nodes that are asked to download from the upstream registry before this node does so itself. If
/// none of them can fetch a blob, further nodes are unlikely to.
const MAX_UPSTREAM_DELEGATES: usize = 2;

/// A blob to fetch.
#[derive(Debug, Clone)]
pub(crate) struct WantedBlob {
    pub(crate) digest: Digest,
    /// `None` for a manifest. Registries serve manifests at a different path, and the size of the top-level manifest is
    /// unknown.
    pub(crate) size: Option<u64>,
    pub(crate) repository: Option<Repository>,
}

impl Images {
    /// Serves a request from another node.
    pub async fn serve(self: &Arc<Self>, request: BlobRequest) -> Result<BlobStream, ImageError> {
        let digest = match request {
            BlobRequest::FromUpstream { digest, size, repository } => {
                return self.read(&WantedBlob { digest, size, repository: Some(repository) }, 0).await;
            }
            BlobRequest::Present(digest) => digest,
            BlobRequest::Substitute { image, architecture } => {
                self.disk.substitute(image, &architecture).ok_or(ImageError::Missing)?
            }
        };
        // Ignore a transfer that has no source yet: it may be waiting for the requesting node, which would deadlock.
        let transfer = self.state().transfers.get(&digest).filter(|transfer| transfer.has_source()).cloned();
        match transfer {
            Some(transfer) => transfer.follow(0).await,
            None => self.read_local(digest, 0).ok_or(ImageError::Missing),
        }
    }

    pub(crate) fn read_local(&self, digest: Digest, offset: u64) -> Option<BlobStream> {
        Some(read_stored(Arc::clone(&self.disk), digest, self.disk.use_blob(digest, self.now())?, offset))
    }

    /// Streams a blob from `offset` on, as it arrives.
    pub(crate) async fn read(self: &Arc<Self>, wanted: &WantedBlob, offset: u64) -> Result<BlobStream, ImageError> {
        match self.transfer(wanted) {
            Some(transfer) => transfer.follow(offset).await,
            None => self.read_local(wanted.digest, offset).ok_or(ImageError::Missing),
        }
    }

    /// Waits until the blob is on this disk.
    pub(crate) async fn fetch(self: &Arc<Self>, wanted: &WantedBlob) -> Result<(), ImageError> {
        match self.transfer(wanted) {
            Some(transfer) => transfer.end().await,
            None => Ok(()),
        }
    }

    /// Returns a parsed manifest and its raw bytes.
    pub(crate) async fn manifest(
        self: &Arc<Self>,
        digest: Digest,
        repository: Option<&Repository>,
    ) -> Result<(Manifest, Bytes), ImageError> {
        let read = || self.on_disk(move |disk| disk.read_small(digest).ok_or(ImageError::Missing));
        let bytes = match read().await {
            Ok(bytes) => bytes,
            Err(_) => {
                self.fetch(&WantedBlob { digest, size: None, repository: repository.cloned() }).await?;
                read().await?
            }
        };
        Ok((Manifest::parse(&bytes)?, bytes.into()))
    }

    /// Returns the substitute manifest that a Docker daemon of this architecture produced for an image, if any node has
    /// one. It is equivalent to the original, and exists if Docker pulled the image itself and then pushed it to the
    /// store.
    pub(crate) async fn substitute(self: &Arc<Self>, image: Digest, architecture: &str) -> Result<Digest, ImageError> {
        if let Some(manifest) = self.disk.substitute(image, architecture) {
            return Ok(manifest);
        }
        let architecture = architecture.to_owned();
        let request = BlobRequest::Substitute { image, architecture: architecture.clone() };
        let (_, chunks) = self.first_responder(&request, &[]).await.ok_or(ImageError::Missing)?;
        let manifest = self.store_manifest(collect(chunks, MAX_MANIFEST_BYTES).await?).await?;
        self.on_disk(move |disk| disk.set_substitute(image, &architecture, manifest)).await?;
        Ok(manifest)
    }

    pub(crate) async fn store_manifest(&self, bytes: Bytes) -> Result<Digest, ImageError> {
        let digest = Digest::of(&bytes);
        let now = self.now();
        self.on_disk(move |disk| {
            let mut writer = disk.writer(bytes.len() as u64)?;
            writer.write(&bytes)?;
            writer.finish(digest, now).map(|()| digest)
        })
        .await
    }

    /// Joins or starts the transfer of a blob, or returns `None` if the blob is present. A transfer continues after its
    /// readers disconnect, because Docker retries a download that it has aborted.
    fn transfer(self: &Arc<Self>, wanted: &WantedBlob) -> Option<Transfer> {
        let mut state = self.state();
        if let Some(transfer) = state.transfers.get(&wanted.digest) {
            return Some(transfer.clone());
        }
        if self.disk.use_blob(wanted.digest, self.now()).is_some() {
            return None;
        }
        let (progress, transfer) = watch::channel(Progress::Searching);
        state.transfers.insert(wanted.digest, Transfer(transfer.clone()));
        let (images, wanted) = (Arc::clone(self), wanted.clone());
        self.spawn(async move {
            let result = images.try_sources(&wanted, &progress).await;
            images.state().transfers.remove(&wanted.digest);
            progress.send_replace(result.unwrap_or_else(Progress::Failed));
        });
        Some(Transfer(transfer))
    }

    /// Tries each source in turn, and returns the final progress value once the blob is stored.
    async fn try_sources(
        &self,
        wanted: &WantedBlob,
        progress: &watch::Sender<Progress>,
    ) -> Result<Progress, ImageError> {
        let mut failed = Vec::new();
        let mut failure = ImageError::Missing;
        while let Some((node, chunks)) = self.next_node(wanted, &failed).await {
            match self.receive(wanted, chunks, progress).await {
                Err(error) if !error.is_local() => {
                    tracing::warn!(digest = %wanted.digest, %node, %error, "cannot fetch a blob from another node");
                    progress.send_replace(Progress::Searching);
                    failed.push(node);
                    failure = error;
                }
                result => return result,
            }
        }
        let Some(repository) = &wanted.repository else { return Err(failure) };
        let upstream = self.cluster.upstream(repository).await.ok_or(failure)?;
        let digest = wanted.digest.to_string();
        let chunks = if wanted.size.is_some() {
            let download = self.upstreams.blob(&upstream, &digest).await?;
            download.bytes.map_err(|error| ImageError::Interrupted(error.to_string())).boxed()
        } else {
            stream::iter([Ok(self.upstreams.manifest(&upstream, &digest).await?)]).boxed()
        };
        self.receive(wanted, chunks, progress).await
    }

    /// Finds a node that has the blob, or else one that downloads it from the upstream registry on behalf of all nodes.
    async fn next_node(&self, wanted: &WantedBlob, failed: &[NodeId]) -> Option<(NodeId, BlobStream)> {
        let WantedBlob { digest, size, repository } = wanted.clone();
        if let Some(found) = self.first_responder(&BlobRequest::Present(digest), failed).await {
            return Some(found);
        }
        let request = BlobRequest::FromUpstream { digest, size, repository: repository? };
        let view = self.store.view();
        let mut delegates = ranked(&view, self.node, &digest.to_string());
        let unranked = if view.worker(self.node).is_some() { MAX_UPSTREAM_DELEGATES } else { 0 };
        let rank = delegates.iter().position(|node| node.id == self.node).unwrap_or(unranked);
        delegates.truncate(rank.min(MAX_UPSTREAM_DELEGATES));
        for node in delegates {
            if !failed.contains(&node.id)
                && let Some(found) = self.request_from(node, request.clone(), UPSTREAM_TIMEOUT).await
            {
                return Some(found);
            }
        }
        None
    }

    async fn first_responder(&self, request: &BlobRequest, failed: &[NodeId]) -> Option<(NodeId, BlobStream)> {
        let view = self.store.view();
        // Each node uses a different order, so that they do not all read from the same peer.
        let mut nodes = ranked(&view, self.node, &self.node.to_string());
        nodes.retain(|node| node.id != self.node && !failed.contains(&node.id));
        let requests = Vec::from_iter(
            nodes.into_iter().map(|node| self.request_from(node, request.clone(), PEER_RESPONSE_TIMEOUT).boxed()),
        );
        stream::iter(requests)
            .buffer_unordered(MAX_CONCURRENT_PEER_REQUESTS)
            .filter_map(std::future::ready)
            .boxed()
            .next()
            .await
    }

    pub(crate) async fn request_from(
        &self,
        node: &Node,
        request: BlobRequest,
        timeout: Duration,
    ) -> Option<(NodeId, BlobStream)> {
        let chunks = tokio::time::timeout(timeout, self.cluster.read(node, request)).await.ok()?.ok()?;
        Some((node.id, chunks))
    }

    pub(crate) async fn receive(
        &self,
        wanted: &WantedBlob,
        chunks: BlobStream,
        progress: &watch::Sender<Progress>,
    ) -> Result<Progress, ImageError> {
        let digest = wanted.digest;
        let max_bytes = wanted.size.unwrap_or(MAX_MANIFEST_BYTES);
        let writer = self.on_disk(move |disk| disk.writer(max_bytes)).await?;
        let file = Arc::new(writer.share()?);
        let report_progress =
            |written| drop(progress.send_replace(Progress::Writing { file: Arc::clone(&file), written }));
        report_progress(0);
        let writer = write_all(writer, chunks, max_bytes, report_progress).await?;
        let size = writer.written();
        let now = self.now();
        blocking(move || writer.finish(digest, now)).await?;
        Ok(Progress::Stored { file, size })
    }
}
