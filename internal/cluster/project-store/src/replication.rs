//! Replicates blobs (uploaded project files, named by their SHA-256 and size) between nodes. Each node fetches its
//! missing blobs from the others.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use jaco_state::{BoxFuture, Clock, Store, View};
use jaco_task::KeyedLock;
use jaco_types::{BlobId, Deployment, DeploymentRevision, Node, NodeId, NodeStatus, UserError};

use crate::disk::BlobDisk;
use crate::error::BlobError;
use crate::proofs::{Proof, Proofs};

/// Calls other nodes.
pub trait BlobPeers: Send + Sync + 'static {
    /// Calls [`Blobs::read`] on another node.
    fn read<'a>(&'a self, node: &'a Node, blob: &'a BlobId, offset: u64) -> BoxFuture<'a, Result<Vec<u8>, UserError>>;
    /// Calls [`Blobs::fetch`] on another node.
    fn fetch<'a>(&'a self, node: &'a Node, blobs: &'a [BlobId]) -> BoxFuture<'a, Result<(), UserError>>;
}

/// One node's access to the cluster's blobs. An interrupted transfer resumes on the next call.
pub struct Blobs {
    disk: Arc<BlobDisk>,
    quota: u64,
    node: NodeId,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    peers: Arc<dyn BlobPeers>,
    write_locks: KeyedLock,
    fetch_locks: KeyedLock,
    proof_locks: KeyedLock,
    proofs: Proofs,
}

fn referenced_blobs(view: &View) -> BTreeSet<BlobId> {
    view.list::<DeploymentRevision>().flat_map(|revision| revision.spec.blobs()).cloned().collect()
}

impl Blobs {
    /// Creates the blob store. `quota` limits the bytes on this node, but never blocks a blob that a revision
    /// references.
    pub fn new(
        disk: BlobDisk,
        quota: u64,
        node: NodeId,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        peers: Arc<dyn BlobPeers>,
    ) -> Self {
        Blobs {
            disk: Arc::new(disk),
            quota,
            node,
            store,
            clock,
            peers,
            write_locks: KeyedLock::default(),
            fetch_locks: KeyedLock::default(),
            proof_locks: KeyedLock::default(),
            proofs: Proofs::default(),
        }
    }

