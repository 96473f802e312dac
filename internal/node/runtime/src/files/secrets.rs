//! Writes a replica's secrets and configs to tmpfs, from this node's local copy of the cluster state.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path};

use futures_util::{StreamExt, stream};
use jaco_file_copy::helper::Operation;
use jaco_file_copy::{Entry, Packer};
use jaco_state::View;
use jaco_types::{DeploymentSpec, OnSecretChange, ReplicaDesired, Secret, SecretMount, SecretSource, UserError};

use super::Files;
use super::layout::{Layout, Location, secret_file};
use super::state_file::{StateFile, create_private_dir};
use crate::error::{FileError, SecretError};

const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;
const MAX_REPLICA_BYTES: u64 = 2 << 20;

impl Layout {
    /// Whether a directory is on a tmpfs.
    pub fn is_in_memory(directory: &Path) -> bool {
        rustix::fs::statfs(directory).is_ok_and(|found| found.f_type == TMPFS_MAGIC)
    }

    /// Creates the directories for secrets. The daemon owns them, so that it can delete secrets without Docker.
    fn create_secret_dirs(&self, directory: &Path, mounts: &[SecretMount]) -> io::Result<()> {
        create_private_dir(&self.secrets)?;
        if self.secrets.symlink_metadata()?.uid() != rustix::process::geteuid().as_raw()
            || !Layout::is_in_memory(&self.secrets)
        {
            return Err(io::Error::other(format!(
                "{} must be on a tmpfs and owned by the user that runs jacod",
                self.secrets.display()
            )));
        }
        for file in mounts
            .iter()
            .map(secret_file)
            .filter(|file| file.components().all(|part| matches!(part, Component::Normal(_))))
        {
            for dir in file.ancestors().skip(1).map(|dir| directory.join(dir)) {
                fs::create_dir_all(&dir)?;
                fs::set_permissions(dir, Permissions::from_mode(0o755))?;
            }
        }
        Ok(())
    }
}

/// Checks that the secrets do not fill `/run`, which the entire host depends on.
fn check_space(needed: u64, free: u64, size: u64) -> Result<(), SecretError> {
    if needed > MAX_REPLICA_BYTES {
        return Err(SecretError::TooLarge);
    }
    // A tmpfs without a limit reports size 0.
    if free.saturating_sub(needed) < size / 4 {
        return Err(SecretError::NoSpace);
    }
    Ok(())
}

/// Returns the cluster secret that a mount refers to, or `None` if the value is stored in the revision.
fn external_secret<'a>(
    view: &'a View,
    spec: &DeploymentSpec,
    mount: &SecretMount,
) -> Result<Option<&'a Secret>, SecretError> {
    let Some(SecretSource::External(name)) = spec.secrets.get(&mount.source).map(|secret| &secret.source) else {
        return Ok(None);
    };
    view.get(name.as_str()).map(Some).ok_or_else(|| SecretError::Removed { name: name.to_string() })
}

impl Files {
    /// Writes the values if their versions have changed. `running_container` uses the old values and may need a signal.
    pub(super) async fn write_secrets(
        &self,
        replica: &ReplicaDesired,
        spec: &DeploymentSpec,
        running_container: Option<&str>,
    ) -> Result<(), UserError> {
        let Some(service) = spec.services.get(&replica.service).filter(|service| !service.container.secrets.is_empty())
        else {
            return Ok(());
        };
        let layout = &self.options.layout;
        let mounts = &service.container.secrets;
        let directory = layout.secrets_directory(replica);
        let location = Location::Directory(directory.clone());
        let _lock = self.write_locks.lock(&location.source()).await;
        layout.create_secret_dirs(&directory, mounts).map_err(FileError::Io)?;
        let view = self.store.view();
        let spec_version = |mount: &SecretMount| spec.secrets.get(&mount.source).map_or(0, |secret| secret.version);
        let versions = mounts
            .iter()
            .map(|mount| Ok(external_secret(&view, spec, mount)?.map_or(spec_version(mount), |secret| secret.version)))
            .collect::<Result<_, UserError>>()?;
        let mut state_file = StateFile::read(layout, &location).await?.unwrap_or_default();
        if state_file.versions != versions {
            let archive = self.pack_secrets(&view, replica, mounts)?;
            let tmpfs_stats = rustix::fs::statvfs(&directory).map_err(|errno| FileError::Io(errno.into()))?;
            check_space(
                archive.len() as u64,
                tmpfs_stats.f_bavail * tmpfs_stats.f_frsize,
                tmpfs_stats.f_blocks * tmpfs_stats.f_frsize,
            )?;
            let archive = stream::iter([Ok(archive.into())]).boxed();
            self.start_helper(vec![location.clone()]).await?.write(0, Operation::WriteSecrets, archive).await?;
            state_file = StateFile { signal_pending: !state_file.versions.is_empty(), versions, ..state_file };
            state_file.clone().write(layout, &location).await?;
        }
        if state_file.signal_pending {
            if let (Some(container), OnSecretChange::Signal(signal)) = (running_container, &service.on_secret_change) {
                self.engine.kill(container, signal).await?;
            }
            StateFile { signal_pending: false, ..state_file }.write(layout, &location).await?;
        }
        Ok(())
    }

    fn pack_secrets(
        &self,
        view: &View,
        replica: &ReplicaDesired,
        mounts: &[SecretMount],
    ) -> Result<Vec<u8>, UserError> {
        let spec = self.specs.decrypt(&replica.deployment, replica.revision).map_err(FileError::Decryption)?;
        let mut packer = Packer::new(Vec::new());
        for mount in mounts {
            let value = match external_secret(view, &spec, mount)? {
                Some(secret) => self.specs.secret(secret),
                None => spec.secrets.get(&mount.source).map(|secret| secret.value.clone()),
            };
            let value = value
                .and_then(|value| value.decode())
                .ok_or_else(|| SecretError::Decryption { name: mount.source.to_string() })?;
            let entry = Entry {
                path: secret_file(mount).into(),
                size: value.len() as u64,
                mode: mount.mode & 0o777,
                uid: mount.uid,
                gid: mount.gid,
                ..Entry::default()
            };
            packer.add(&entry, &value[..]).map_err(FileError::Io)?;
        }
        Ok(packer.finish().map_err(FileError::Io)?)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn secrets_leave_free_space_in_run() {
        let fits = |(needed, free): (u64, u64)| super::check_space(needed << 20, free << 20, 100 << 20).is_ok();
        assert_eq!([(2, 27), (2, 26), (3, 100)].map(fits), [true, false, false]);
    }
}
