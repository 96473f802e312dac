//! Plans a restore: selects the volume copies, and the backup to use for each. Does no I/O.
//!
//! A *copy* is one node's instance of a volume. Its *creator* is the deployment that created it, and its *writers* are
//! the replicas that own its data. `ownership.rs` explains how labels and snapshot tags identify the creator.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_scheduler::intent::{find_node, owning_deployment, sole_claimant, spec_creates_volume};
use jaco_scheduler::node_name;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, Hostname, Node, NodeId, SavedVolume, UserError, VolumeCopy};

use super::{Plan, Step};
use crate::catalog::{Catalog, SavedDeployment};
use crate::copies::{BackupMatch, diverged_note};
use crate::error::RestoreError;
use crate::ownership::{Claimant, Labels, Ownership, is_named_in};
use crate::{copies, settings, time_text};

/// The inputs to a restore plan.
pub(super) struct PlanInputs<'a> {
    pub(super) view: &'a View,
    pub(super) catalog: &'a Catalog,
    pub(super) listed: &'a v1::ListVolumesResponse,
    /// The labels of the volumes in `listed`.
    pub(super) labels: &'a Labels,
    /// The copies that hold data, with their records corrected from the labels and backups.
    pub(super) with_data: &'a [VolumeCopy],
    pub(super) request: &'a v1::RestoreBackupRequest,
}

impl<'a> PlanInputs<'a> {
    pub(super) fn plan(&self) -> Result<Plan, UserError> {
        let mut plan = Plan::default();
        let mut by_deployment: BTreeMap<&DeploymentName, Vec<&VolumeCopy>> = BTreeMap::new();
        let mut selected_copies = self.selected_copies(&mut plan)?;
        // Sort by host. Copies whose hostname a current node has come first, so that no other copy takes that node.
        selected_copies.sort_by_cached_key(|copy| {
            (self.node_with_same_name(copy).is_none(), copies::host_of(self.view, copy.node))
        });
        for copy in selected_copies {
            by_deployment.entry(owning_deployment(self.view, copy)).or_default().push(copy);
        }
        let is_deployment = !self.request.name.is_empty() && !self.request.name.contains('/');
        for (name, selected_copies) in by_deployment {
            // A deployment is restored to one point in time. A single or lost volume uses the newest backup that
            // contains it.
            let complete = if is_deployment { Some(self.complete_backup(name, &mut plan)?) } else { None };
            let mut revisions = BTreeSet::new();
            for copy in selected_copies {
                let found = match complete {
                    Some(backup) => copies::find_in(self.view, copy, name, backup),
                    None => self.newest_backup(copy),
                };
                match found {
                    Some(found) => {
                        if found.deployment == name {
                            revisions.insert(found.revision);
                        }
                        self.add_step(&mut plan, copy, &found)?;
                    }
                    None if is_deployment && !self.is_missing(copy) => {
                        plan.notes.push(format!("{} is not in that backup and is left unchanged.", copy.name()));
                    }
                    None => plan.unmet.push(self.no_backup_of(copy)),
                }
            }
            let deployment_steps =
                Vec::from_iter(plan.steps.iter().filter(|step| owning_deployment(self.view, &step.copy) == name));
            self.check_network_shares(name, &deployment_steps)?;
            if deployment_steps.windows(2).any(|pair| pair[0].saved.saved_at_ms != pair[1].saved.saved_at_ms) {
                plan.notes.push(format!(
                    "The volumes of {name} are from different times. To restore them all to the same point in time, \
                     run `jaco backup restore {name}`."
                ));
            }
            plan.notes.extend(revisions.first().and_then(|revision| self.revision_mismatch_note(name, *revision)));
        }
        if plan.steps.iter().any(|step| step.copy.node != step.node && self.is_member(step.copy.node)) {
            plan.notes.push(
                "If the lost node comes back, its copy is kept along with any later writes, but no service starts \
                 on it."
                    .to_owned(),
            );
        }
        Ok(plan)
    }

