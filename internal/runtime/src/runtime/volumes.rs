//! Lists, reads, writes and removes the volumes of this node, for the commands of operators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_archive::Room;
use jaco_archive::helper::Operation;
use jaco_types::{DeploymentSpec, Node, UserError, VolumeCopy, label};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout_at};

use super::interventions::{Held, Hold, Intervention, Interventions, Way};
use super::{Runtime, Shared};
use crate::engine::{NewVolume, Volume};
use crate::error::{FileError, VolumeError};
use crate::files::helper::{Helper, Pieces, nothing};
use crate::files::layout::Location;
use crate::files::ledger::{Ledger, Phase, make_private};
use crate::files::replaced::Aside;
use crate::files::staged::{Staged, is_staged};
use crate::plan::Records;

/// Longest wait for a job on a volume to end. Nothing is stopped meanwhile, but a forgotten `jaco run` holds up the rest of a backup.
const JOB_LIMIT: Duration = Duration::from_hours(2);
/// Longest wait for the containers on a volume to stop.
const STOP_LIMIT: Duration = Duration::from_secs(300);
/// A dump of a large database takes long.
const PRE_BACKUP_LIMIT: Duration = Duration::from_hours(6);

/// A volume with a helper on it. One command at a time has a volume open.
pub struct OpenVolume {
    shared: Arc<Shared>,
    name: String,
    location: Location,
    helper: Helper,
    aside: Option<Aside>,
    _command: OwnedMutexGuard<()>,
}

/// A volume or a recorded file of this node.
pub struct ListedVolume {
    /// Only a named volume has labels.
    pub volume: Volume,
    /// The project files that were kept as containers had changed them.
    pub kept_files: Vec<String>,
    /// The room that it takes, if that is known.
    pub bytes: Option<u64>,
}

/// The error for a hold that has got no further in time.
fn not_held(hold: &Hold) -> VolumeError {
    match hold {
        Hold::Awaiting(task) => VolumeError::TaskGoesOn { task: task.to_string(), limit: JOB_LIMIT },
        Hold::Settling | Hold::Settled(_) => VolumeError::NotSettled { limit: STOP_LIMIT },
        Hold::Requested | Hold::Stopping | Hold::Idle => VolumeError::NotStopped { limit: STOP_LIMIT },
    }
}

impl Runtime {
    pub(super) fn cluster_id(&self) -> String {
        self.shared.store.view().cluster().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default()
    }

    /// The cluster's volumes and recorded files on this node.
    pub async fn volumes(&self) -> Result<Vec<ListedVolume>, UserError> {
        const NAMED_FILES: usize = 100;
        let view = self.shared.store.view();
        let files = &self.shared.runner.files;
        let mut listed = Vec::new();
        let mut found = Vec::new();
        for volume in self.engine().volumes(label::CLUSTER_ID, &self.cluster_id()).await? {
            let ledger = self.shared.ledger(&Location::Volume(volume.name.clone())).await?;
            if !is_staged(&volume) {
                found.push((volume, ledger));
            }
        }
        let with_ledger: BTreeSet<String> = files.volumes_with_ledger().collect();
        // A copy that has arrived here has no record of its own until it counts. That of a removed node may be on this machine.
        let may_be_here = |copy: &&VolumeCopy| {
            copy.node == self.shared.node
                || copy.is_file()
                || with_ledger.contains(&copy.volume)
                || view.version::<Node>(&copy.node.to_string()).is_none()
        };
        let unnamed = view.list::<VolumeCopy>().filter(|copy| copy.owner.is_some()).filter(may_be_here);
        let names = BTreeSet::from_iter(unnamed.map(|copy| &copy.volume));
        for name in names {
            let own = files.find(name).await?.filter(|own| own.ledger.phase.has_content());
            found.extend(own.map(|own| (own.volume, own.ledger)));
        }
        for (volume, ledger) in found {
            let had_data = view.copy_on(&volume.name, self.shared.node).is_some_and(|copy| copy.is_written);
            // An empty volume in the place of a written one must show as missing.
            if ledger.phase.has_content() || !(had_data || volume.replaced_at_ms().is_some()) {
                let kept_files = ledger.kept_paths().take(NAMED_FILES).collect();
                let bytes = ledger.look.and_then(|look| look.bytes);
                listed.push(ListedVolume { volume, kept_files, bytes });
            }
        }
        Ok(listed)
    }

