//! Writes the images of a backup set (the directory that `backup export --dir` creates). A layer shared by several
//! images is stored once.

use std::io::Write;
use std::path::Path;

use jaco_backup_sets::set::{IMAGES, SavedImage};
use jaco_client::{Client, Deadline};
use jaco_file_copy::at_path;
use jaco_fs::{AtomicFile, Durability, Hashing, sync_directory};
use jaco_proto::v1::ExportImageRequest;
use jaco_proto::v1::exported_piece::Piece;
use jaco_types::UserError;

use crate::command::NORMAL_TIMEOUT;
use crate::private_file;
use crate::transfer::local_error;

/// Writes the image's blobs that are not already among the `saved` images, and returns the file names of all its blobs.
pub(super) async fn save(
    client: &Client,
    digest: &str,
    set: &Path,
    saved: &[SavedImage],
) -> Result<Vec<String>, UserError> {
    let dir = set.join(IMAGES);
    private_file::create_directory(&dir)?;
    let known = Vec::from_iter(saved.iter().flat_map(|image| &image.blobs).map(|name| format!("sha256:{name}")));
    let request = ExportImageRequest { digest: digest.to_owned(), known: known.clone() };
    let mut chunks = client.image_export(request, Deadline::after(NORMAL_TIMEOUT)).await?;
    let mut names = Vec::new();
    let mut current_blob = None::<Blob>;
    while let Some(message) = chunks.next().await? {
        match message.piece {
            Some(Piece::Blob(digest)) => {
                current_blob.take().map_or(Ok(()), |blob| blob.finish(&dir))?;
                let name = digest.trim_start_matches("sha256:").to_owned();
                if !known.contains(&digest) {
                    let file = AtomicFile::unique_in(&dir, ".tmp").map_err(at_path(&dir)).map_err(local_error)?;
                    current_blob = Some(Blob { name: name.clone(), file: Hashing::new(file) });
                }
                names.push(name);
            }
            Some(Piece::Data(data)) => {
                let blob = current_blob.as_mut().ok_or_else(|| local_error("the node sent unexpected image data"))?;
                blob.file.write_all(&data).map_err(local_error)?;
            }
            None => {}
        }
    }
    current_blob.map_or(Ok(()), |blob| blob.finish(&dir))?;
    sync_directory(&dir).map_err(local_error)?;
    Ok(names)
}

struct Blob {
    name: String,
    file: Hashing<AtomicFile>,
}

impl Blob {
    /// Verifies the blob and stores it. The name comes from the node and is used only if it equals the hash, which
    /// prevents path traversal.
    fn finish(self, dir: &Path) -> Result<(), UserError> {
        if self.file.hex() != self.name {
            return Err(local_error("the received data does not match its checksum"));
        }
        self.file.inner.commit(&dir.join(self.name), Durability::File).map_err(local_error)
    }
}
