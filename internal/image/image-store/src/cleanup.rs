//! Deletes the blobs that this node no longer needs to keep.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use jaco_state::View;
use jaco_types::{DeploymentRevision, ErrorCode, PushedImage, Stored, UserError};

use crate::digest::Digest;
use crate::disk::Disk;
use crate::error::{ImageError, ReplicationError};
use crate::images::Images;
use crate::needs::{Image, architectures, is_keeper, keepers, needed_images};
use crate::replication::Tree;

/// How long a blob is kept after its last use. A deleted deployment is often applied again, and another node may still
/// be replicating the blob.
const UNUSED_TTL: Duration = Duration::from_secs(3600);
/// Replaces `UNUSED_TTL` when disk space is low.
const LOW_DISK_UNUSED_TTL: Duration = Duration::from_secs(600);

/// The kind of cleanup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cleanup {
    /// A periodic cleanup, which deletes blobs that have been unused for a while.
    Routine,
    /// `jaco image prune`, which deletes everything that is not needed.
    Prune,
    /// `jaco image prune --dry-run`, which deletes nothing.
    DryRun,
}

/// Ignores the error of a periodic cleanup that can wait for its next run: no leader, no Docker daemon, or an incoming
/// image. Other components report those conditions.
///
/// # Errors
/// Returns the same error if it is `image_pull_failed` or `disk_full`.
pub fn ignore_transient_cleanup_error(error: UserError) -> Result<(), UserError> {
    if matches!(error.code, ErrorCode::ImagePullFailed | ErrorCode::DiskFull) { Err(error) } else { Ok(()) }
}

/// What a cleanup deleted, or would delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Freed {
    /// The number of layers, configurations and manifests.
    pub blobs: u64,
    /// Their total size.
    pub bytes: u64,
}

/// One pass over the disk.
struct Sweep {
    kept: BTreeSet<Digest>,
    /// Images that other nodes are responsible for storing. A pull may be reading them on this node, so a prune does
    /// not delete them early.
    transient: BTreeSet<Digest>,
    architectures: BTreeSet<String>,
    now: SystemTime,
    unused_ttl: Duration,
    cleanup: Cleanup,
}

impl Images {
    /// Whether the data directory's disk is so full that cleanups should run early.
    pub fn is_low_on_disk(&self) -> bool {
        self.disk.space().is_ok_and(|(free, size)| free < size / 100 * self.low_disk_percent)
    }

    /// Returns the images that are reserved for an apply that is about to reference them.
    pub fn reserved(&self, view: &View) -> BTreeSet<Digest> {
        let referenced_since = |digest: Digest, index: u64| {
            let is_pushed = |push: &PushedImage| {
                view.version::<PushedImage>(&push.key()) > Some(index) && push.digest == digest.to_string()
            };
            view.list::<PushedImage>().any(is_pushed)
                || view.list::<DeploymentRevision>().any(|revision| {
                    let key = DeploymentRevision::key_of(&revision.deployment, revision.revision);
                    let mut images = revision.spec.services.values().filter_map(Image::of);
                    view.version::<DeploymentRevision>(&key) > Some(index) && images.any(|image| image.digest == digest)
                })
        };
        let mut state = self.state();
        let now = self.clock.monotonic();
        state
            .reservations
            .retain(|digest, reservation| now < reservation.until && !referenced_since(*digest, reservation.index));
        state.reservations.keys().copied().collect()
    }

    /// Returns the needed images that this node may delete, because all nodes that are responsible for storing them
    /// (their *keepers*) have confirmed a complete copy. Confirmation is required because a keeper may lack the disk
    /// space. Never includes an image without an upstream registry, because this node may be a former Raft voter with
    /// its last copy.
    async fn kept_elsewhere(&self, view: &View) -> BTreeSet<Digest> {
        let voters = self.cluster.voters();
        let mut responses = BTreeMap::new();
        let mut confirmed = BTreeSet::new();
        for (digest, needed) in needed_images(view) {
            let Some(repository) = &needed.image.repository else { continue };
            if is_keeper(view, self.node, &voters, &needed.image) {
                continue;
            }
            let mut all_confirmed = true;
            for keeper in keepers(view, self.node, repository) {
                if let Entry::Vacant(vacant) = responses.entry(keeper.id) {
                    vacant.insert(self.cluster.complete_images(keeper).await.unwrap_or_default());
                }
                all_confirmed &= responses.get(&keeper.id).is_some_and(|complete| complete.contains(&digest));
            }
            if all_confirmed {
                confirmed.insert(digest);
            }
        }
        confirmed
    }