    pub(super) fn lock_volume(&self, name: &str) -> Result<OwnedMutexGuard<()>, VolumeError> {
        let lock = self.shared.runner.files.volume_commands.try_lock(name);
        lock.ok_or_else(|| VolumeError::Busy { volume: name.to_owned() })
    }

    /// Errors: `volume_not_found` unless the node has it, and it is the cluster's.
    async fn locate(&self, name: &str) -> Result<Location, UserError> {
        let is_recorded = self.shared.store.view().unnamed_copy(name).is_some();
        let found = self.shared.runner.files.find(name).await?;
        let has_our_label = |volume: &Volume| volume.labels.get(label::CLUSTER_ID) == Some(&self.cluster_id());
        let found = found.filter(|found| is_recorded || has_our_label(&found.volume));
        found.map(|found| found.location).ok_or_else(|| VolumeError::NotFound { volume: name.to_owned() }.into())
    }

    /// Makes an empty volume, or the directory of a file, unless the node has it. No container starts on it.
    async fn make(&self, spec: &DeploymentSpec, name: &str) -> Result<(), UserError> {
        let files = &self.shared.runner.files;
        let view = self.shared.store.view();
        let Some(copy) = view.unnamed_copy(name) else {
            let key = spec.volumes.keys().find(|key| spec.engine_volume(key) == name);
            let key = key.ok_or_else(|| VolumeError::NotInSpec { volume: name.to_owned() })?;
            return self.shared.runner.ensure_volume(&self.cluster_id(), spec, key).await?;
        };
        let _writing = files.writing.lock(name).await;
        let layout = &files.options.layout;
        if files.find(name).await?.is_some() {
            return Ok(());
        }
        if copy.is_file() {
            let ledger = Ledger { name: Some(name.to_owned()), ..Ledger::in_phase(Phase::Receiving) };
            ledger.write(layout, &Location::Directory(layout.parked_file(name))).await?;
            Ok(make_private(&layout.parked_file(name)).map_err(FileError::Io)?)
        } else {
            Ledger::in_phase(Phase::New).write(layout, &Location::Volume(name.to_owned())).await?;
            Ok(self.engine().create_volume(NewVolume { name: name.to_owned(), ..Default::default() }).await?)
        }
    }

    /// Opens a volume of the cluster by its name in the engine.
    pub async fn open_volume(&self, name: &str) -> Result<OpenVolume, UserError> {
        self.open_locked(name, self.lock_volume(name)?).await
    }

    async fn open_locked(&self, name: &str, _command: OwnedMutexGuard<()>) -> Result<OpenVolume, UserError> {
        let location = self.locate(name).await?;
        let mut helper = self.shared.runner.files.start_helper(vec![location.clone()]).await?;
        if self.shared.ledger(&location).await?.restore_pending {
            helper.write(0, Operation::FinishRestore, nothing()).await?;
        }
        Ok(OpenVolume {
            shared: Arc::clone(&self.shared),
            name: name.to_owned(),
            location,
            helper,
            aside: None,
            _command,
        })
    }

