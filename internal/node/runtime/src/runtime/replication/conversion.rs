//! Turns replication on or off for a volume that has data.
//!
//! The data is copied to a temporary Docker volume while the services run. That is a second link when replication is
//! turned on, and a plain volume when it is turned off. Then:
//!
//! 1. The services stop, and the last changes are copied.
//! 2. The state file is marked as [converting](StateFile::converting), which keeps them stopped even after a crash.
//! 3. The record's next phase is committed.
//! 4. [`Worker::finish_conversion`] replaces the Docker volume if that commit was applied, and removes the mark.
//!
//! Until step 3, the original is the only valid copy. Step 4 is also the recovery after a crash at any step.

use std::path::{Path, PathBuf};

use futures_util::{StreamExt, TryStreamExt};
use jaco_file_copy::DiskUsage;
use jaco_file_copy::helper::Operation;
use jaco_types::{ReplicatedVolume, ReplicationPhase, UserError, VolumeCopy, label, store_key};

use super::ConversionProgress;
use super::worker::Worker;
use crate::engine::{NewVolume, Volume};
use crate::error::ReplicationError;
use crate::files::gates::Access;
use crate::files::helper::{Helper, empty_body, mount_path};
use crate::files::layout::Location;
use crate::files::links::link_options;
use crate::files::state_file::{Phase, StateFile};
use crate::runtime::Runtime;

/// The services stop once a pass has copied less than this, or after the last of these passes.
const SMALL_PASS_BYTES: u64 = 32 << 20;
const MAX_LIVE_PASSES: usize = 4;

impl Worker {
    fn temporary_name(&self, record: &ReplicatedVolume) -> String {
        format!("jaco-converting-{}", store_key(&record.copy_name(self.shared.node)))
    }

    /// Whether this node is the one that can take the record to its next phase.
    fn may_convert(&self, record: &ReplicatedVolume) -> bool {
        let is_due = matches!(record.phase, ReplicationPhase::Enabling | ReplicationPhase::Disabling);
        is_due && record.pair.primary.node == self.shared.node && self.gate().access == Access::Open
    }

    /// Runs steps 1 to 3 if they are due, until the record or the gate changes.
    pub(super) async fn convert(&self, record: &ReplicatedVolume) -> Result<(), UserError> {
        // The first resync can take long, and backups of the volume wait during a conversion.
        let is_waiting = record.phase == ReplicationPhase::Enabling && !record.pair.state.is_in_sync();
        if !self.may_convert(record) || is_waiting {
            return Ok(());
        }
        let is_obsolete = async {
            while self.record().is_some_and(|current| current.phase == record.phase && self.may_convert(&current)) {
                self.wake.notified().await;
            }
        };
        let result = tokio::select! {
            result = Box::pin(self.copy_and_commit(record)) => result,
            () = is_obsolete => Ok(()),
        };
        if result.is_ok() {
            self.wake.notify_one();
        }
        result
    }

    async fn copy_and_commit(&self, record: &ReplicatedVolume) -> Result<(), UserError> {
        let (files, resource) = (self.files(), self.resource(record));
        let is_enabling = record.phase == ReplicationPhase::Enabling;
        let runtime = Runtime { shared: self.shared.clone() };
        let _command_lock = files.command_locks.lock(&self.volume).await;
        let found = files.find(&self.volume).await?.filter(|found| found.state_file.phase != Phase::Receiving);
        let found = found.ok_or_else(|| ReplicationError::Unavailable(self.volume.clone()))?.volume;
        let is_own = |key| found.labels.get(key) == self.labels(record).get(key);
        if !is_own(label::CLUSTER_ID) || !is_own(label::DEPLOYMENT) || is_enabling != found.options.is_empty() {
            return Err(ReplicationError::NameTaken(found.name).into());
        }
        self.check_no_foreign_users().await?;
        let name = self.temporary_name(record);
        self.update_gate(|gate| gate.has_no_temporary = false);
        let options = is_enabling.then(|| link_options(&resource));
        files.engine.create_volume(NewVolume { name: name.clone(), options, ..Default::default() }).await?;
        let mut source = files.start_helper(vec![self.location()]).await?;
        let mut target = files.start_helper(vec![Location::Volume(name)]).await?;
        target.write(0, Operation::Clear, empty_body()).await?;
        let (total_bytes, available) = (source.measure(0).await?.used_bytes, target.measure(0).await?.free_bytes);
        if DiskUsage::needed_for(total_bytes) > available {
            let advice = if is_enabling { "increase `size` in jaco.yaml" } else { "free some of Docker's disk" };
            return Err(
                ReplicationError::TooLarge { needed: DiskUsage::needed_for(total_bytes), available, advice }.into()
            );
        }
        self.with_status(|status| status.conversion = Some(ConversionProgress { copied_bytes: 0, total_bytes }));
        for _ in 0..MAX_LIVE_PASSES {
            if self.copy_changes(&mut source, &mut target).await? < SMALL_PASS_BYTES {
                break;
            }
        }

        let _write_lock = runtime.write_lock(std::slice::from_ref(&self.volume), |_| ()).await?;
        let _lock = files.write_locks.lock(&self.volume).await;
        self.check_no_foreign_users().await?;
        self.copy_changes(&mut source, &mut target).await?;
        let state_file = self.shared.state_file(&self.location()).await?;
        files.store_state(&resource, &state_file).await?;
        self.update_gate(|gate| gate.is_converting = true);
        StateFile { converting: Some(self.id), ..state_file }.write(&files.options.layout, &self.location()).await?;
        let committed = self.commit(|view, current, transaction| {
            let key = VolumeCopy::key_of(&self.volume, files.node);
            transaction.check_unchanged::<VolumeCopy>(&key, view.version::<VolumeCopy>(&key));
            let is_current = view.copy_on(&self.volume, files.node).map_or(!is_enabling, |copy| !copy.is_superseded());
            let applies = is_current && current.phase == record.phase && self.may_convert(current);
            current.phase = if is_enabling { ReplicationPhase::Active } else { ReplicationPhase::Removed };
            applies
        });
        committed.await.map(drop)
    }

