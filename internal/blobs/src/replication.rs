//! Brings blobs to the nodes. Each node fetches what it lacks from the others.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use jaco_state::{BoxFuture, Clock, Store, View};
use jaco_task::KeyedLock;
use jaco_types::{BlobId, DeploymentRevision, ErrorCode, Node, NodeId, NodeStatus, UserError};

use crate::disk::{BlobDisk, failed, mismatch};
use crate::proofs::{Proof, Proofs};

/// Calls other nodes.
pub trait BlobPeers: Send + Sync + 'static {
    /// [`Blobs::read`] on that node.
    fn read<'a>(&'a self, node: &'a Node, blob: &'a BlobId, offset: u64) -> BoxFuture<'a, Result<Vec<u8>, UserError>>;
    /// [`Blobs::fetch`] on that node.
    fn fetch<'a>(&'a self, node: &'a Node, blobs: &'a [BlobId]) -> BoxFuture<'a, Result<(), UserError>>;
}

/// The blobs of the cluster, as one node reaches them. A transfer that is cut off goes on where it was at the next call.
pub struct Blobs {
    disk: Arc<BlobDisk>,
    quota: u64,
    node: NodeId,
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    peers: Arc<dyn BlobPeers>,
    writing: KeyedLock,
    fetching: KeyedLock,
    proving: KeyedLock,
    proofs: Proofs,
}

fn referenced(view: &View) -> BTreeSet<BlobId> {
    view.list::<DeploymentRevision>().flat_map(|revision| revision.spec.blobs()).cloned().collect()
}

fn missing(blob: &BlobId) -> UserError {
    let text = "no reachable node has the project's files; start the nodes that are down, or run `jaco apply` again";
    UserError::new(ErrorCode::BlobMissing, text).with("blob", blob)
}

