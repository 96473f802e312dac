//! Tracks proofs of possession: which senders have uploaded a blob in full.
//!
//! Knowing a blob's name is enough to mount it. A sender without access to other users' files must therefore upload
//! every byte, even of a blob that already exists. Proofs are kept in memory, so after a restart the sender uploads the
//! blob again.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use jaco_types::BlobId;
use sha2::{Digest, Sha256};

/// Maximum number of proofs per sender; the oldest is evicted first. A project has at most 256 blobs.
const MAX_BLOBS_PER_SENDER: usize = 1024;

/// The prefix of a blob that a sender has uploaded so far.
#[derive(Clone, Default)]
pub(crate) struct Proof {
    pub(crate) bytes: u64,
    hash: Sha256,
}

impl Proof {
    /// Extends the proof with one chunk. Returns `None` if that completes the blob and the content does not match.
    pub(crate) fn extended(mut self, blob: &BlobId, chunk: &[u8]) -> Option<Proof> {
        self.hash.update(chunk);
        self.bytes += chunk.len() as u64;
        let has_ended = self.bytes >= blob.bytes();
        if has_ended && !self.is_complete(blob) {
            return None;
        }
        Some(self)
    }

    pub(crate) fn is_complete(&self, blob: &BlobId) -> bool {
        BlobId::of(self.hash.clone().finalize().into(), self.bytes) == *blob
    }
}

type BySender = HashMap<String, VecDeque<(BlobId, Proof)>>;

#[derive(Default)]
pub(crate) struct Proofs(Mutex<BySender>);

impl Proofs {
    fn lock(&self) -> MutexGuard<'_, BySender> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self, sender: &str, blob: &BlobId) -> Proof {
        let by_sender = self.lock();
        let found = by_sender.get(sender).into_iter().flatten().find(|(blob_id, _)| blob_id == blob);
        found.map(|(_, proof)| proof.clone()).unwrap_or_default()
    }

    pub(crate) fn set(&self, sender: &str, blob: &BlobId, proof: Proof) {
        let mut by_sender = self.lock();
        let proofs = by_sender.entry(sender.to_owned()).or_default();
        proofs.retain(|(blob_id, _)| blob_id != blob);
        proofs.truncate(MAX_BLOBS_PER_SENDER - 1);
        proofs.push_front((blob.clone(), proof));
    }
}