    /// Such a container would keep writing to the original, and prevent its deletion.
    async fn check_no_foreign_users(&self) -> Result<(), UserError> {
        for container in self.files().users_of(&self.volume).await? {
            if !self.shared.belongs_to_cluster(&container.id).await? {
                return Err(ReplicationError::InUse(container.name).into());
            }
        }
        Ok(())
    }

    /// Returns the bytes that were copied. They are on disk.
    async fn copy_changes(&self, source: &mut Helper, target: &mut Helper) -> Result<u64, UserError> {
        let copied = || self.with_status(|status| status.conversion.unwrap_or_default().copied_bytes);
        let before = copied();
        let changes = source.read(0, Operation::SendChanges).await?.inspect_ok(|chunk| {
            self.with_status(|status| status.conversion.get_or_insert_default().copied_bytes += chunk.len() as u64);
        });
        target.write(0, Operation::ReceiveChanges, changes.boxed()).await?;
        Ok(copied() - before)
    }

    /// Runs step 4, and deletes the temporary volume. Returns the record, which may be newer than the given one.
    pub(super) async fn finish_conversion(&self, mut record: ReplicatedVolume) -> Result<ReplicatedVolume, UserError> {
        let (files, name) = (self.files(), self.temporary_name(&record));
        if self.gate().has_no_temporary {
            return Ok(record);
        }
        let state_file = self.shared.state_file(&self.location()).await?;
        if state_file.converting == Some(self.id) {
            self.update_gate(|gate| (gate.is_converting, gate.is_ready) = (true, false));
            // After this commit, the one of step 3 either has been applied or never will be.
            record = self.commit(|_, _, _| true).await?;
            let _lock = files.write_locks.lock(&self.volume).await;
            let is_plain = |volume: &Volume| volume.link_target().is_none();
            let is_primary = record.pair.primary.node == files.node;
            let temporary = files.engine.volume(&name).await?.filter(is_plain);
            if let Some(temporary) = temporary.filter(|_| record.phase == ReplicationPhase::Removed && is_primary) {
                self.install_plain(&record, &temporary).await?;
            } else if record.holds_data() && self.find_docker_volume().await?.as_ref().is_some_and(is_plain) {
                self.delete_docker_volume().await?;
            }
            StateFile { converting: None, ..state_file }.write(&files.options.layout, &self.location()).await?;
        }
        self.update_gate(|gate| gate.is_converting = false);
        // The link comes first, because the services are stopped, and the helpers may take a moment to exit.
        self.update_link(&record).await?;
        files.remove_docker_volume(&name).await?;
        self.update_gate(|gate| gate.has_no_temporary = true);
        Ok(record)
    }

    /// Replaces the link with a plain volume that has the temporary volume's directory. Docker cannot rename a volume.
    async fn install_plain(&self, record: &ReplicatedVolume, temporary: &Volume) -> Result<(), UserError> {
        let files = self.files();
        if self.find_docker_volume().await?.is_some_and(|found| found.link_target().is_some()) {
            self.delete_docker_volume().await?;
        }
        let plain = NewVolume { name: self.volume.clone(), labels: self.labels(record), options: None };
        files.engine.create_volume(plain).await?;
        let plain = self.find_docker_volume().await?.ok_or(ReplicationError::Changed)?;
        let (from, to) = (Path::new(&temporary.mountpoint), Path::new(&plain.mountpoint));
        let parent = from.ancestors().find(|parent| to.starts_with(parent)).unwrap_or(from);
        let inside = |path: &Path| PathBuf::from(mount_path(0)).join(path.strip_prefix(parent).unwrap_or(path));
        let mut helper = files.start_helper(vec![Location::Directory(parent.to_owned())]).await?;
        helper.write(0, Operation::Rename { from: inside(from), to: inside(to) }, empty_body()).await.map(drop)
    }
}