impl Blobs {
    /// `quota` limits the bytes on this node, but never keeps out a blob that a revision refers to.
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
            writing: KeyedLock::default(),
            fetching: KeyedLock::default(),
            proving: KeyedLock::default(),
            proofs: Proofs::default(),
        }
    }

    /// The blobs of this node, for code that may block.
    pub fn disk(&self) -> &BlobDisk {
        &self.disk
    }

    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.clock.now_ms())
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&BlobDisk) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let disk = Arc::clone(&self.disk);
        tokio::task::spawn_blocking(move || work(&disk)).await.map_err(failed)?
    }

    /// Those of the blobs that this node lacks. The others are kept for another day.
    pub async fn lacking(&self, blobs: &[BlobId]) -> Result<Vec<BlobId>, UserError> {
        let (blobs, now) = (blobs.to_vec(), self.now());
        self.on_disk(move |disk| Ok(blobs.into_iter().filter(|blob| !disk.touch(blob, now)).collect())).await
    }

    /// Stores a piece of an upload; see [`BlobDisk::write`].
    pub async fn write(&self, blob: &BlobId, offset: u64, piece: Vec<u8>) -> Result<u64, UserError> {
        self.write_within(self.quota, blob, offset, piece).await
    }

    /// [`Blobs::write`] for a sender that must send every byte. Its answers are the same whether this node has the blob or not.
    pub async fn write_as(&self, sender: &str, blob: &BlobId, offset: u64, piece: Vec<u8>) -> Result<u64, UserError> {
        let _turn = self.proving.lock(&format!("{blob} {sender}")).await;
        let proof = self.proofs.get(sender, blob);
        if proof.is_whole(blob) {
            return self.write(blob, offset, piece).await;
        }
        if offset != proof.bytes {
            return Ok(proof.bytes);
        }
        let extended = async {
            let proof = proof.extended(blob, &piece).ok_or_else(|| mismatch(blob))?;
            // Another upload may have ended within this piece.
            let stored = self.write(blob, offset, Vec::new()).await?;
            let Some(known) = stored.checked_sub(offset) else { return Ok(Proof::default()) };
            if let Some(rest) = usize::try_from(known).ok().and_then(|known| piece.get(known..)) {
                self.write(blob, stored, rest.to_vec()).await?;
            }
            Ok(proof)
        };
        let extended: Result<Proof, UserError> = extended.await;
        self.proofs.set(sender, blob, extended.clone().unwrap_or_default());
        extended.map(|proof| proof.bytes)
    }

    /// Whether this sender has sent the whole blob with [`Blobs::write_as`].
    pub fn was_sent_by(&self, sender: &str, blob: &BlobId) -> bool {
        self.proofs.get(sender, blob).is_whole(blob)
    }

    async fn write_within(&self, quota: u64, blob: &BlobId, offset: u64, piece: Vec<u8>) -> Result<u64, UserError> {
        let (turn, blob) = (self.writing.lock(blob.as_str()).await, blob.clone());
        self.on_disk(move |disk| {
            let _until_written = turn;
            disk.write(&blob, offset, &piece, quota)
        })
        .await
    }

    /// A piece for another node; empty if this node lacks the blob.
    pub async fn read(&self, blob: BlobId, offset: u64) -> Result<Vec<u8>, UserError> {
        self.on_disk(move |disk| disk.read(&blob, offset)).await
    }

    /// Opens a checked blob of a revision. Fetches it first if it is missing or damaged.
    pub async fn open(&self, blob: &BlobId) -> Result<File, UserError> {
        let open = |blob: BlobId| self.on_disk(move |disk| disk.open(&blob).ok_or_else(|| missing(&blob)));
        if let Ok(file) = open(blob.clone()).await {
            return Ok(file);
        }
        self.fetch_one(blob, None, u64::MAX).await?;
        open(blob.clone()).await
    }

    /// Makes sure that this node has the blobs. `first` is asked before the other nodes.
    pub async fn fetch(&self, blobs: &[BlobId], first: Option<NodeId>) -> Result<(), UserError> {
        for blob in self.lacking(blobs).await? {
            self.fetch_one(&blob, first, self.quota).await?;
        }
        Ok(())
    }

    async fn fetch_one(&self, blob: &BlobId, first: Option<NodeId>, quota: u64) -> Result<(), UserError> {
        let _turn = self.fetching.lock(blob.as_str()).await;
        let view = self.store.view();
        let is_silent = |node: &Node| view.get(&node.id.to_string()).is_none_or(NodeStatus::is_silent);
        let mut others: Vec<&Node> = view.list::<Node>().filter(|node| node.id != self.node).collect();
        // Each node has another order, so that they do not all ask the same one.
        others.sort_by_key(|node| (Some(node.id) != first, is_silent(node), node.id.0 ^ self.node.0));
        for node in others {
            match self.fetch_from(node, blob, quota).await {
                // The part from an earlier attempt may have been the wrong one, as after a power cut.
                Err(error) if error.code == ErrorCode::DigestMismatch => drop(self.fetch_from(node, blob, quota).await),
                result => result?,
            }
        }
        if self.disk.has(blob) { Ok(()) } else { Err(missing(blob)) }
    }

    /// Fetches as much as the other node gives. Errors are those of this node's disk.
    async fn fetch_from(&self, node: &Node, blob: &BlobId, quota: u64) -> Result<(), UserError> {
        let mut offset = self.write_within(quota, blob, 0, Vec::new()).await?;
        while offset < blob.bytes() {
            let Some(piece) = self.peers.read(node, blob, offset).await.ok().filter(|piece| !piece.is_empty()) else {
                break;
            };
            offset = self.write_within(quota, blob, offset, piece).await?;
        }
        Ok(())
    }

    /// Returns once a majority of the nodes has the blobs on disk.
    pub async fn replicate(&self, blobs: &[BlobId]) -> Result<(), UserError> {
        if blobs.is_empty() {
            return Ok(());
        }
        self.fetch(blobs, None).await?;
        let view = self.store.view();
        let others = view.list::<Node>().filter(|node| node.id != self.node);
        let mut asked: FuturesUnordered<_> =
            others.map(|node| async move { (node, self.peers.fetch(node, blobs).await) }).collect();
        let (mut copies, needed) = (1, view.count::<Node>() / 2 + 1);
        let mut refusal = UserError::new(
            ErrorCode::BlobMissing,
            format!("the project's files must be on {needed} nodes, so nothing was applied"),
        );
        while copies < needed {
            match asked.next().await {
                Some((_, Ok(()))) => copies += 1,
                Some((node, Err(error))) => refusal.message += &format!("; {}: {}", node.hostname, error.message),
                None => return Err(refusal),
            }
        }
        Ok(())
    }

    /// Fetches the blobs of all revisions that this node lacks. A missing blob is an error only if an active revision needs it,
    /// because backups omit the blobs of older revisions.
    pub async fn fetch_missing(&self) -> Result<(), UserError> {
        let (view, mut result) = (self.store.view(), Ok(()));
        let is_active = |blob: &BlobId| {
            view.list::<jaco_types::Deployment>()
                .filter_map(|deployment| view.active_spec(&deployment.name))
                .any(|spec| spec.blobs().contains(blob))
        };
        for blob in referenced(&view) {
            if !self.disk.has(&blob)
                && let Err(error) = self.fetch_one(&blob, None, u64::MAX).await
                && is_active(&blob)
            {
                result = Err(error);
            }
        }
        result
    }

    /// Deletes the blobs that have not been used for a day. Does nothing without a leader.
    pub async fn collect_garbage(&self) -> Result<(), UserError> {
        if self.disk.is_empty() {
            return Ok(());
        }
        let Ok(view) = self.store.linearizable_view().await else { return Ok(()) };
        let (used, now) = (referenced(&view), self.now());
        self.on_disk(move |disk| disk.collect_garbage(&used, now).map_err(failed)).await
    }
}