    /// Makes an empty volume for a move. Only what an earlier move has left is replaced.
    pub async fn open_for_move(&self, spec: &DeploymentSpec, name: &str) -> Result<OpenVolume, UserError> {
        self.remove_cached_copies().await;
        self.refuse_mounted(name)?;
        let view = self.shared.store.view();
        let command = self.lock_volume(name)?;
        // A missing image must show before the services are stopped.
        for (service_name, service) in &spec.services {
            if view.has_data_in(spec, service_name, name) {
                self.pull((&spec.name, service_name), service).await?;
            }
        }
        self.make(spec, name).await?;
        let mut volume = self.open_locked(name, command).await?;
        let writing = self.shared.runner.files.writing.lock(name).await;
        let ledger = self.shared.ledger(&volume.location).await?;
        match ledger.phase {
            Phase::New | Phase::Receiving | Phase::Moved => {
                volume.record(Ledger { name: ledger.name, ..Ledger::in_phase(Phase::Receiving) }).await?;
            }
            Phase::InUse => {
                let shown = view.copies_of(name).next().map_or_else(|| name.to_owned(), VolumeCopy::name);
                let node = view.get::<Node>(&self.shared.node.to_string());
                let host = node.map_or("NODE", |node| node.hostname.as_str());
                return Err(VolumeError::EarlierData { volume: shown, host: host.to_owned() }.into());
            }
        }
        drop(writing);
        volume.helper.write(0, Operation::Clear, nothing()).await.map(|_| volume)
    }

    /// Opens a volume, and makes it if it is missing. Such a volume counts as missing until a restore has filled it.
    pub async fn open_for_restore(&self, spec: &DeploymentSpec, name: &str) -> Result<OpenVolume, UserError> {
        self.remove_cached_copies().await;
        let files = &self.shared.runner.files;
        let command = self.lock_volume(name)?;
        let key = spec.volumes.keys().find(|key| spec.engine_volume(key) == name && spec.holds_its_data(key));
        let can_be_made = key.is_some() || self.shared.store.view().unnamed_copy(name).is_some();
        if !can_be_made || files.has_content(name).await? {
            return self.open_locked(name, command).await;
        }
        self.make(spec, name).await?;
        let mut volume = self.open_locked(name, command).await?;
        let writing = files.writing.lock(name).await;
        let ledger = self.shared.ledger(&volume.location).await?;
        if !ledger.phase.has_content() {
            // The archive takes the place of what `--copy-data` or the seed would put into a new volume.
            let copied = key.and_then(|key| spec.volumes.get(key)?.project.as_ref()?.copied_data.as_ref());
            let seed = spec.services.values().find_map(|service| service.container.seeds.get(key?));
            let blob = copied.or(seed).cloned();
            volume.record(Ledger { blob, name: ledger.name, ..Ledger::in_phase(Phase::Receiving) }).await?;
        }
        drop(writing);
        Ok(volume)
    }

    fn refuse_mounted(&self, volume: &str) -> Result<(), VolumeError> {
        let view = self.shared.store.view();
        let Some(wanted) = Records::read(&view, self.shared.node).mounting(volume).pop() else { return Ok(()) };
        Err(VolumeError::Mounted { volume: volume.to_owned(), replica: wanted.desired.id.clone() })
    }

    /// Deletes a volume that no replica mounts.
    pub async fn remove_volume(&self, name: &str) -> Result<(), UserError> {
        let _command = self.lock_volume(name)?;
        let location = self.locate(name).await?;
        self.refuse_mounted(name)?;
        self.shared.runner.files.remove_cached_of(name).await;
        let _writing = self.shared.runner.files.writing.lock(&location.source()).await;
        self.shared.runner.files.delete_data(&location).await
    }

    /// Stops the containers on these open volumes, and keeps them stopped until the result is dropped. Before it stops any, it waits for
    /// the jobs, migrations and one-off containers on them. `report` is told what it is doing.
    pub async fn hold(&self, names: &[String], report: impl Fn(&str)) -> Result<Intervention, UserError> {
        let (intervention, _) = self.hold_by(Way::Stop, names, report).await?;
        // A container may have changed a file just now. A move must learn of that before its commit.
        let holdings = self.shared.holdings.borrow().clone().unwrap_or_default();
        for holding in &holdings {
            self.shared.runner.files.report_holding(holding).await?;
        }
        Ok(intervention)
    }

