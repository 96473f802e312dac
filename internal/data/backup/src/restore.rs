//! Coordinates a volume restore in a running cluster: to an earlier time, onto other nodes, or into a second deployment
//! (a new one next to the original, created with `--as`).
//!
//! All of a deployment's volumes are downloaded before any of its services stops. No volume is replaced until all
//! services that use them have stopped and all volumes are unpacked. A *copy* is one node's instance of a volume, and
//! is *lost* if that node is down or was removed. A lost copy stays recorded as the current one (the one that
//! containers may use) until its replacement is complete, so its replicas wait until then.

mod new_node;
mod plan;
mod second_deployment;
mod superseded;

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use jaco_proto::v1::backup_event::Event;
use jaco_proto::v1::part_order::{Fetch, Order, fetch};
use jaco_proto::v1::{self, restore_plan};
use jaco_scheduler::intent::{
    AbandonedCopy, CopyChoice, adopt_restored_copies, check_volumes_not_abandoned, creates_volume, owning_deployment,
};
use jaco_scheduler::{node_name, renamed_copy_on};
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{BackupResult, BackupSubject, DeploymentName, NodeId, Requester, SavedVolume, UserError, VolumeCopy};
use jaco_volumes::Output;

use crate::catalog::Catalog;
use crate::error::RestoreError;
use crate::ownership::Labels;
use crate::relay::RelayedPart;
use crate::{Backups, Report, copies, done, event, join_errors, reporter, results, time_text};

/// What a restore will do.
#[derive(Debug, Default)]
struct Plan {
    steps: Vec<Step>,
    notes: Vec<String>,
    /// One error for each copy that cannot be restored.
    unmet: Vec<UserError>,
}

/// The restore of one copy.
#[derive(Debug, Clone)]
struct Step {
    /// The copy's record. If its node differs from `node`, that node is lost.
    copy: VolumeCopy,
    /// The node that receives the data.
    node: NodeId,
    snapshot: String,
    saved: SavedVolume,
    replaces_content: bool,
}

impl Plan {
    fn render(&self, view: &View) -> v1::RestorePlan {
        let volume = |step: &Step| restore_plan::Volume {
            name: step.copy.name(),
            host: copies::host_of(view, step.node),
            instead_of: if step.copy.node == step.node { String::new() } else { copies::host_of(view, step.copy.node) },
            saved_at_ms: step.saved.saved_at_ms,
            bytes: step.saved.bytes,
            replaces_content: step.replaces_content,
        };
        let inputs =
            |step: &Step| format!("{} {} {} {}", step.copy.volume, step.node, step.snapshot, step.replaces_content);
        v1::RestorePlan {
            volumes: self.steps.iter().map(volume).collect(),
            notes: self.notes.clone(),
            unmet: self.unmet.iter().map(|error| error.message.clone()).collect(),
            digest: jaco_types::derived_volume_name(&Vec::from_iter(self.steps.iter().map(inputs)).join("\n")),
        }
    }
}

/// A restore that an operator requested.
pub(crate) struct Restore<'a> {
    pub(crate) backups: &'a Backups,
    pub(crate) request: &'a v1::RestoreBackupRequest,
    pub(crate) requester: &'a Requester,
    /// The volumes that the nodes reported.
    pub(crate) listed: &'a v1::ListVolumesResponse,
}

