//! Keeps the copy of a volume on the node's own disk, from which a backup is read after the services have gone on.
//!
//! A staged copy is never data: its ledger says that it has no content, so nothing lists, mounts or restores it.

use bollard::models::VolumeCreateRequest;
use jaco_archive::helper::Operation;
use jaco_archive::{Room, Round};
use jaco_types::{ErrorCode, UserError, label, store_key};

use super::Files;
use super::helper::{Helper, Pieces, nothing, root};
use super::layout::Location;
use super::ledger::{Ledger, Phase};
use crate::engine::Volume;

const PREFIX: &str = "jaco-staged-";
const LABEL: &str = "jaco.staged";
/// The directories of the helper.
const COPY: usize = 0;
const SOURCE: usize = 1;

/// The name proves nothing, as a compose file may give its volume any.
pub(crate) fn is_staged(volume: &Volume) -> bool {
    volume.labels.contains_key(LABEL)
}

/// A staged copy. After its drop it is deleted by [`Files::remove_left_staged`].
pub(crate) struct Staged {
    location: Location,
    has_source: bool,
    helper: Helper,
    _command: tokio::sync::OwnedMutexGuard<()>,
}

impl Files {
    /// Makes an empty copy for the volume at `source`, or without one for another program to write to.
    pub(crate) async fn begin_staged(&self, name: &str, source: Option<Location>) -> Result<Staged, UserError> {
        let name = format!("{PREFIX}{}", store_key(name));
        let (_command, location) = (self.volume_commands.lock(&name).await, Location::Volume(name.clone()));
        let view = self.store.view();
        let cluster = view.cluster().map(|cluster| (label::CLUSTER_ID.to_owned(), cluster.cluster_id.clone()));
        let labels = Some(cluster.into_iter().chain([(LABEL.to_owned(), "true".to_owned())]).collect());
        match self.engine.volume(&name).await? {
            // The helper of a daemon that has died may still write to the last copy.
            Some(left) if is_staged(&left) => self.delete_data(&location).await?,
            Some(_) => {
                let text = format!("another volume has the name {name}, which the copy of a backup needs; rename it");
                return Err(UserError::new(ErrorCode::Conflict, text));
            }
            None => {}
        }
        Ledger::in_phase(Phase::New).write(&self.options.layout, &location).await?;
        self.engine.create_volume(VolumeCreateRequest { name: Some(name), labels, ..Default::default() }).await?;
        let has_source = source.is_some();
        let helper = self.start_helper(std::iter::once(location.clone()).chain(source).collect()).await?;
        Ok(Staged { location, has_source, helper, _command })
    }

    /// Deletes the copies of backups that were cut off.
    pub(crate) async fn remove_left_staged(&self) -> Result<(), UserError> {
        for name in self.volumes_with_ledger().filter(|name| name.starts_with(PREFIX)) {
            let location = Location::Volume(name.clone());
            let Some(_no_backup) = self.volume_commands.try_lock(&name) else { continue };
            if self.engine.volume(&name).await?.as_ref().is_some_and(is_staged) {
                self.delete_data(&location).await?;
            }
        }
        Ok(())
    }
}

impl Staged {
    pub(crate) fn name(&self) -> String {
        self.location.source()
    }

    /// The room that the source takes, if there is one, and that the disk of the copy has left.
    pub(crate) async fn measure(&mut self) -> Result<Room, UserError> {
        let of_copy = self.helper.measure(COPY).await?;
        if !self.has_source {
            return Ok(of_copy);
        }
        Ok(Room { free_bytes: of_copy.free_bytes, ..self.helper.measure(SOURCE).await? })
    }

    pub(crate) async fn refresh(&mut self, round: Round) -> Result<(), UserError> {
        self.helper.write(SOURCE, Operation::Stage { target: root(COPY).into(), round }, nothing()).await.map(drop)
    }

    pub(crate) async fn pack(&mut self) -> Result<Pieces<'_>, UserError> {
        self.helper.read(COPY, Operation::Pack).await
    }

    pub(crate) async fn discard(self, files: &Files) -> Result<(), UserError> {
        // A helper notices the end of its input only after the round that it is in. One that has ended cannot be killed.
        drop(files.engine.kill(&self.helper.container, "SIGKILL").await);
        files.delete_data(&self.location).await
    }
}