    /// Waits until the reconciler has taken a hold to its end. Also returns the containers that still run on the volumes.
    pub(super) async fn hold_by(
        &self,
        way: Way,
        names: &[String],
        report: impl Fn(&str),
    ) -> Result<(Intervention, Vec<String>), UserError> {
        let files = &self.shared.runner.files;
        let mut volumes = BTreeSet::new();
        for name in names {
            volumes.insert(files.find(name).await?.map_or_else(|| name.clone(), |found| found.location.source()));
        }
        let held = Held { way, state: Hold::Requested };
        let own = Interventions { holds: [(volumes.clone(), held)].into(), ..Default::default() };
        let intervention = Intervention::begin(&self.shared.interventions, own);
        let mut changes = self.shared.interventions.subscribe();
        let begun = Instant::now();
        let mut known = Hold::Requested;
        let mut deadline = begun + STOP_LIMIT;
        loop {
            let state = |all: &Interventions| all.holds.get(&volumes).map(|held| held.state.clone());
            let change = changes.wait_for(|all| state(all).as_ref() != Some(&known));
            let next = timeout_at(deadline, change).await.ok().and_then(|all| state(&*all.ok()?));
            known = next.ok_or_else(|| not_held(&known))?;
            match &known {
                Hold::Requested => {}
                Hold::Awaiting(task) => {
                    report(&format!("waiting for {task} to end, with its services running"));
                    deadline = begun + JOB_LIMIT;
                }
                Hold::Stopping => {
                    report("stopping its services");
                    deadline = Instant::now() + STOP_LIMIT;
                }
                Hold::Settling => deadline = Instant::now() + STOP_LIMIT,
                Hold::Settled(containers) => return Ok((intervention, containers.clone())),
                Hold::Idle => return Ok((intervention, Vec::new())),
            }
        }
    }

    /// Runs the `pre_backup` commands of the running replicas on these volumes, each once. Returns whether there was one.
    pub async fn run_pre_backup(&self, volumes: &[String]) -> Result<bool, UserError> {
        let view = self.shared.store.view();
        let records = Records::read(&view, self.shared.node);
        let mut has_run = false;
        let mounting = volumes.iter().flat_map(|volume| records.mounting(volume));
        let replicas = BTreeMap::from_iter(mounting.map(|wanted| (&wanted.desired.id, wanted)));
        for wanted in replicas.into_values() {
            let running = records
                .committed
                .get(&wanted.desired.id)
                .filter(|observed| observed.state == jaco_types::ReplicaState::Running);
            let Some(container) = running.and_then(|observed| observed.container_id.as_ref()) else { continue };
            let spec = self
                .shared
                .runner
                .specs
                .open(&wanted.desired.deployment, wanted.desired.revision)
                .map_err(FileError::Sealed)?;
            let commands = spec
                .services
                .get(&wanted.desired.service)
                .map_or(&[][..], |service| &service.container.hooks.pre_backup);
            // The command's output is not quoted, as that of a dump may be anything.
            let id = &wanted.desired.id;
            let with_replica = |error: UserError| UserError {
                message: format!("{} in {id}; try it with `jaco exec {id}`", error.message),
                ..error
            };
            self.shared
                .runner
                .files
                .pre_backups
                .run(self.engine(), container, commands, PRE_BACKUP_LIMIT)
                .await
                .map_err(|error| with_replica(error.into()))?;
            has_run |= !commands.is_empty();
        }
        Ok(has_run)
    }
}

impl Shared {
    async fn ledger(&self, location: &Location) -> Result<Ledger, UserError> {
        Ok(Ledger::read(&self.runner.files.options.layout, location).await?.unwrap_or_default())
    }
}

impl OpenVolume {
    async fn record(&mut self, ledger: Ledger) -> Result<(), UserError> {
        ledger.write(&self.shared.runner.files.options.layout, &self.location).await
    }

    fn is_file(&self) -> bool {
        matches!(self.location, Location::Directory(_))
    }

    /// The room that it takes, and that its disk has left.
    pub async fn measure(&mut self) -> Result<Room, UserError> {
        self.helper.measure(0).await
    }

    /// Begins a copy of it on the node's own disk.
    pub(super) async fn begin_staged(&mut self) -> Result<Staged, UserError> {
        self.shared.runner.files.begin_staged(&self.name, Some(self.location.clone())).await
    }