impl Restore<'_> {
    pub(crate) async fn run(
        &self,
        authorize: fn(&View, &str, &str) -> Result<(), UserError>,
        output: &Output<v1::BackupEvent>,
    ) -> Result<v1::BackupEvent, UserError> {
        let backups = self.backups;
        let request = self.request;
        let report = reporter(output);
        // Take the lock before checking for a running prune. A prune does the reverse: it is recorded before it checks
        // the nodes' locks. At least one of the two operations therefore sees the other.
        let _no_prune = backups.0.restores.read().await;
        let view = backups.current_view().await?;
        let catalog = if request.from_copies {
            Catalog::default()
        } else if view.get::<BackupResult>(&BackupSubject::Prune.key()).is_some_and(|prune| prune.is_running) {
            return Err(RestoreError::PruneRunning.into());
        } else {
            backups.catalog(&view, &backups.access(&view)?).await?
        };
        let labels = Labels::of(&self.listed.volumes);
        let with_data = corrected_copies(&view, &labels, &catalog);
        let inputs = plan::PlanInputs {
            view: &view,
            catalog: &catalog,
            listed: self.listed,
            labels: &labels,
            with_data: &with_data,
            request,
        };
        let second = (!request.second.is_empty() || request.from_copies)
            .then(|| second_deployment::SecondDeployment::plan(&inputs, backups, self.requester));
        let second = second.transpose().map_err(|error| catalog.add_warning(error))?;
        let in_place = if second.is_some() {
            Plan::default()
        } else {
            inputs.plan().map_err(|error| catalog.add_warning(error))?
        };
        let plan = second.as_ref().map_or(&in_place, |second| &second.plan);
        for step in &plan.steps {
            // The operator needs permission for both the source data and the target volume.
            [&step.saved.volume, &step.copy.volume]
                .into_iter()
                .try_for_each(|volume| authorize(&view, self.requester.identity.as_str(), volume))?;
            check_volumes_not_abandoned(&view, step.node)?;
        }
        let mut rendered = plan.render(&view);
        rendered.notes.extend(catalog.warning());
        if !request.plan.is_empty() && request.plan != rendered.digest {
            return Err(RestoreError::PlanChanged.into());
        }
        let is_empty_plan = plan.steps.is_empty() && second.is_none();
        if request.dry_run
            && is_empty_plan
            && let Some(error) = join_errors(plan.unmet.clone())
        {
            return Err(catalog.add_warning(error));
        }
        output.send(event(Event::Plan(rendered))).await;
        if request.dry_run {
            return Ok(done(Vec::new(), Vec::new()));
        }

        self.audit(&view, plan).await?;
        if !request.from_copies {
            results::import_from_catalog(backups, &view, &catalog).await?;
        }
        if let Some(second) = &second {
            second.apply(backups).await?;
        }
        self.execute(&view, plan, &report).await
    }

    /// Restores one deployment at a time. A failure in one does not stop the others.
    async fn execute(&self, view: &View, plan: &Plan, report: Report<'_>) -> Result<v1::BackupEvent, UserError> {
        let mut by_deployment: BTreeMap<&DeploymentName, Vec<&Step>> = BTreeMap::new();
        plan.steps
            .iter()
            .for_each(|step| by_deployment.entry(owning_deployment(view, &step.copy)).or_default().push(step));
        let mut lines = Vec::new();
        let mut errors = Vec::new();
        for (name, steps) in by_deployment {
            match self.restore(view, name, &steps, report).await {
                Ok(()) => lines.extend(steps.iter().map(|step| self.done_line(view, step))),
                Err(error) => {
                    errors.push(UserError { message: format!("{name} was not restored: {}", error.message), ..error })
                }
            }
        }
        let second = &self.request.second;
        if !second.is_empty()
            && let Some(error) = errors.first_mut()
        {
            error.message += &format!(". Run `jaco delete {second}` before you retry");
        }
        errors.extend(plan.unmet.iter().cloned());
        match join_errors(errors) {
            Some(error) if lines.is_empty() => Err(error),
            Some(error) => Err(UserError {
                message: format!("{}. The other volumes in the plan were restored", error.message),
                ..error
            }),
            None => Ok(done(lines, Vec::new())),
        }
    }

    fn done_line(&self, view: &View, step: &Step) -> String {
        let (name, host) = (step.copy.name(), copies::host_of(view, step.node));
        if self.request.from_copies {
            format!("Copied {}/{} on {host} to {name}.", self.request.name, step.saved.source)
        } else {
            format!("Restored {name} on {host} from the backup of {}.", time_text(step.saved.saved_at_ms))
        }
    }

    async fn audit(&self, view: &View, plan: &Plan) -> Result<(), UserError> {
        let mut transaction = Transaction::new(self.requester.identity.as_str());
        for step in &plan.steps {
            let host = copies::host_of(view, step.node);
            let (event, source) = if self.request.from_copies {
                ("volume_open", ("from", step.saved.volume.clone()))
            } else {
                ("backup_restore", ("saved_at", time_text(step.saved.saved_at_ms)))
            };
            transaction.audit(event, [("volume", step.copy.volume.clone()), ("host", host), source]);
        }
        if plan.steps.is_empty() {
            return Ok(());
        }
        self.backups.parts().store.propose(transaction).await.map(drop).map_err(|error| error.user_error())
    }

    async fn restore(
        &self,
        view: &View,
        name: &DeploymentName,
        steps: &[&Step],
        report: Report<'_>,
    ) -> Result<(), UserError> {
        let mut by_node: BTreeMap<NodeId, Fetch> = BTreeMap::new();
        for step in steps {
            let command = by_node.entry(step.node).or_default();
            command.discards_content = self.request.discards_content;
            command.volumes.push(fetch::Volume {
                snapshot: step.snapshot.clone(),
                saved_name: step.saved.volume.clone(),
                engine_name: step.copy.volume.clone(),
                bytes: step.saved.bytes,
                deployment: label_deployment(view, &step.copy).map(ToString::to_string).unwrap_or_default(),
            });
        }
        let first_command = if self.request.from_copies { Order::Duplicate } else { Order::Fetch };
        let mut fetches = Vec::new();
        for (node, command) in by_node {
            fetches.push(async move {
                let transfer = jaco_types::VolumeTransfer {
                    destination: node,
                    source: None,
                    volumes: command.volumes.iter().map(|volume| volume.engine_name.clone()).collect(),
                    deployments: [name.clone()].into(),
                    identity: self.requester.identity.clone(),
                    started_at_ms: view.now_ms(),
                };
                let transfer = self.backups.parts().volumes.begin_transfer(transfer).await?;
                let mut call = RelayedPart::open(self.backups, view, node, name.as_str()).await?;
                call.step(first_command(command), report).await.map(|_| (call, transfer))
            });
        }
        let (mut calls, _transfers): (Vec<_>, Vec<_>) = try_join_all(fetches).await?.into_iter().unzip();
        if self.request.from_copies {
            return self
                .commit(|view| Ok(superseded::resolve_divergence(view, steps, self.requester.identity.as_str())))
                .await;
        }
        self.check_is_unchanged(view, steps).await?;
        try_join_all(calls.iter_mut().map(|call| call.step(Order::Hold(Default::default()), report))).await?;
        // A failure on one node must not interrupt the others at this point.
        let replacements = calls.iter_mut().map(|call| call.step(Order::Replace(Default::default()), report));
        if let Some(error) =
            join_errors(futures_util::future::join_all(replacements).await.into_iter().filter_map(Result::err))
        {
            let message = format!(
                "{}. Some of its volumes may already have been replaced, so run the command again",
                error.message
            );
            return Err(UserError { message, ..error });
        }
        let moved = steps.iter().filter(|step| step.copy.node != step.node);
        let (awaited, others): (Vec<&Step>, Vec<_>) = moved.partition(|step| step.copy.awaits_restore());
        for step in others {
            self.mark_valid(step).await?;
        }
        self.mark_awaited_valid(&awaited).await
    }

    /// Marks the copies that a restored cluster was waiting for as current.
    async fn mark_awaited_valid(&self, steps: &[&Step]) -> Result<(), UserError> {
        if steps.is_empty() {
            return Ok(());
        }
        let restored = Vec::from_iter(steps.iter().map(|step| (&step.copy, step.node)));
        self.commit(|view| adopt_restored_copies(view, &restored, self.requester.identity.as_str()).map(Some)).await
    }

    /// Catches up with the leader, so that the view includes what the nodes have reported, and then plans and commits a
    /// transaction.
    async fn commit(
        &self,
        plan: impl FnMut(&View) -> Result<Option<Transaction>, UserError> + Send,
    ) -> Result<(), UserError> {
        self.backups.current_view().await?;
        update(&*self.backups.parts().store, Retry::default(), plan)
            .await
            .map(drop)
            .map_err(UpdateError::into_user_error)
    }

    /// Rechecks the plan after the slow download. A lost node may be back, and its data is newer than any backup.
    async fn check_is_unchanged(&self, planned: &View, steps: &[&Step]) -> Result<(), UserError> {
        let view = self.backups.current_view().await?;
        for Step { copy, node, .. } in steps {
            let host = copies::host_of(planned, copy.node);
            let replaces_lost_node = copy.node != *node;
            if replaces_lost_node && !view.is_lost(copy.node) {
                return Err(RestoreError::NodeIsBack { name: copy.name(), host }.into());
            }
            let has_moved = view.copy_on(&copy.volume, copy.node).is_none_or(|current| current.is_superseded());
            if has_moved {
                return Err(RestoreError::CopyMoved { name: copy.name(), host }.into());
            }
        }
        Ok(())
    }

    /// Marks the restored copy as current. If the lost node may come back, its copy is marked as diverged: it is kept,
    /// because it may hold writes that the backup lacks.
    async fn mark_valid(&self, Step { copy, node, saved, .. }: &Step) -> Result<(), UserError> {
        let plan = |view: &View| {
            let new_copy = || VolumeCopy::new(copy.volume.clone(), *node, copy.deployment.clone(), copy.source.clone());
            let restored_copy = renamed_copy_on(view, &copy.volume, *node).unwrap_or_else(new_copy);
            let instead_of = (!copy.writers.is_empty())
                .then_some(AbandonedCopy::Restored { node: copy.node, backup_time_ms: saved.saved_at_ms });
            let choice = CopyChoice {
                volume: restored_copy.volume.clone(),
                selected: Some(restored_copy),
                instead_of,
                absent_on: Default::default(),
            };
            choice.plan(view, self.requester.identity.as_str()).map(|(transaction, _)| Some(transaction))
        };
        self.commit(plan).await
    }
}

/// Returns the copies that hold data, each with the deployment that created it according to its label, or else to its
/// newest backup. A dry run must not write, so the stored records stay unchanged until the next backup.
fn corrected_copies(view: &View, labels: &Labels, catalog: &Catalog) -> Vec<VolumeCopy> {
    let correction = |copy: &VolumeCopy| match labels.creator(&copy.volume, &node_name(view, copy.node)) {
        Some(_) => labels.correction(view, copy),
        None => copies::corrected_by_backup(view, catalog, copy),
    };
    let all = view.list::<VolumeCopy>().map(|copy| correction(copy).unwrap_or_else(|| copy.clone()));
    all.filter(|copy| copies::has_data(view, copy)).collect()
}

/// Returns the deployment to put in a restored volume's label, or `None` if neither the owning nor the creating
/// deployment declares it as its own named volume.
fn label_deployment<'c>(view: &View, copy: &'c VolumeCopy) -> Option<&'c DeploymentName> {
    if copy.owner().is_some() {
        return None;
    }
    [owning_deployment(view, copy), &copy.deployment].into_iter().find(|name| creates_volume(view, name, &copy.volume))
}
