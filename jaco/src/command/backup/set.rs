//! Implements `backup --dir`, which writes a backup set and removes old sets. A set is a directory with the cluster
//! state, the images stored only in the cluster, and the volumes.
//!
//! A set is renamed to its final name only after it is synced to disk. Old sets are removed after that.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jaco_backup_sets::remove_old;
use jaco_backup_sets::set::{INDEX, Index, STATE, SavedImage, SavedVolume, new_set_dir};
use jaco_client::{Client, Deadline};
use jaco_file_copy::at_path;
use jaco_proto::v1::{ClusterStatusRequest, ListRequest, Volume};
use jaco_types::{DATA_WAITS_DETAIL, ErrorCode, SNAPSHOT_RESTORED_DETAIL, UserError};

use crate::command::NORMAL_TIMEOUT;
use crate::command::volume::backup::{Freeze, back_up, back_up_frozen};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::private_file;
use crate::transfer::local_error;
use crate::view::facts::BackupSet;
use crate::view::simple::Sentence;
use crate::view::volume::name;

const NODES_READY_TIMEOUT: Duration = Duration::from_secs(60);
const NOBODY: u32 = 65534;
/// The world-writable mode bit.
const WORLD_WRITABLE: u32 = 0o002;
/// The sticky bit: only an entry's owner can rename or remove it, as in `/tmp`.
const STICKY: u32 = 0o1000;
/// Timeout for all volumes, shorter than the systemd service's timeout. Each volume may use half of the remaining time,
/// so that a hung copy does not block the other volumes.
const VOLUMES_TIMEOUT: Duration = Duration::from_secs(18 * 3600);
const IMAGE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const PARTIAL: &str = ".jaco-partial";
/// The lock file that prevents concurrent backups to one directory. It also marks the directory as a backup directory.
pub(super) const LOCK: &str = ".jaco-lock";

/// Flags for backup sets.
#[derive(Debug, Args)]
#[command(mut_arg("freeze", |flag| flag.requires("dir").conflicts_with("no_volumes")))]
pub(super) struct Settings {
    /// Write the cluster state and volumes to a new subdirectory of DIR. Stops services while their volumes are copied,
    /// unless they have a pre_backup command or you pass --freeze.
    #[arg(long, value_name = "DIR")]
    pub(super) dir: Option<PathBuf>,
    /// Number of backups to keep in the directory.
    #[arg(long, value_name = "N", default_value_t = 7, requires = "dir", value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) keep: u16,
    /// Exclude volumes.
    #[arg(long, requires = "dir")]
    pub(super) no_volumes: bool,
    #[command(flatten)]
    pub(super) freeze: Freeze,
}

impl Settings {
    pub(super) fn directory(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("."))
    }
}

pub(super) async fn run(settings: &Settings, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let directory = settings.directory();
    let client = invocation.connect().await?;
    private_file::create_directory(directory)?;
    check_owners(directory)?;
    let _lock = lock(directory)?;
    // A missed backup runs right after boot, so wait for the other nodes. A node that stays down is reported below.
    jaco_upgrade::wait_until_all_ready(&client, NODES_READY_TIMEOUT).await.ok();
    let partial = directory.join(PARTIAL);
    // A killed backup leaves this directory behind.
    fs::remove_dir_all(&partial).ok();
    private_file::create_directory(&partial)?;
    let set = new_set_dir(directory);
    let index = match write_contents(&client, &partial, settings, invocation).await {
        Ok(index) => index,
        Err(error) => {
            fs::remove_dir_all(&partial).ok();
            return Err(error.into());
        }
    };
    publish(&partial, &set, directory).map_err(at_path(&set)).map_err(local_error)?;
    let removed = remove_old(directory, &set, &index, settings.keep.into()).map_err(local_error)?;
    index.left_out.iter().for_each(|data| invocation.warn(&format!("the backup omits {data}")));
    if !index.missing.is_empty() {
        let text =
            format!("wrote {}, but the backup is incomplete; missing {}", set.display(), index.missing.join("; "));
        return Err(UserError::new(ErrorCode::CopyFailed, text).with("path", set.display()).into());
    }
    let volumes = index.volumes.len();
    let text = format!("Wrote {}\nVolumes saved: {volumes}. Old backups removed: {removed}.", set.display());
    let view = BackupSet { path: set.display().to_string(), volumes, removed };
    invocation.printer().show(&Sentence::new(text, &view.path, &view))
}

/// Renames the finished set to its final name in `directory`, and syncs both so that they survive a power failure.
fn publish(partial: &Path, set: &Path, directory: &Path) -> io::Result<()> {
    File::open(partial)?.sync_all()?;
    fs::rename(partial, set)?;
    File::open(directory)?.sync_all()
}

