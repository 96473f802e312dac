//! Implements `backup verify`, which runs `jacod` to restore a backup's cluster state into a temporary directory, and
//! then reads all of the backup's images and volumes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use jaco_backup_sets::set::{IMAGES, Index, LocatedBackup, SavedImage, SavedVolume};
use jaco_types::{ErrorCode, UserError, size_text};
use serde::{Deserialize, Serialize};

use super::set;
use crate::command::restore;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::text::one_line;

/// Arguments of `backup verify`.
#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Backup file or directory written by `jaco backup export`; if a directory holds several backups, the newest is
    /// used [default: the newest backup in the repository].
    path: Option<PathBuf>,
    /// Check that the recovery key in this file decrypts the secrets.
    #[arg(long, value_name = "PATH")]
    recovery_key_file: Option<PathBuf>,
}

/// The contents of a backup. `jacod` reports everything except the path, the images and the volumes.
#[derive(Debug, Serialize, Deserialize)]
struct Content {
    #[serde(default)]
    path: PathBuf,
    cluster_id: String,
    cluster_name: String,
    taken_at: String,
    jaco_version: String,
    nodes: Vec<String>,
    deployments: BTreeMap<String, u64>,
    counts: BTreeMap<String, u64>,
    recovery_key_checked: bool,
    #[serde(default)]
    images: Vec<String>,
    #[serde(default)]
    volumes: Vec<VolumeContent>,
}

#[derive(Debug, Serialize, Deserialize)]
struct VolumeContent {
    volume: String,
    node: String,
    file: String,
    files: u64,
    bytes: u64,
}

impl Printable for Content {
    fn table(&self) -> String {
        let mut lines = vec![
            format!("Backup:       {}", self.path.display()),
            format!("Cluster:      {}", self.cluster_name),
            format!("Taken:        {} by jacod {}", self.taken_at, self.jaco_version),
            format!("Nodes:        {}", self.nodes.join(", ")),
        ];
        lines.extend(
            self.deployments.iter().map(|(name, revision)| format!("Deployment:   {name}, revision {revision}")),
        );
        lines.push(format!(
            "Records:      {}",
            Vec::from_iter(self.counts.iter().map(|(kind, count)| format!("{kind} {count}"))).join(", ")
        ));
        lines.extend(self.images.iter().map(|image| format!("Image:        {image}")));
        for VolumeContent { volume, node, file, files, bytes: size } in &self.volumes {
            lines.push(format!("Volume:       {volume} on {node}: {}, files: {files}", size_text(*size)));
            lines.push(format!("              {file}"));
        }
        lines.extend(self.volumes.is_empty().then(|| "Volumes:      none".to_owned()));
        lines.push(match self.recovery_key_checked {
            true => "The backup can be restored with this recovery key.".to_owned(),
            false => "The backup is intact. Pass --recovery-key-file to also check your recovery key.".to_owned(),
        });
        lines.iter().map(|line| one_line(line) + "\n").collect()
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.path.display())
    }
}

pub(super) async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Some(path) = &arguments.path else {
        return super::repository::verify(arguments.recovery_key_file.as_deref(), invocation).await;
    };
    let backup = LocatedBackup::at(path)?;
    let state = backup.state();
    let path = backup.path;
    let index = backup.is_set.then(|| Index::read(&path)).transpose();
    let index = index.map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()))?;
    let mut jacod_arguments: Vec<OsString> = vec!["verify-backup".into(), "--input".into(), state.into()];
    jacod_arguments
        .extend(arguments.recovery_key_file.iter().flat_map(|file| ["--recovery-key-file".into(), file.into()]));
    let mut content: Content = restore::run_jacod(jacod_arguments).await?;
    let Index { volumes, images, missing, left_out, .. } = index.unwrap_or_default();
    left_out.iter().for_each(|data| invocation.warn(&format!("the backup omits {data}")));
    for SavedImage { image, blobs, .. } in images {
        let dir = path.join(IMAGES);
        let is_intact = move |name: &String| set::digest(&dir.join(name)).is_ok_and(|digest| digest == *name);
        if !crate::blocking::in_thread(move || blobs.iter().all(is_intact)).await? {
            return Err(corruption_error(&format!("a file of image {image} is missing or corrupt")).into());
        }
        content.images.push(image);
    }
    for saved in volumes {
        invocation.note(&one_line(&format!("Reading {}", saved.file)));
        let (dir, file) = (path.clone(), saved.file.clone());
        let read = crate::blocking::in_thread(move || read_volume(&dir, saved)).await?;
        content.volumes.push(read.map_err(|error| corruption_error(&format!("{file} is corrupt: {error}")))?);
    }
    if !missing.is_empty() {
        return Err(corruption_error(&format!(
            "{} is intact but incomplete; missing {}",
            path.display(),
            missing.join("; ")
        ))
        .into());
    }
    invocation.printer().show(&Content { path, ..content })
}

fn corruption_error(text: &str) -> UserError {
    UserError::new(ErrorCode::BackupIncompatible, text)
}

/// Reads a volume archive without extracting it, because it may not fit in any temporary directory.
fn read_volume(set: &Path, saved: SavedVolume) -> io::Result<VolumeContent> {
    let path = set.join(&saved.file);
    if saved.file.contains('/') || set::digest(&path)? != saved.sha256 {
        return Err(io::Error::other("it was modified after the backup"));
    }
    let mut files = 0;
    let mut bytes = 0;
    for entry in tar::Archive::new(crate::volume_archive::open(&path)?).entries()? {
        let mut entry = entry?;
        files += u64::from(!entry.header().entry_type().is_dir());
        bytes += io::copy(&mut entry, &mut io::sink())?;
    }
    Ok(VolumeContent { volume: saved.volume, node: saved.node, file: saved.file, files, bytes })
}