    /// Rejects a plan that would restore a network share on several nodes. Each node has its own record of the share,
    /// and two nodes must not unpack into it concurrently.
    fn check_network_shares(&self, name: &DeploymentName, steps: &[&Step]) -> Result<(), UserError> {
        let Some(spec) = self.view.active_spec(name) else { return Ok(()) };
        for key in spec.volumes.keys().filter(|key| !spec.is_self_contained_volume(key)) {
            let volume = spec.engine_volume(key);
            if steps.iter().filter(|step| step.copy.volume == volume).count() > 1 {
                return Err(RestoreError::SharedByNodes { name: format!("{name}/{}", spec.volume_source(key)) }.into());
            }
        }
        Ok(())
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.view.version::<Node>(&node.to_string()).is_some()
    }

    /// Whether a node reported that a volume has content.
    pub(super) fn has_content(&self, volume: &str, node: NodeId) -> bool {
        let host = node_name(self.view, node);
        self.listed.volumes.iter().any(|found| found.engine_name == volume && found.host == host)
    }

    /// Returns the ownership of a backed-up volume. A backup with a creator tag needs no check: it was stored under the
    /// deployment that the volume's label confirmed, and only that deployment finds it.
    pub(super) fn ownership_of_saved(
        &self,
        claimant: &Claimant<'_>,
        snapshot: &str,
        saved: &SavedVolume,
        records: &[&VolumeCopy],
    ) -> Ownership {
        if self.catalog.creator(snapshot, &saved.volume).is_some() {
            return Ownership::Owned;
        }
        claimant.ownership(&saved.volume, self.labels.creator(&saved.volume, &saved.host), records)
    }

    /// Returns the reason to deny a deployment the data of a copy on a host, or `None` if the deployment owns the data.
    ///
    /// Errors: `unreachable` if the host has not responded but could still identify the owner.
    fn rejection(
        &self,
        claimant: &Claimant<'_>,
        ownership: Ownership,
        copy: &VolumeCopy,
        host: &str,
    ) -> Result<Option<UserError>, RestoreError> {
        let name = format!("{}/{}", claimant.name, copy.source);
        let host = host.to_owned();
        let rejection = match ownership {
            Ownership::Owned => return Ok(None),
            Ownership::Foreign { creator } => {
                let advice = match claimant.spec {
                    Some(_) => format!("rename the volume in {}", claimant.name),
                    None => format!("to restore it for {creator}, run `jaco backup restore {creator}/{}`", copy.source),
                };
                RestoreError::OwnedByOtherDeployment { name, host, owner: creator, advice }
            }
            Ownership::Unknown { other } => {
                self.check_responded(&name, &host)?;
                let deployment = claimant.name.clone();
                RestoreError::UnknownCreator { deployment, other, volume: copy.volume.clone(), host }
            }
        };
        Ok(Some(rejection.into()))
    }

    /// Checks ownership for the only deployment that still uses the name of a missing volume. The volume would be
    /// recreated for that deployment, which must not receive the recorded creator's data.
    fn sole_claimant_rejection(
        &self,
        copy: &VolumeCopy,
        found: &BackupMatch<'_>,
    ) -> Result<Option<UserError>, RestoreError> {
        let Some(name) = sole_claimant(self.view, copy).filter(|_| self.is_missing(copy)) else { return Ok(None) };
        let claimant = Claimant::new(self.view, name);
        let ownership = claimant.ownership(&copy.volume, self.catalog.creator(found.snapshot, &copy.volume), &[copy]);
        self.rejection(&claimant, ownership, copy, &found.saved.host)
    }

    /// Records why a deployment's restore skips a copy that another deployment owns, if both use that volume.
    fn skip_foreign_copy(
        &self,
        plan: &mut Plan,
        claimant: &Claimant<'_>,
        copy: &VolumeCopy,
    ) -> Result<(), RestoreError> {
        let view = self.view;
        let still_declares_volume = claimant.spec.is_none_or(|spec| spec_creates_volume(spec, &copy.volume));
        if !is_named_in(copy, claimant.name) || !still_declares_volume {
            return Ok(());
        }
        let by_label = self.labels.creator(&copy.volume, &node_name(view, copy.node));
        let creator = by_label.or_else(|| self.catalog.creator(self.newest_backup(copy)?.snapshot, &copy.volume));
        let ownership = claimant.ownership(&copy.volume, creator, &[copy]);
        if let Some(rejection) = self.rejection(claimant, ownership, copy, &copies::host_of(view, copy.node))? {
            plan.unmet.push(rejection);
        } else if claimant.spec.is_some() {
            let other = owning_deployment(view, copy);
            let name = copy.name();
            plan.notes.push(format!(
                "{name} is skipped because it is shared with deployment {other} and is part of that deployment's \
                 backups. To restore it, run `jaco backup restore {name}`."
            ));
        }
        Ok(())
    }