/// Rejects a path that another user could replace or write to, because scheduled backups use it as root.
pub(super) fn check_owners(path: &Path) -> Result<(), UserError> {
    let path = path.canonicalize().map_err(at_path(path)).map_err(local_error)?;
    for part in path.ancestors() {
        let stat = fs::metadata(part).map_err(at_path(part)).map_err(local_error)?;
        // An NFS server usually squashes root to nobody.
        let is_squashed = stat.uid() == NOBODY && crate::linux::is_on_nfs(part);
        let has_trusted_owner = stat.uid() == 0 || stat.uid() == rustix::process::geteuid().as_raw() || is_squashed;
        let is_world_writable = stat.mode() & WORLD_WRITABLE != 0;
        let allows_new_entries = is_world_writable && part == path;
        let allows_replacement = is_world_writable && stat.mode() & STICKY == 0;
        if !has_trusted_owner || allows_new_entries || allows_replacement {
            let text = format!(
                "{} is owned or writable by another user; choose a location that only root can modify",
                part.display()
            );
            return Err(UserError::new(ErrorCode::PermissionDenied, text));
        }
    }
    Ok(())
}

/// Opens the directory's [`LOCK`] file, creating it if necessary.
pub(super) fn open_lock_file(directory: &Path) -> Result<File, UserError> {
    let path = directory.join(LOCK);
    File::options().mode(0o600).append(true).create(true).open(&path).map_err(at_path(&path)).map_err(local_error)
}

fn lock(directory: &Path) -> Result<File, UserError> {
    let lock = open_lock_file(directory)?;
    let conflict_error = |error| {
        UserError::new(ErrorCode::Conflict, format!("another backup is writing to {}: {error}", directory.display()))
    };
    lock.try_lock().map_err(conflict_error)?;
    Ok(lock)
}

async fn write_contents(
    client: &Client,
    set: &Path,
    settings: &Settings,
    invocation: &Invocation<'_>,
) -> Result<Index, UserError> {
    let (state, images) = super::write(client, &set.join(STATE), invocation.deadline(super::BACKUP_TIMEOUT)).await?;
    let mut index = Index { cluster_id: state.cluster_id, has_volumes: !settings.no_volumes, ..Index::default() };
    for (digest, image) in images {
        let saved =
            Deadline::after(IMAGE_TIMEOUT).limit(super::images::save(client, &digest, set, &index.images)).await;
        match saved.unwrap_or_else(|| Err(local_error("timed out"))) {
            Ok(blobs) => index.images.push(SavedImage { image, digest, blobs }),
            Err(error) => index.missing.push(format!("image {image}: {}", error.message)),
        }
    }
    if index.has_volumes {
        add_volumes(client, set, settings.freeze.limit(), &mut index, invocation).await?;
    }
    private_file::write(&set.join(INDEX), serde_json::to_vec_pretty(&index).map_err(local_error)?)?;
    Ok(index)
}

/// Saves the volumes in use. A volume that cannot be saved is not an error: the index lists it as missing.
async fn add_volumes(
    client: &Client,
    set: &Path,
    freeze_limit: Option<Duration>,
    index: &mut Index,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    let listed = client.volume_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    index.missing.extend(listed.unanswered.iter().map(|(node, reason)| format!("the volumes on {node}: {reason}")));
    index.left_out.clone_from(&listed.unlisted);
    // Marks the set as incomplete, so that it does not rotate out the last set that contains the volume.
    let missing_volumes = listed
        .missing
        .iter()
        .filter(|volume| !volume.services.is_empty() && !listed.unanswered.contains_key(&volume.host));
    index
        .missing
        .extend(missing_volumes.map(|volume| {
            format!("{} on {}: the volume does not exist; see `jaco status`", name(volume), volume.host)
        }));
    let deadline = Deadline::after(VOLUMES_TIMEOUT);
    let mut failed_by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for group in groups(&listed.volumes, freeze_limit.is_some()) {
        let group_deadline = Deadline::after(deadline.remaining().unwrap_or_default() / 2);
        let saved = group_deadline.limit(save(client, &group, set, freeze_limit, invocation)).await;
        match saved.unwrap_or_else(|| Err(local_error("timed out"))) {
            Ok(saved) => index.volumes.extend(saved),
            Err(error) => {
                let names = group.iter().map(|volume| format!("{} on {}", name(volume), volume.host));
                // With `--freeze`, an error includes a long hint that is the same for every group of volumes, so report
                // it once.
                if freeze_limit.is_some() {
                    failed_by_reason.entry(error.message).or_default().extend(names);
                } else {
                    index.missing.extend(names.map(|name| format!("{name}: {}", error.message)));
                }
            }
        }
    }
    index.missing.extend(failed_by_reason.iter().map(|(reason, names)| format!("{}: {reason}", names.join(", "))));
    Ok(())
}