    /// Its content as a tar archive.
    pub async fn pack(&mut self) -> Result<Pieces<'_>, UserError> {
        self.helper.read(0, Operation::Pack).await
    }

    /// Copies its content into a volume of its own, which stays for a week. The volume must be held.
    pub async fn keep_aside(&mut self) -> Result<(), UserError> {
        self.aside =
            self.shared.runner.files.keep_aside(&self.name, &mut self.helper, self.shared.clock.now_ms()).await?;
        Ok(())
    }

    /// Replaces its content, all or nothing. The volume must be held.
    pub async fn restore(&mut self, archive: Pieces<'_>) -> Result<(), UserError> {
        let ledger = Ledger { look: None, is_from_compose: false, ..self.shared.ledger(&self.location).await? };
        // A restore that is cut off may still be completed, so a new volume must not be cleared any more. The guards of a move stay.
        let phase = if ledger.phase == Phase::New { Phase::InUse } else { ledger.phase };
        self.record(Ledger { phase, restore_pending: true, ..ledger.clone() }).await?;
        let operation = if self.is_file() { Operation::RestoreFile } else { Operation::Restore };
        // The helper replaces nothing before the end of its input. So a restore that fails earlier leaves no copy for `--undo` to find.
        let aside = self.aside.take();
        let files = &self.shared.runner.files;
        let confirm = async move {
            if let Some(aside) = aside {
                aside.confirm(files).await?;
            }
            Ok(bytes::Bytes::new())
        };
        self.helper.write(0, operation, archive.chain(stream::once(confirm)).boxed()).await?;
        self.record(Ledger { phase: Phase::InUse, restore_pending: false, ..ledger }).await?;
        // Without its record a new volume would not draw its replicas to this node.
        self.shared.runner.files.report_volume(&self.name).await
    }

    /// If it was made for a restore: empties it, and says that another program may write to it. A file has no name to be mounted by.
    pub async fn begin_fill(&mut self) -> Result<bool, UserError> {
        if self.is_file() || self.shared.ledger(&self.location).await?.phase != Phase::Receiving {
            return Ok(false);
        }
        self.helper.write(0, Operation::Clear, nothing()).await.map(|_| true)
    }

    /// Lets containers start on what that program has written, once it is on the disk.
    pub async fn end_fill(&mut self) -> Result<(), UserError> {
        self.helper.write(0, Operation::Sync, nothing()).await?;
        let ledger = self.shared.ledger(&self.location).await?;
        self.record(Ledger { phase: Phase::InUse, ..ledger }).await?;
        self.shared.runner.files.report_volume(&self.name).await
    }

    /// The changes since the last call; at first everything.
    pub async fn changes(&mut self) -> Result<Pieces<'_>, UserError> {
        self.helper.read(0, Operation::SendChanges).await
    }

    /// Writes the [`OpenVolume::changes`] of another node's volume, and returns when they are on the disk.
    pub async fn receive(&mut self, changes: Pieces<'_>) -> Result<(), UserError> {
        let operation = if self.is_file() { Operation::ReceiveFileChanges } else { Operation::ReceiveChanges };
        self.helper.write(0, operation, changes).await.map(drop)
    }

    /// Ends a move on the old node: from now on a container starts here only if the leader confirms that it should. Returns the ledger for
    /// [`OpenVolume::take_over`].
    pub async fn hand_over(&mut self) -> Result<Vec<u8>, UserError> {
        let mut ledger = self.shared.ledger(&self.location).await?;
        if ledger.phase != Phase::New {
            ledger.phase = Phase::Moved;
        }
        self.record(ledger.clone()).await?;
        Ok(serde_json::to_vec(&ledger).map_err(FileError::Ledger)?)
    }

    /// Ends a move on the new node.
    pub async fn take_over(&mut self, ledger: &[u8]) -> Result<(), UserError> {
        self.record(serde_json::from_slice(ledger).map_err(FileError::Ledger)?).await
    }
}
