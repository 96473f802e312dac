//! Exports an image's blobs for a backup, and restores blobs from a backup into a data directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::digest::Digest;
use crate::disk::Disk;
use crate::error::ImageError;
use crate::images::Images;
use crate::needs::{Image, architectures};
use crate::replication::Tree;

/// An item in an export stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Exported {
    /// The start of a blob.
    Blob(Digest),
    /// The next chunk of the current blob.
    Data(Bytes),
}

impl Images {
    /// Exports all blobs of an image that has no upstream registry, fetching them from other nodes as needed. Blobs in
    /// `already_saved` are sent without their data.
    pub fn export(
        self: &Arc<Self>,
        digest: Digest,
        already_saved: BTreeSet<Digest>,
    ) -> BoxStream<'static, Result<Exported, ImageError>> {
        let (images, reader) = (Arc::clone(self), Arc::clone(self));
        let blobs = async move { images.complete_tree(digest).await.map(|blobs| stream::iter(blobs).map(Ok)) };
        let parts = move |blob: Result<Digest, ImageError>| {
            let blob = blob?;
            let chunks =
                if already_saved.contains(&blob) { Some(stream::empty().boxed()) } else { reader.read_local(blob, 0) };
            let chunks = chunks.ok_or(ImageError::Missing)?.map_ok(Exported::Data);
            Ok::<_, ImageError>(stream::iter([Ok(Exported::Blob(blob))]).chain(chunks))
        };
        stream::once(blobs).try_flatten().map(parts).try_flatten().boxed()
    }

    /// Hard-links an image's blobs into a directory under the data directory, named by SHA-256. This uses no extra disk
    /// space.
    pub async fn link_into(self: &Arc<Self>, digest: Digest, dir: PathBuf) -> Result<(), ImageError> {
        let blobs = self.complete_tree(digest).await?;
        self.on_disk(move |disk| {
            for path in blobs.into_iter().map(|blob| disk.path(blob)) {
                let link = dir.join(path.file_name().unwrap_or_default());
                // Images share layers.
                if !link.exists() {
                    fs::hard_link(path, link)?;
                }
            }
            Ok(())
        })
        .await
    }

    async fn complete_tree(self: &Arc<Self>, digest: Digest) -> Result<Vec<Digest>, ImageError> {
        self.fetch_tree(&Image { digest, repository: None }).await?;
        let architectures = architectures(&self.store.view());
        let tree = self.on_disk(move |disk| Ok(Tree::read(disk, digest, &architectures)?)).await?;
        if tree.is_complete { Ok(Vec::from_iter(tree.blobs)) } else { Err(ImageError::Missing) }
    }
}

/// Copies the files in `dir` that are named after their SHA-256 into the image store of a data directory. This is
/// blocking.
pub fn restore_blobs(dir: &Path, data_dir: &Path) -> Result<(), ImageError> {
    let disk = Arc::new(Disk::open(data_dir, |_| 0));
    let mut buffer = vec![0; 1 << 20];
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let Some(digest) = entry.file_name().to_str().and_then(Digest::from_hex) else { continue };
        let mut file = File::open(entry.path())?;
        let mut writer = disk.writer(entry.metadata()?.len())?;
        while let count @ 1.. = file.read(&mut buffer)? {
            writer.write(&buffer[..count])?;
        }
        writer.finish(digest, SystemTime::now())?;
    }
    Ok(())
}