    /// Returns the error for a copy that is missing from its owner's complete backup because it was backed up under
    /// another deployment.
    fn saved_under_other(&self, copy: &'a VolumeCopy) -> Option<UserError> {
        let owner = owning_deployment(self.view, copy);
        let other = self.newest_backup(copy)?.deployment;
        let complete = self.backups_of(owner).into_iter().find(|saved| saved.is_complete);
        if other == owner
            || complete.is_some_and(|complete| copies::find_in(self.view, copy, owner, complete).is_some())
        {
            return None;
        }
        let host = copies::host_of(self.view, copy.node);
        Some(RestoreError::SavedUnderOther { name: copy.name(), host, other: other.clone() }.into())
    }

    /// Checks that a node listed its volumes, because its labels are unknown otherwise. The entire restore fails, so
    /// that a deployment's volumes stay consistent. `name` is the volume name.
    pub(super) fn check_responded(&self, name: &str, host: &str) -> Result<(), RestoreError> {
        let Some(reason) = self.listed.unanswered.get(host) else { return Ok(()) };
        let is_up = |node: &Node| node.hostname.as_str() == host && !self.view.is_lost(node.id);
        if !self.view.list::<Node>().any(is_up) {
            return Ok(());
        }
        Err(RestoreError::NodeUnresponsive { name: name.to_owned(), host: host.to_owned(), reason: reason.clone() })
    }

    /// Whether a copy is gone. A node that is merely unresponsive may still have its copy.
    fn is_missing(&self, copy: &VolumeCopy) -> bool {
        let is_unresponsive = self.listed.unanswered.contains_key(&node_name(self.view, copy.node));
        self.view.is_lost(copy.node) || !(is_unresponsive || self.has_content(&copy.volume, copy.node))
    }

    /// Whether `name` refers to this copy. Without a label, the name in its uncorrected record also matches, because
    /// listings and messages show that name.
    fn has_name(&self, copy: &VolumeCopy, name: &str) -> bool {
        let has_label = self.labels.creator(&copy.volume, &node_name(self.view, copy.node)).is_some();
        let matches_record = self.view.copy_on(&copy.volume, copy.node).is_some_and(|record| record.name() == name);
        copy.name() == name || (matches_record && !has_label)
    }

