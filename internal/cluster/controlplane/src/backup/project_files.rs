//! Backs up and restores the project files of active revisions. They are encrypted, because they may contain keys.

use std::collections::BTreeSet;
use std::io::{self, Read};

use jaco_identity::{Keyring, Sealed, SealedFor};
use jaco_project_store::{BlobDisk, PIECE_BYTES};
use jaco_state::View;
use jaco_types::{BlobId, Deployment, UserError};

use crate::error::RestoreError;

/// A chunk of a blob, stored in a backup as `blobs/<blob>/<offset>`.
#[derive(Debug)]
pub struct BlobPiece {
    blob: BlobId,
    offset: u64,
    pub(super) sealed: Vec<u8>,
}

fn place(blob: &BlobId) -> SealedFor<'_> {
    SealedFor { kind: "Blob", key: blob.as_str() }
}

/// Returns the blobs to include in a backup.
pub fn blobs_to_back_up(view: &View) -> BTreeSet<&BlobId> {
    view.list::<Deployment>()
        .filter_map(|deployment| view.active_spec(&deployment.name))
        .flat_map(|spec| spec.blobs())
        .collect()
}

/// Encrypts the blobs in chunks. Blobs missing on this node are skipped, because the state must be backed up even if
/// files are lost.
pub(super) fn seal_pieces(
    view: &View,
    disk: &BlobDisk,
    keyring: &Keyring,
    mut write: impl FnMut(BlobPiece) -> io::Result<()>,
) -> io::Result<()> {
    for (blob, file) in blobs_to_back_up(view).into_iter().filter_map(|blob| Some((blob, disk.open(blob)?))) {
        for offset in (0..blob.bytes()).step_by(PIECE_BYTES as usize) {
            let mut clear = Vec::new();
            (&file).take(PIECE_BYTES).read_to_end(&mut clear)?;
            write(BlobPiece {
                blob: blob.clone(),
                offset,
                sealed: keyring.seal(place(blob), &clear).map_err(io::Error::other)?.to_bytes(),
            })?;
        }
    }
    Ok(())
}

impl BlobPiece {
    pub(super) fn name(&self) -> String {
        format!("blobs/{}/{}", self.blob, self.offset)
    }

    /// Parses a chunk's file name. The returned chunk has no content yet.
    pub(super) fn named(name: &str) -> Option<Self> {
        let (blob, offset) = name.strip_prefix("blobs/")?.split_once('/')?;
        Some(BlobPiece { blob: BlobId::new(blob).ok()?, offset: offset.parse().ok()?, sealed: Vec::new() })
    }

    pub(crate) fn restore(&self, disk: &BlobDisk, keyring: &Keyring) -> Result<(), UserError> {
        let clear = Sealed::from_bytes(&self.sealed).and_then(|sealed| keyring.open(place(&self.blob), &sealed));
        let clear =
            clear.map_err(|error| RestoreError::UnreadableFile { piece: self.name(), reason: error.to_string() })?;
        disk.write(&self.blob, self.offset, &clear, u64::MAX).map(drop)
    }
}