/// Fails if the node's data is outdated, because the node was restored from a snapshot. New sets with that data would
/// rotate out the sets with newer data, which the operator has yet to restore.
async fn check_is_current(client: &Client, volume: &Volume, deadline: Deadline) -> Result<(), UserError> {
    let nodes = client.cluster_status(ClusterStatusRequest {}, deadline).await?.nodes;
    let Some(node) = nodes.iter().find(|node| node.hostname == volume.host) else { return Ok(()) };
    match node.status_details.get(DATA_WAITS_DETAIL).or(node.status_details.get(SNAPSHOT_RESTORED_DETAIL)) {
        Some(reason) => Err(UserError::new(ErrorCode::DataMissing, reason.clone())),
        None => Ok(()),
    }
}

/// Groups the volumes in use that are copied together: by deployment and node with `--freeze`, otherwise one volume per
/// group.
fn groups(volumes: &[Volume], freezes: bool) -> Vec<Vec<&Volume>> {
    let used = volumes.iter().filter(|volume| !volume.services.is_empty());
    if !freezes {
        return used.map(|volume| vec![volume]).collect();
    }
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for volume in used {
        groups.entry((&volume.deployment, &volume.host)).or_default().push(volume);
    }
    groups.into_values().collect()
}

async fn save(
    client: &Client,
    volumes: &[&Volume],
    set: &Path,
    freeze_limit: Option<Duration>,
    invocation: &Invocation<'_>,
) -> Result<Vec<SavedVolume>, UserError> {
    // The names come from another node, so replace slashes to prevent path traversal.
    let file_of = |volume: &Volume| format!("{}@{}.tar.gz", volume.engine_name, volume.host).replace('/', "_");
    let paths = Vec::from_iter(volumes.iter().map(|volume| set.join(file_of(volume))));
    if let Some(first) = volumes.first() {
        check_is_current(client, first, invocation.deadline(NORMAL_TIMEOUT)).await?;
    }
    if let Some(limit) = freeze_limit {
        back_up_frozen(client, volumes, &paths, limit, invocation).await?;
    } else {
        for (volume, path) in volumes.iter().zip(&paths) {
            back_up(client, volume, path, invocation).await?;
        }
    }
    let mut saved = Vec::new();
    for (volume, path) in volumes.iter().zip(&paths) {
        let sha256 = digest(path).map_err(local_error)?;
        saved.push(SavedVolume { volume: name(volume), node: volume.host.clone(), file: file_of(volume), sha256 });
    }
    Ok(saved)
}

pub(super) fn digest(path: &Path) -> io::Result<String> {
    Ok(File::open(path).and_then(jaco_fs::sha256).map_err(at_path(path))?.hex())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_freeze_takes_the_used_volumes_of_one_deployment_on_one_node() {
        let volumes = [("shop", "n1", 1), ("blog", "n1", 1), ("shop", "n2", 1), ("shop", "n1", 1), ("shop", "n1", 0)]
            .map(|(deployment, host, users)| Volume {
                deployment: deployment.into(),
                host: host.into(),
                services: vec!["db".into(); users],
                ..Volume::default()
            });
        let sizes = |freezes| Vec::from_iter(groups(&volumes, freezes).iter().map(Vec::len));
        assert_eq!((sizes(true), sizes(false)), (vec![1, 2, 1], vec![1; 4]));
    }

    #[test]
    fn directory_that_others_can_write_or_replace_is_rejected() {
        use std::os::unix::fs::PermissionsExt;
        let above = tempfile::tempdir().unwrap();
        let directory = above.path().join("backups");
        fs::create_dir(&directory).unwrap();
        let error_code = |mode_above, mode| {
            fs::set_permissions(above.path(), fs::Permissions::from_mode(mode_above)).unwrap();
            fs::set_permissions(&directory, fs::Permissions::from_mode(mode)).unwrap();
            check_owners(&directory).err().map(|error| error.code)
        };
        assert_eq!(error_code(0o755, 0o700), None);
        assert_eq!(error_code(0o1777, 0o700), None, "only its owner can rename it there");
        assert_eq!(error_code(0o777, 0o700), Some(ErrorCode::PermissionDenied));
        assert_eq!(error_code(0o755, 0o1777), Some(ErrorCode::PermissionDenied));
    }
}