    /// Deletes the blobs that this node does not need for any revision that the cluster still stores. Requires a
    /// leader.
    pub async fn clean_up(&self, cleanup: Cleanup) -> Result<Freed, UserError> {
        if cleanup == Cleanup::Routine {
            self.delete_obsolete_records().await?;
        }
        if self.on_disk(|disk| Ok(disk.list()?.is_empty())).await? {
            return Ok(Freed::default());
        }
        let Ok(_exclusive) = self.arriving.try_write() else {
            return Err(ReplicationError::ImageArriving.into());
        };
        // Read the reservations first: if one ends in the meantime, its revision is in the later view.
        let mut kept = self.reserved(&self.store.view());
        let view = self.store.linearizable_view().await.map_err(|error| error.user_error())?;
        let transient = self.kept_elsewhere(&view).await;
        kept.extend(needed_images(&view).into_keys().filter(|digest| !transient.contains(digest)));
        let unused_ttl = if self.is_low_on_disk() { LOW_DISK_UNUSED_TTL } else { UNUSED_TTL };
        let sweep =
            Sweep { kept, transient, architectures: architectures(&view), now: self.now(), unused_ttl, cleanup };
        let freed = self.on_disk(move |disk| sweep.run(disk)).await;
        // Make the next replication pass recheck the disk, so that it finds blobs that were damaged or deleted
        // manually.
        self.state().complete.clear();
        self.state().diff_ids.retain(|layer, _| self.disk.size(*layer).is_some());
        Ok(freed?)
    }
}

impl Sweep {
    fn run(&self, disk: &Disk) -> Result<Freed, ImageError> {
        let blobs_of = |images: &BTreeSet<Digest>| {
            let trees = images.iter().map(|image| Tree::read(disk, *image, &self.architectures));
            trees
                .collect::<Result<Vec<_>, _>>()
                .map(|trees| BTreeSet::from_iter(trees.into_iter().flat_map(|tree| tree.blobs)))
        };
        let kept = blobs_of(&self.kept)?;
        let transient = blobs_of(&self.transient)?;
        let mut freed = Freed::default();
        let mut deleted = BTreeSet::new();
        for blob in disk.list()? {
            if kept.contains(&blob.digest) {
                // Refresh the last-use time, so that the blob counts as unused only once its last revision is deleted.
                disk.use_blob(blob.digest, self.now);
                continue;
            }
            let is_old = self.now.duration_since(blob.used_at).is_ok_and(|unused| unused >= self.unused_ttl);
            let is_pruned = self.cleanup != Cleanup::Routine && !transient.contains(&blob.digest);
            if !is_old && !is_pruned {
                continue;
            }
            if self.cleanup != Cleanup::DryRun {
                disk.remove(blob.digest)?;
                deleted.insert(blob.digest);
            }
            freed = Freed { blobs: freed.blobs + 1, bytes: freed.bytes + blob.size };
        }
        disk.remove_substitutes(&deleted)?;
        Ok(freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periodic_cleanup_reports_only_image_and_disk_errors() {
        for code in [ErrorCode::ImagePullFailed, ErrorCode::DiskFull] {
            assert_eq!(ignore_transient_cleanup_error(UserError::new(code, "failed")).unwrap_err().code, code);
        }
        for code in [ErrorCode::NoLeader, ErrorCode::QuorumLost, ErrorCode::DockerError, ErrorCode::Conflict] {
            ignore_transient_cleanup_error(UserError::new(code, "failed")).unwrap();
        }
    }
}