    fn selected_copies(&self, plan: &mut Plan) -> Result<Vec<&'a VolumeCopy>, UserError> {
        let view = self.view;
        let v1::RestoreBackupRequest { name, node, .. } = self.request;
        let is_on_node =
            |copy: &&VolumeCopy| node.is_empty() || copies::host_of(view, copy.node).eq_ignore_ascii_case(node);
        let all = self.with_data.iter().filter(is_on_node);
        let matching = if name.is_empty() {
            self.check_node_is_lost()?;
            // Volumes that no service uses are only reported, and only if they are named and were lost with their node.
            // One-off containers may have left hundreds of anonymous ones.
            let is_reportable = |copy: &VolumeCopy| view.is_lost(copy.node) && copy.owner().is_none();
            let is_wanted = |copy: &&VolumeCopy| {
                self.is_missing(copy)
                    && (copies::is_used(view, copy) || copies::is_needed(view, copy) || is_reportable(copy))
            };
            Vec::from_iter(all.filter(is_wanted))
        } else if name.contains('/') {
            Vec::from_iter(all.filter(|copy| self.has_name(copy, name)))
        } else {
            let deployment = settings::known_deployment(view, settings::settings(view)?, name)?;
            self.deployment_copies(plan, &deployment, all)?
        };
        if matching.is_empty() && !name.is_empty() && plan.unmet.is_empty() {
            return Err(RestoreError::NoData { name: name.clone(), node: node.clone() }.into());
        }
        let (selected_copies, unneeded): (Vec<_>, Vec<_>) =
            matching.into_iter().partition(|copy| !view.is_lost(copy.node) || copies::is_needed(view, copy));
        for copy in unneeded {
            let skipped = RestoreError::NotAwaited { name: copy.name(), host: copies::host_of(view, copy.node) };
            if selected_copies.is_empty() && !name.is_empty() {
                plan.unmet.push(skipped.into());
            } else {
                plan.notes.push(skipped.to_string());
            }
        }
        if name.is_empty() {
            let is_lost_path =
                |copy: &&VolumeCopy| copy.is_external() && !copy.writers.is_empty() && view.is_lost(copy.node);
            for path in view.list::<VolumeCopy>().filter(is_on_node).filter(is_lost_path) {
                if path.writers.iter().any(|writer| view.current_writer(writer, path).is_some()) {
                    plan.unmet
                        .push(RestoreError::External { name: path.name(), advice: path.recovery_options() }.into());
                }
            }
        }
        Ok(selected_copies)
    }

    /// Selects the copies to restore for a deployment, and records why its other copies are skipped.
    fn deployment_copies(
        &self,
        plan: &mut Plan,
        deployment: &DeploymentName,
        all: impl Iterator<Item = &'a VolumeCopy>,
    ) -> Result<Vec<&'a VolumeCopy>, RestoreError> {
        let claimant = Claimant::new(self.view, deployment);
        let is_deleted = claimant.spec.is_none();
        let mut selected = Vec::new();
        for copy in all {
            if owning_deployment(self.view, copy) != deployment {
                self.skip_foreign_copy(plan, &claimant, copy)?;
            } else if is_deleted || copies::is_used(self.view, copy) {
                match self.saved_under_other(copy) {
                    Some(error) => plan.unmet.push(error),
                    None => selected.push(copy),
                }
            }
        }
        Ok(selected)
    }

    /// `--node` without a deployment or volume restores the data of a dead server. Fails if that node is up and has all
    /// its volumes.
    fn check_node_is_lost(&self) -> Result<(), UserError> {
        let view = self.view;
        let node = &self.request.node;
        let on_node =
            || copies::with_data(view).filter(|copy| copies::host_of(view, copy.node).eq_ignore_ascii_case(node));
        if node.is_empty() || on_node().any(|copy| self.is_missing(copy)) {
            return Ok(());
        }
        let host = Hostname::new(node)?;
        let was_member = view.list::<jaco_types::Tombstone>().any(|tombstone| tombstone.hostname == host);
        match find_node(view, &host) {
            Ok(member) if !view.is_lost(member.id) => Err(RestoreError::NodeIsUp { host }.into()),
            Err(unknown) if !was_member => Err(unknown),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns the deployment's backups up to the requested time, newest first.
    fn backups_of(&self, name: &'a DeploymentName) -> Vec<&'a SavedDeployment> {
        self.catalog
            .backups_of(name)
            .filter(|saved| self.request.at_ms.is_none_or(|at_ms| saved.taken_at_ms() <= at_ms))
            .collect()
    }

    /// Returns the copy's newest backup up to the requested time.
    fn newest_backup(&self, copy: &VolumeCopy) -> Option<BackupMatch<'a>> {
        copies::find_newest(self.view, self.catalog, copy, self.request.at_ms)
    }

    pub(super) fn complete_backup(
        &self,
        name: &'a DeploymentName,
        plan: &mut Plan,
    ) -> Result<&'a SavedDeployment, UserError> {
        let backups = self.backups_of(name);
        if let Some(partial) = backups.first().filter(|newest| !newest.is_complete) {
            let time = time_text(partial.taken_at_ms());
            plan.notes.push(format!(
                "The backup from {time} is newer, but is missing a volume. To restore the volumes that it contains, \
                 specify them individually."
            ));
        }
        backups
            .into_iter()
            .find(|saved| saved.is_complete)
            .ok_or_else(|| RestoreError::NoCompleteBackup { name: name.clone(), latest: self.requested_time() }.into())
    }

    /// Returns the time that the operator requested.
    fn requested_time(&self) -> Option<String> {
        self.request.at_ms.map(time_text)
    }

    fn no_backup_of(&self, copy: &VolumeCopy) -> UserError {
        let advice = if self.is_missing(copy) { copy.recovery_options() } else { "see `jaco backup list`".to_owned() };
        RestoreError::NoBackup { name: copy.name(), latest: self.requested_time(), advice }.into()
    }

    fn revision_mismatch_note(&self, name: &DeploymentName, revision: u64) -> Option<String> {
        let active = self.view.get::<Deployment>(name.as_str())?.active_revision;
        let hashes = |number| {
            let services = self.view.spec(name, number)?.services.iter();
            Some(Vec::from_iter(services.map(|(name, service)| (name, service.container_hash()))))
        };
        (hashes(revision) != hashes(active)).then(|| {
            format!(
                "The data of {name} is from revision {revision}. Revision {active} stays active and will run on \
                 this data."
            )
        })
    }

    /// Returns a warning if a backup is stored under another deployment and has no creator tag, so that it may hold
    /// that deployment's data.
    fn ambiguity_note(&self, copy: &VolumeCopy, found: &BackupMatch<'_>) -> Option<String> {
        let other = found.deployment;
        if other == owning_deployment(self.view, copy)
            || self.catalog.creator(found.snapshot, &found.saved.volume).is_some()
        {
            return None;
        }
        let name = copy.name();
        let host = &found.saved.host;
        Some(format!(
            "{name} was backed up as part of deployment {other}, and the backup does not record which deployment \
             created the volume. If {other} had its own volume of that name on {host} at the time, the backup contains \
             that volume's data."
        ))
    }

    fn add_step(&self, plan: &mut Plan, copy: &VolumeCopy, found: &BackupMatch<'_>) -> Result<(), UserError> {
        if let Some(rejection) = self.sole_claimant_rejection(copy, found)? {
            plan.unmet.push(rejection);
            return Ok(());
        }
        let claimant = Claimant::new(self.view, owning_deployment(self.view, copy));
        let saved_ownership = self.ownership_of_saved(&claimant, found.snapshot, found.saved, &[copy]);
        if let Some(rejection) = self.rejection(&claimant, saved_ownership, copy, &found.saved.host)? {
            plan.unmet.push(rejection);
            return Ok(());
        }
        let saved_at_ms = found.saved.saved_at_ms;
        let placed = if self.view.is_lost(copy.node) { self.new_node(plan, copy, saved_at_ms)? } else { Ok(copy.node) };
        match placed {
            Ok(node) => {
                let host = copies::host_of(self.view, node);
                self.check_responded(&copy.name(), &host)?;
                let current_ownership = claimant.ownership(&copy.volume, self.labels.creator(&copy.volume, &host), &[]);
                if let Some(rejection) = self.rejection(&claimant, current_ownership, copy, &host)? {
                    plan.unmet.push(rejection);
                    return Ok(());
                }
                let superseded = if node == copy.node { Vec::new() } else { self.nodes_with_outdated_copy(copy) };
                if let Some(note) = diverged_note(self.view, copy, &superseded) {
                    plan.notes.push(format!("{note}."));
                } else if let Some(newest) = superseded.first() {
                    let host = copies::host_of(self.view, *newest);
                    let name = copy.name();
                    let times = copies::move_time_note(self.view, copy, &host, saved_at_ms);
                    plan.notes.push(format!(
                        "{host} has an outdated copy of {name}. {times}; to use it instead, run `jaco volume use \
                         {name} --node {host}`."
                    ));
                }
                plan.notes.extend(self.ambiguity_note(copy, found));
                let replaces_content = self.has_content(&copy.volume, node);
                plan.steps.push(Step {
                    copy: copy.clone(),
                    node,
                    snapshot: found.snapshot.clone(),
                    saved: found.saved.clone(),
                    replaces_content,
                });
            }
            Err(_) if self.is_surplus_host_data(plan, copy) => plan.notes.push(format!(
                "{} from {} is waiting for another node. Once a node has joined, run `jaco backup restore --missing`.",
                copy.name(),
                copies::host_of(self.view, copy.node)
            )),
            Err(advice) => plan.unmet.push(RestoreError::NoNewNode { name: copy.name(), advice }.into()),
        }
        Ok(())
    }
}
