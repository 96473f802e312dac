//! Backs up and restores the project files (bind mounts with relative paths, which `jaco apply` uploads) of active
//! revisions. They are encrypted, because they may contain keys.

use std::collections::BTreeSet;
use std::io::{self, Read};

use jaco_identity::{Ciphertext, EncryptionContext, Keyring};
use jaco_project_store::{BlobDisk, CHUNK_BYTES};
use jaco_state::View;
use jaco_types::{BlobId, Deployment, UserError};

use crate::error::RestoreError;

/// A chunk of a blob (a content-addressed file in the project store), stored in a backup as `blobs/<blob>/<offset>`.
#[derive(Debug)]
pub struct BlobChunk {
    blob: BlobId,
    offset: u64,
    pub(super) encrypted: Vec<u8>,
}

fn encryption_context(blob: &BlobId) -> EncryptionContext<'_> {
    EncryptionContext { kind: "Blob", key: blob.as_str() }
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
pub(super) fn encrypt_chunks(
    view: &View,
    disk: &BlobDisk,
    keyring: &Keyring,
    mut write: impl FnMut(BlobChunk) -> io::Result<()>,
) -> io::Result<()> {
    for (blob, file) in blobs_to_back_up(view).into_iter().filter_map(|blob| Some((blob, disk.open(blob)?))) {
        for offset in (0..blob.bytes()).step_by(CHUNK_BYTES as usize) {
            let mut plaintext = Vec::new();
            (&file).take(CHUNK_BYTES).read_to_end(&mut plaintext)?;
            write(BlobChunk {
                blob: blob.clone(),
                offset,
                encrypted: keyring.encrypt(encryption_context(blob), &plaintext).map_err(io::Error::other)?.to_bytes(),
            })?;
        }
    }
    Ok(())
}

impl BlobChunk {
    pub(super) fn name(&self) -> String {
        format!("blobs/{}/{}", self.blob, self.offset)
    }

    /// Parses a chunk's file name. The returned chunk has no content yet.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let (blob, offset) = name.strip_prefix("blobs/")?.split_once('/')?;
        Some(BlobChunk { blob: BlobId::new(blob).ok()?, offset: offset.parse().ok()?, encrypted: Vec::new() })
    }

    pub(crate) fn restore(&self, disk: &BlobDisk, keyring: &Keyring) -> Result<(), UserError> {
        let plaintext = Ciphertext::from_bytes(&self.encrypted)
            .and_then(|encrypted| keyring.decrypt(encryption_context(&self.blob), &encrypted));
        let plaintext = plaintext
            .map_err(|error| RestoreError::UnreadableFile { chunk_name: self.name(), reason: error.to_string() })?;
        disk.write(&self.blob, self.offset, &plaintext, u64::MAX).map(drop)
    }
}