    /// Returns this node's blob directory, for code that may block.
    pub fn disk(&self) -> &BlobDisk {
        &self.disk
    }

    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.clock.now_ms())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BlobDisk) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        let disk = Arc::clone(&self.disk);
        tokio::task::spawn_blocking(move || work(&disk)).await.map_err(io::Error::from)?
    }

    /// Returns the given blobs that are missing on this node. The others are retained for another day.
    pub async fn missing(&self, blobs: &[BlobId]) -> Result<Vec<BlobId>, UserError> {
        let blobs = blobs.to_vec();
        let now = self.now();
        Ok(self.on_disk(move |disk| Ok(blobs.into_iter().filter(|blob| !disk.touch(blob, now)).collect())).await?)
    }

    /// Stores a chunk of an upload; see [`BlobDisk::write`].
    pub async fn write(&self, blob: &BlobId, offset: u64, chunk: Vec<u8>) -> Result<u64, UserError> {
        Ok(self.write_with_quota(self.quota, blob, offset, chunk).await?)
    }

    /// Like [`Blobs::write`], for a sender that must upload every byte. The responses do not reveal whether this node
    /// already has the blob.
    pub async fn write_as(&self, sender: &str, blob: &BlobId, offset: u64, chunk: Vec<u8>) -> Result<u64, UserError> {
        let _guard = self.proof_locks.lock(&format!("{blob} {sender}")).await;
        let proof = self.proofs.get(sender, blob);
        if proof.is_complete(blob) {
            return self.write(blob, offset, chunk).await;
        }
        if offset != proof.bytes {
            return Ok(proof.bytes);
        }
        match self.extend_proof(proof, blob, &chunk).await {
            Ok(proof) => {
                let proven_bytes = proof.bytes;
                self.proofs.set(sender, blob, proof);
                Ok(proven_bytes)
            }
            Err(error) => {
                self.proofs.set(sender, blob, Proof::default());
                Err(error.into())
            }
        }
    }

    /// Adds the next chunk to a proof, and stores the part of it that is not on disk yet.
    async fn extend_proof(&self, proof: Proof, blob: &BlobId, chunk: &[u8]) -> Result<Proof, BlobError> {
        let offset = proof.bytes;
        let proof = proof.extended(blob, chunk).ok_or_else(|| BlobError::Mismatch(blob.clone()))?;
        // Another upload may have stopped in the middle of this chunk.
        let stored = self.write_with_quota(self.quota, blob, offset, Vec::new()).await?;
        let Some(bytes_on_disk) = stored.checked_sub(offset) else {
            // Earlier chunks are missing on disk, so the sender must start over.
            return Ok(Proof::default());
        };
        if let Some(rest) = usize::try_from(bytes_on_disk).ok().and_then(|bytes_on_disk| chunk.get(bytes_on_disk..)) {
            self.write_with_quota(self.quota, blob, stored, rest.to_vec()).await?;
        }
        Ok(proof)
    }

    /// Returns whether this sender has uploaded the entire blob with [`Blobs::write_as`].
    pub fn was_sent_by(&self, sender: &str, blob: &BlobId) -> bool {
        self.proofs.get(sender, blob).is_complete(blob)
    }

    async fn write_with_quota(&self, quota: u64, blob: &BlobId, offset: u64, chunk: Vec<u8>) -> Result<u64, BlobError> {
        let guard = self.write_locks.lock(blob.as_str()).await;
        let blob = blob.clone();
        self.on_disk(move |disk| {
            let _write_guard = guard;
            disk.store_chunk(&blob, offset, &chunk, quota)
        })
        .await
    }

    /// Returns a chunk for another node. It is empty if this node does not have the blob.
    pub async fn read(&self, blob: BlobId, offset: u64) -> Result<Vec<u8>, UserError> {
        Ok(self.on_disk(move |disk| disk.read(&blob, offset)).await?)
    }

    /// Verifies and opens a revision's blob, fetching it first if it is missing or corrupt.
    pub async fn open(&self, blob: &BlobId) -> Result<File, UserError> {
        let open = |blob: BlobId| self.on_disk(move |disk| disk.open(&blob).ok_or(BlobError::Missing(blob)));
        if let Ok(file) = open(blob.clone()).await {
            return Ok(file);
        }
        self.fetch_one(blob, None, u64::MAX).await?;
        Ok(open(blob.clone()).await?)
    }

    /// Ensures that this node has the blobs. `preferred_node` is tried before the other nodes.
    pub async fn fetch(&self, blobs: &[BlobId], preferred_node: Option<NodeId>) -> Result<(), UserError> {
        for blob in self.missing(blobs).await? {
            self.fetch_one(&blob, preferred_node, self.quota).await?;
        }
        Ok(())
    }

    async fn fetch_one(&self, blob: &BlobId, preferred_node: Option<NodeId>, quota: u64) -> Result<(), BlobError> {
        let _guard = self.fetch_locks.lock(blob.as_str()).await;
        let view = self.store.view();
        let is_unresponsive = |node: &Node| view.get(&node.id.to_string()).is_none_or(NodeStatus::is_unresponsive);
        let mut other_nodes: Vec<&Node> = view.managers().filter(|node| node.id != self.node).collect();
        // Each node uses a different order, to spread the load.
        other_nodes
            .sort_by_key(|node| (Some(node.id) != preferred_node, is_unresponsive(node), node.id.0 ^ self.node.0));
        for node in other_nodes {
            match self.fetch_from(node, blob, quota).await {
                // The partial file from an earlier attempt may have been corrupt, for example after a power failure.
                Err(BlobError::Mismatch(_)) => drop(self.fetch_from(node, blob, quota).await),
                result => result?,
            }
        }
        if self.disk.has(blob) { Ok(()) } else { Err(BlobError::Missing(blob.clone())) }
    }

    /// Fetches as much as the other node provides. Returns only errors from this node's disk.
    async fn fetch_from(&self, node: &Node, blob: &BlobId, quota: u64) -> Result<(), BlobError> {
        let mut offset = self.write_with_quota(quota, blob, 0, Vec::new()).await?;
        while offset < blob.bytes() {
            let Ok(chunk) = self.peers.read(node, blob, offset).await else { break };
            if chunk.is_empty() {
                break;
            }
            offset = self.write_with_quota(quota, blob, offset, chunk).await?;
        }
        Ok(())
    }

    /// Returns once a quorum of the managers has the blobs on disk.
    pub async fn replicate(&self, blobs: &[BlobId]) -> Result<(), UserError> {
        if blobs.is_empty() {
            return Ok(());
        }
        self.fetch(blobs, None).await?;
        let view = self.store.view();
        let other_nodes = view.managers().filter(|node| node.id != self.node);
        let mut requests: FuturesUnordered<_> =
            other_nodes.map(|node| async move { (node, self.peers.fetch(node, blobs).await) }).collect();
        let mut copies = 1;
        let needed = view.managers().count() / 2 + 1;
        let mut errors = Vec::new();
        while copies < needed {
            match requests.next().await {
                Some((_, Ok(()))) => copies += 1,
                Some((node, Err(error))) => errors.push((node.hostname.clone(), error)),
                None => return Err(BlobError::TooFewCopies { needed, errors }.into()),
            }
        }
        Ok(())
    }

    /// Returns once a manager other than `leaving` has the blobs of the active revisions, unless there is no other.
    pub async fn hand_over(&self, leaving: NodeId) -> Result<(), UserError> {
        let view = self.store.view();
        let specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
        let successors = Vec::from_iter(view.managers().filter(|node| node.id != leaving && !node.is_demoting));
        for blobs in specs.map(|spec| Vec::from_iter(spec.blobs().into_iter().cloned())).filter(|own| !own.is_empty()) {
            let fetch = async |node: &Node| match node.id == self.node {
                true => self.fetch(&blobs, Some(leaving)).await,
                false => self.peers.fetch(node, &blobs).await,
            };
            let mut requests: FuturesUnordered<_> =
                successors.iter().map(|node| fetch(node).map(|result| (node.hostname.clone(), result))).collect();
            let mut errors = Vec::new();
            while let Some((hostname, Err(error))) = requests.next().await {
                errors.push((hostname, error));
            }
            if !errors.is_empty() && errors.len() == successors.len() {
                return Err(BlobError::TooFewCopies { needed: 2, errors }.into());
            }
        }
        Ok(())
    }

    /// Fetches all revisions' blobs that are missing on this node. An unavailable blob is an error only if an active
    /// revision needs it: backups omit the blobs of older revisions, so a restored cluster lacks them.
    pub async fn fetch_missing(&self) -> Result<(), UserError> {
        let view = self.store.view();
        // A worker may read only the files of its own services, and fetches them when it starts a container.
        if view.worker(self.node).is_some() {
            return Ok(());
        }
        let mut result = Ok(());
        let is_active = |blob: &BlobId| {
            view.list::<Deployment>()
                .filter_map(|deployment| view.active_spec(&deployment.name))
                .any(|spec| spec.blobs().contains(blob))
        };
        for blob in referenced_blobs(&view) {
            if !self.disk.has(&blob)
                && let Err(error) = self.fetch_one(&blob, None, u64::MAX).await
                && is_active(&blob)
            {
                result = Err(error.into());
            }
        }
        result
    }

    /// Deletes blobs that have been unused for a day. Does nothing without a leader.
    pub async fn collect_garbage(&self) -> Result<(), UserError> {
        if self.disk.is_empty() {
            return Ok(());
        }
        let Ok(view) = self.store.linearizable_view().await else { return Ok(()) };
        let used = referenced_blobs(&view);
        let now = self.now();
        Ok(self.on_disk(move |disk| Ok(disk.collect_garbage(&used, now)?)).await?)
    }
}
