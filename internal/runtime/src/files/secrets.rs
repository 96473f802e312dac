//! Writes the secrets and configs of a replica into memory, from this node's own copy of the store.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path};

use futures_util::{StreamExt, stream};
use jaco_archive::helper::Operation;
use jaco_archive::{Entry, Packer};
use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ErrorCode, OnSecretChange, ReplicaDesired, Secret, SecretMount, SecretSource, UserError,
};

use super::layout::{Layout, Location, secret_file};
use super::ledger::{Ledger, make_private};
use super::{Files, copy_failed};

const TMPFS: rustix::fs::FsWord = 0x0102_1994;

impl Layout {
    /// Whether a directory is in memory.
    pub fn is_in_memory(directory: &Path) -> bool {
        rustix::fs::statfs(directory).is_ok_and(|found| found.f_type == TMPFS)
    }

    /// The folders belong to the daemon, so that it can delete secrets without the engine.
    fn make_secret_folders(&self, directory: &Path, mounts: &[SecretMount]) -> io::Result<()> {
        make_private(&self.secrets)?;
        if self.secrets.symlink_metadata()?.uid() != rustix::process::geteuid().as_raw()
            || !Layout::is_in_memory(&self.secrets)
        {
            return Err(io::Error::other(format!(
                "{} must be on a tmpfs and belong to jacod's user",
                self.secrets.display()
            )));
        }
        for file in mounts
            .iter()
            .map(secret_file)
            .filter(|file| file.components().all(|part| matches!(part, Component::Normal(_))))
        {
            for folder in file.ancestors().skip(1).map(|folder| directory.join(folder)) {
                fs::create_dir_all(&folder)?;
                fs::set_permissions(folder, Permissions::from_mode(0o755))?;
            }
        }
        Ok(())
    }
}

/// The cluster's secret behind a mount; `None` when the value is in the revision.
fn external<'a>(view: &'a View, spec: &DeploymentSpec, mount: &SecretMount) -> Result<Option<&'a Secret>, UserError> {
    let Some(SecretSource::External(name)) = spec.secrets.get(&mount.source).map(|secret| &secret.source) else {
        return Ok(None);
    };
    let missing = || {
        UserError::new(
            ErrorCode::SecretNotFound,
            format!("the secret {name} was removed; `jaco secret set {name}` makes it again"),
        )
    };
    view.get(name.as_str()).map(Some).ok_or_else(missing)
}

impl Files {
    /// Writes the values if their versions have changed. `running` is the container that has the old ones, and may want a signal.
    pub(super) async fn write_secrets(
        &self,
        replica: &ReplicaDesired,
        spec: &DeploymentSpec,
        running: Option<&str>,
    ) -> Result<(), UserError> {
        let Some(service) = spec.services.get(&replica.service).filter(|service| !service.container.secrets.is_empty())
        else {
            return Ok(());
        };
        let (layout, mounts) = (&self.options.layout, &service.container.secrets);
        let directory = layout.secrets_directory(replica);
        let location = Location::Directory(directory.clone());
        let _writing = self.writing.lock(&location.source()).await;
        layout.make_secret_folders(&directory, mounts).map_err(copy_failed)?;
        let view = self.store.view();
        let own_version = |mount: &SecretMount| spec.secrets.get(&mount.source).map_or(0, |secret| secret.version);
        let versions = mounts
            .iter()
            .map(|mount| Ok(external(&view, spec, mount)?.map_or(own_version(mount), |secret| secret.version)))
            .collect::<Result<_, UserError>>()?;
        let mut ledger = Ledger::read(layout, &location).await?.unwrap_or_default();
        if ledger.versions != versions {
            let archive = stream::iter([Ok(self.pack_secrets(&view, replica, mounts)?.into())]).boxed();
            self.start_helper(vec![location.clone()]).await?.write(0, Operation::WriteSecrets, archive).await?;
            ledger = Ledger { signal_pending: !ledger.versions.is_empty(), versions, ..ledger };
            ledger.clone().write(layout, &location).await?;
        }
        if ledger.signal_pending {
            if let (Some(container), OnSecretChange::Signal(signal)) = (running, &service.on_secret_change) {
                self.engine.kill(container, signal).await?;
            }
            Ledger { signal_pending: false, ..ledger }.write(layout, &location).await?;
        }
        Ok(())
    }

    fn pack_secrets(
        &self,
        view: &View,
        replica: &ReplicaDesired,
        mounts: &[SecretMount],
    ) -> Result<Vec<u8>, UserError> {
        let spec = self.specs.open(&replica.deployment, replica.revision).map_err(copy_failed)?;
        let mut packer = Packer::new(Vec::new());
        for mount in mounts {
            let value = match external(view, &spec, mount)? {
                Some(secret) => self.specs.secret(secret),
                None => spec.secrets.get(&mount.source).map(|secret| secret.value.clone()),
            };
            let value = value
                .and_then(|value| value.decode())
                .ok_or_else(|| copy_failed(format!("{} cannot be opened on this node", mount.source)))?;
            let entry = Entry {
                path: secret_file(mount).into(),
                size: value.len() as u64,
                mode: mount.mode & 0o777,
                uid: mount.uid,
                gid: mount.gid,
                ..Entry::default()
            };
            packer.add(&entry, &value[..]).map_err(copy_failed)?;
        }
        packer.finish().map_err(copy_failed)
    }
}
