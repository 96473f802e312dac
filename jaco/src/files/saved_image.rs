//! Exports an image from the local Docker daemon with `docker save` and reads the archive. All functions here block.
//!
//! Up to Docker 24, the archive has one directory with a `layer.tar` per layer. Later versions use an OCI layout. Both
//! have a `manifest.json` that lists the files. Layers are uncompressed, unless Docker uses the containerd image store.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::process::{Command, Stdio};

use flate2::Compression;
use flate2::write::GzEncoder;
use jaco_types::{ErrorCode, UserError};
use serde::Deserialize;

/// The image configuration must fit in one message.
const MAX_JSON_BYTES: u64 = 900_000;
const GZIP: [u8; 2] = [0x1f, 0x8b];
const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// An image in an archive.
pub struct SavedImage {
    archive: File,
    /// The image's configuration.
    pub configuration: Vec<u8>,
    /// Keyed by diff ID.
    layers: BTreeMap<String, Extent>,
}

/// The location of a file's content in the archive.
#[derive(Clone, Copy)]
struct Extent {
    offset: u64,
    size: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestEntry {
    config: String,
    layers: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Configuration {
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    #[serde(default)]
    diff_ids: Vec<String>,
}

/// Returns the error for a `docker` command that cannot be started.
pub fn docker_spawn_error(error: &io::Error) -> UserError {
    UserError::new(ErrorCode::DockerError, format!("cannot run `docker` on this host: {error}; install Docker"))
}

impl SavedImage {
    /// Saves an image to a temporary file. `reference` must include a tag, or Docker would save all tags of the
    /// repository.
    pub fn of(reference: &str) -> Result<SavedImage, UserError> {
        let failed = |text: String| UserError::new(ErrorCode::DockerError, text);
        let temp_file_error =
            |error| failed(format!("cannot create a temporary file: {error}; set TMPDIR to another directory"));
        let archive = tempfile::tempfile().map_err(temp_file_error)?;
        let mut docker = Command::new("docker");
        docker
            .args(["save", "--", reference])
            .stdin(Stdio::null())
            .stdout(archive.try_clone().map_err(temp_file_error)?);
        let output = docker.stderr(Stdio::piped()).output().map_err(|error| docker_spawn_error(&error))?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(failed(format!("`docker save` failed: {:.300}", reason.trim())));
        }
        SavedImage::read(archive).map_err(|error| failed(format!("cannot read the output of `docker save`: {error}")))
    }

    fn read(mut archive: File) -> io::Result<SavedImage> {
        let files = index_files(&mut archive)?;
        let extent =
            |name: &str| files.get(name).copied().ok_or_else(|| io::Error::other(format!("the archive lacks {name}")));
        let entries: Vec<ManifestEntry> = serde_json::from_slice(&read_json_file(&archive, extent("manifest.json")?)?)?;
        let ManifestEntry { config, layers } =
            entries.first().ok_or_else(|| io::Error::other("the archive contains no image"))?;
        let configuration = read_json_file(&archive, extent(config)?)?;
        let diff_ids = serde_json::from_slice::<Configuration>(&configuration)?.rootfs.diff_ids;
        let layers = diff_ids.into_iter().zip(layers.iter().flatten()).map(|(id, name)| Ok((id, extent(name)?)));
        Ok(SavedImage { layers: layers.collect::<io::Result<_>>()?, archive, configuration })
    }

    /// Returns the number of distinct layers.
    pub fn layer_count(&self) -> usize {
        self.layers.len()
    }

    /// Writes a layer with gzip compression, the only kind that the oldest supported Docker version can read.
    pub fn write_layer(&self, diff_id: &str, mut output: impl Write) -> io::Result<()> {
        let extent = self.layers.get(diff_id).ok_or_else(|| io::Error::other("the image has no such layer"))?;
        let mut layer = BufReader::with_capacity(1 << 16, open(&self.archive, *extent)?);
        let start = layer.fill_buf()?;
        if start.starts_with(&GZIP) {
            return io::copy(&mut layer, &mut output).map(drop);
        }
        let mut plain: Box<dyn Read> =
            if start.starts_with(&ZSTD) { Box::new(zstd::Decoder::with_buffer(layer)?) } else { Box::new(layer) };
        let mut encoder = GzEncoder::new(output, Compression::fast());
        io::copy(&mut plain, &mut encoder)?;
        encoder.finish().map(drop)
    }
}

/// Indexes the archive's files by name. A layer that occurs twice in an image is a link to the first occurrence.
fn index_files(archive: &mut File) -> io::Result<BTreeMap<String, Extent>> {
    archive.rewind()?;
    let mut files = BTreeMap::new();
    let mut links = Vec::new();
    for entry in tar::Archive::new(archive).entries_with_seek()? {
        let entry = entry?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        match entry.link_name_bytes() {
            Some(target) => links.push((name, String::from_utf8_lossy(&target).trim_start_matches("../").to_owned())),
            None => _ = files.insert(name, Extent { offset: entry.raw_file_position(), size: entry.size() }),
        }
    }
    for (name, target) in links {
        if let Some(extent) = files.get(&target).copied() {
            files.insert(name, extent);
        }
    }
    Ok(files)
}

fn open(mut archive: &File, extent: Extent) -> io::Result<impl Read> {
    archive.seek(SeekFrom::Start(extent.offset))?;
    Ok(archive.take(extent.size))
}

fn read_json_file(archive: &File, extent: Extent) -> io::Result<Vec<u8>> {
    if extent.size > MAX_JSON_BYTES {
        return Err(io::Error::other(format!("a JSON metadata file exceeds {MAX_JSON_BYTES} bytes")));
    }
    let mut bytes = Vec::new();
    open(archive, extent)?.read_to_end(&mut bytes).map(|_| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_linked_and_compressed_layers_are_all_written_as_gzip() {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(b"gzip").unwrap();
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        let mut link = tar::Header::new_gnu();
        link.set_entry_type(tar::EntryType::Symlink);
        link.set_size(0);
        archive.append_link(&mut link, "a/layer.tar", "../b/layer.tar").unwrap();
        for (name, bytes) in [
            ("b/layer.tar", b"plain".to_vec()),
            ("blobs/sha256/1", gzip.finish().unwrap()),
            ("blobs/sha256/2", zstd::encode_all(&b"zstd"[..], 1).unwrap()),
            ("c.json", br#"{"rootfs": {"diff_ids": ["plain", "gzip", "zstd"]}}"#.to_vec()),
            (
                "manifest.json",
                br#"[{"Config": "c.json", "Layers": ["a/layer.tar", "blobs/sha256/1", "blobs/sha256/2"]}]"#.to_vec(),
            ),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            archive.append_data(&mut header, name, &bytes[..]).unwrap();
        }
        let image = SavedImage::read(archive.into_inner().unwrap()).unwrap();
        for layer in ["zstd", "plain", "gzip"] {
            let mut sent = Vec::new();
            image.write_layer(layer, &mut sent).unwrap();
            assert_eq!(io::read_to_string(flate2::read::GzDecoder::new(&sent[..])).unwrap(), layer);
        }
    }
}
