//! Plans a restore: which copies it is about, and which backup each gets. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jaco_proto::v1;
use jaco_scheduler::intent::find_node;
use jaco_scheduler::node_name;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, Hostname, NodeId, SavedVolume, UserError, VolumeCopy};

use super::{Plan, Step};
use crate::catalog::{Catalog, SavedDeployment};
use crate::error::RestoreError;
use crate::{copies, settings, time_text};

/// All that a plan is made from.
pub(super) struct Facts<'a> {
    pub(super) view: &'a View,
    pub(super) catalog: &'a Catalog,
    pub(super) listed: &'a v1::ListVolumesResponse,
    pub(super) request: &'a v1::RestoreBackupRequest,
}

impl<'a> Facts<'a> {
    pub(super) fn plan(&self) -> Result<Plan, UserError> {
        let mut plan = Plan::default();
        let mut by_deployment: BTreeMap<&DeploymentName, Vec<&VolumeCopy>> = BTreeMap::new();
        let mut wanted = self.wanted(&mut plan)?;
        // Host by host, and no other copy takes the node that has the name of a lost one.
        wanted.sort_by_cached_key(|copy| (self.namesake(copy).is_none(), copies::host_of(self.view, copy.node)));
        for copy in wanted {
            by_deployment.entry(copy.current_deployment()).or_default().push(copy);
        }
        let is_deployment = !self.request.name.is_empty() && !self.request.name.contains('/');
        for (name, wanted) in by_deployment {
            // A deployment goes back to one moment. A single volume, or a lost one, takes the newest backup that has it.
            let backups = if is_deployment { vec![self.whole_backup(name, &mut plan)?] } else { self.backups_of(name) };
            let mut revisions = BTreeSet::new();
            for copy in wanted {
                let in_backup = |saved: &&'a SavedDeployment| {
                    Some((
                        saved.revision,
                        copies::find_saved(self.view, copy, saved.volumes.iter(), |(_, volume)| volume)?,
                    ))
                };
                match backups.iter().find_map(in_backup) {
                    Some((revision, (snapshot, saved))) => {
                        revisions.insert(revision);
                        self.add_step(&mut plan, copy, snapshot, saved)?;
                    }
                    None if is_deployment && !self.is_missing(copy) => {
                        plan.notes.push(format!("{} is not in that backup, and stays as it is.", copy.name()));
                    }
                    None => plan.unmet.push(self.no_backup_of(copy)),
                }
            }
            let own = Vec::from_iter(plan.steps.iter().filter(|step| step.copy.current_deployment() == name));
            self.check_shares(name, &own)?;
            if own.windows(2).any(|pair| pair[0].saved.saved_at_ms != pair[1].saved.saved_at_ms) {
                plan.notes.push(format!(
                    "The volumes of {name} are of different times. `jaco backup restore {name}` takes them all \
                     to one moment."
                ));
            }
            plan.notes.extend(revisions.first().and_then(|revision| self.other_revision(name, *revision)));
        }
        if plan.steps.iter().any(|step| step.copy.node != step.node && self.is_member(step.copy.node)) {
            plan.notes.push(
                "If the lost node comes back, its copy is kept as an older one, and no service starts on it."
                    .to_owned(),
            );
        }
        Ok(plan)
    }

    /// Each node has a record of a share. Two of them must not unpack into it at once.
    fn check_shares(&self, name: &DeploymentName, steps: &[&Step]) -> Result<(), UserError> {
        let Some(spec) = self.view.active_spec(name) else { return Ok(()) };
        for key in spec.volumes.keys().filter(|key| !spec.holds_its_data(key)) {
            let volume = spec.engine_volume(key);
            if steps.iter().filter(|step| step.copy.volume == volume).count() > 1 {
                return Err(RestoreError::SharedByNodes { name: format!("{name}/{}", spec.volume_source(key)) }.into());
            }
        }
        Ok(())
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.view.version::<jaco_types::Node>(&node.to_string()).is_some()
    }

    /// Whether a node has answered that it has content in a volume.
    pub(super) fn has_content(&self, volume: &str, node: NodeId) -> bool {
        let host = node_name(self.view, node);
        self.listed.volumes.iter().any(|found| found.engine_name == volume && found.host == host)
    }

    /// The deployment that has made a volume on a host, as that reports it.
    pub(super) fn label_on(&self, volume: &str, host: &str) -> Option<DeploymentName> {
        let found = self.listed.volumes.iter().find(|found| found.engine_name == volume && found.host == host)?;
        DeploymentName::new(&found.deployment).ok()
    }

    /// The deployment whose data a restore of this copy would overwrite on a node, if the restore is not for that one.
    ///
    /// Placeholders can give two deployments one name. The record then has writers of both, and only the label tells whose it is.
    fn other_owner(&self, copy: &VolumeCopy, node: NodeId) -> Option<String> {
        let owner = self.label_on(&copy.volume, &node_name(self.view, node))?;
        let meant = copy.current_deployment();
        let is_named_as_owners = owner == copy.deployment && self.request.name == copy.name();
        let is_taken_over = match self.view.active_spec(meant) {
            Some(spec) => copies::is_external_in(spec, &copy.volume),
            // No spec tells any more, so only a deployment that still exists is protected.
            None => self.view.active_spec(&owner).is_none(),
        };
        if owner == *meant || is_named_as_owners || is_taken_over {
            return None;
        }
        Some(owner.to_string())
    }

    /// The error for a copy that may have a deployment's data, although backups have it under another: that of its first writer.
    fn saved_under_other(&self, copy: &VolumeCopy, deployment: &DeploymentName) -> Option<UserError> {
        let view = self.view;
        let other = copy.current_deployment();
        if other == deployment {
            return None;
        }
        let host = copies::host_of(view, copy.node);
        let may_have_made_it = match self.label_on(&copy.volume, &host) {
            Some(owner) => owner == *deployment,
            None => copy.writers.iter().any(|writer| writer.deployment == *deployment),
        };
        let still_has_it = view.active_spec(deployment).is_none_or(|spec| copies::is_own_in(spec, &copy.volume));
        let is_taken_over = view.active_spec(other).is_some_and(|spec| copies::is_external_in(spec, &copy.volume));
        if !may_have_made_it || !still_has_it || is_taken_over {
            return None;
        }
        let name = copy.name();
        let advice = if copy.deployment == *deployment {
            format!("restore it with `jaco backup restore {name}`, and rename the volume of {other}")
        } else {
            format!("rename the volume of {other}")
        };
        Some(RestoreError::SavedUnderOther { name, host, other: other.clone(), advice }.into())
    }

    /// The note on a deployment's own volume that backups have under another deployment, which declares it external.
    fn shared_with_other(&self, copy: &VolumeCopy, deployment: &DeploymentName) -> Option<String> {
        let other = copy.current_deployment();
        let is_own = self.view.active_spec(deployment).is_some_and(|spec| copies::is_own_in(spec, &copy.volume));
        let is_shared = self.view.active_spec(other).is_some_and(|spec| copies::is_external_in(spec, &copy.volume));
        if other == deployment || !is_own || !is_shared {
            return None;
        }
        let name = copy.name();
        Some(format!(
            "{name} is left out: {other} uses it too, and backups have it under {other}. `jaco backup restore {name}` restores it."
        ))
    }

    /// Without a node's list its labels are not known. The whole restore waits, so that a deployment's volumes stay of one moment.
    fn check_has_answered(&self, copy: &VolumeCopy, node: NodeId) -> Result<(), RestoreError> {
        let host = node_name(self.view, node);
        let Some(reason) = self.listed.unanswered.get(&host).cloned() else { return Ok(()) };
        Err(RestoreError::NodeIsSilent { name: copy.name(), host, reason })
    }

    /// A node that is only silent may still have its copy.
    fn is_missing(&self, copy: &VolumeCopy) -> bool {
        let is_silent = self.listed.unanswered.contains_key(&node_name(self.view, copy.node));
        copies::is_lost(self.view, copy.node) || !(is_silent || self.has_content(&copy.volume, copy.node))
    }

    fn wanted(&self, plan: &mut Plan) -> Result<Vec<&'a VolumeCopy>, UserError> {
        let view = self.view;
        let v1::RestoreBackupRequest { name, node, .. } = self.request;
        let is_on_node =
            |copy: &&VolumeCopy| node.is_empty() || copies::host_of(view, copy.node).eq_ignore_ascii_case(node);
        let all = copies::with_data(view).filter(is_on_node);
        let named = if name.is_empty() {
            self.check_node_is_lost()?;
            // What no service uses is only named, and only if it has gone with its node. Runs may have left hundreds without a name.
            let is_of_note = |copy: &VolumeCopy| copies::is_lost(view, copy.node) && copy.owner.is_none();
            let is_wanted =
                |copy: &&VolumeCopy| self.is_missing(copy) && (copies::is_used(view, copy) || is_of_note(copy));
            Vec::from_iter(all.filter(is_wanted))
        } else if name.contains('/') {
            Vec::from_iter(all.filter(|copy| copy.name() == *name))
        } else {
            let deployment = settings::known_deployment(view, settings::settings(view)?, name)?;
            let is_deleted = view.active_spec(&deployment).is_none();
            let on_node = copies::with_data(view).filter(is_on_node);
            plan.unmet.extend(on_node.filter_map(|copy| self.saved_under_other(copy, &deployment)));
            let on_node = copies::with_data(view).filter(is_on_node);
            plan.notes.extend(on_node.filter_map(|copy| self.shared_with_other(copy, &deployment)));
            let of_deployment = all.filter(|copy| *copy.current_deployment() == deployment);
            Vec::from_iter(of_deployment.filter(|copy| is_deleted || copies::is_used(view, copy)))
        };
        if named.is_empty() && !name.is_empty() && plan.unmet.is_empty() {
            return Err(RestoreError::NoData { name: name.clone(), node: node.clone() }.into());
        }
        let (wanted, unneeded): (Vec<_>, Vec<_>) =
            named.into_iter().partition(|copy| !copies::is_lost(view, copy.node) || copies::is_needed(view, copy));
        for copy in unneeded {
            let left_out = RestoreError::NotAwaited { name: copy.name(), host: copies::host_of(view, copy.node) };
            if wanted.is_empty() && !name.is_empty() {
                plan.unmet.push(left_out.into());
            } else {
                plan.notes.push(left_out.to_string());
            }
        }
        if name.is_empty() {
            let is_lost_path =
                |copy: &&VolumeCopy| copy.is_external && !copy.writers.is_empty() && copies::is_lost(view, copy.node);
            for path in view.list::<VolumeCopy>().filter(is_on_node).filter(is_lost_path) {
                if path.writers.iter().any(|writer| view.present_writer(writer, path).is_some()) {
                    plan.unmet.push(RestoreError::External { name: path.name(), ways_out: path.ways_out() }.into());
                }
            }
        }
        Ok(wanted)
    }

    /// `--node` alone says that a server is dead. That must be the cluster's view too, or else the volumes are there.
    fn check_node_is_lost(&self) -> Result<(), UserError> {
        let view = self.view;
        let node = &self.request.node;
        let on_node =
            || copies::with_data(view).filter(|copy| copies::host_of(view, copy.node).eq_ignore_ascii_case(node));
        if node.is_empty() || on_node().any(|copy| self.is_missing(copy)) {
            return Ok(());
        }
        let host = Hostname::new(node)?;
        let was_member = view.list::<jaco_types::Tombstone>().any(|gone| gone.hostname == host);
        match find_node(view, &host) {
            Ok(member) if !copies::is_lost(view, member.id) => Err(RestoreError::NodeIsUp { host }.into()),
            Err(unknown) if !was_member => Err(unknown),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Up to the chosen time, the newest first.
    fn backups_of(&self, name: &'a DeploymentName) -> Vec<&'a SavedDeployment> {
        self.catalog
            .of(name)
            .filter(|saved| self.request.at_ms.is_none_or(|at_ms| saved.taken_at_ms() <= at_ms))
            .collect()
    }

    pub(super) fn whole_backup(
        &self,
        name: &'a DeploymentName,
        plan: &mut Plan,
    ) -> Result<&'a SavedDeployment, UserError> {
        let backups = self.backups_of(name);
        if let Some(partial) = backups.first().filter(|newest| !newest.is_whole) {
            let time = time_text(partial.taken_at_ms());
            plan.notes.push(format!(
                "The backup of {time} is newer, but lacks a volume. Name single volumes to take those that it has."
            ));
        }
        backups
            .into_iter()
            .find(|saved| saved.is_whole)
            .ok_or_else(|| RestoreError::NoWholeBackup { name: name.clone(), latest: self.latest() }.into())
    }

    /// The time that the operator has chosen.
    fn latest(&self) -> Option<String> {
        self.request.at_ms.map(time_text)
    }

    fn no_backup_of(&self, copy: &VolumeCopy) -> UserError {
        let advice = if self.is_missing(copy) { copy.ways_out() } else { "see `jaco backup list`".to_owned() };
        RestoreError::NoBackup { name: copy.name(), latest: self.latest(), advice }.into()
    }

    fn other_revision(&self, name: &DeploymentName, revision: u64) -> Option<String> {
        let active = self.view.get::<Deployment>(name.as_str())?.active_revision;
        let hashes = |number| {
            let services = self.view.spec(name, number)?.services.iter();
            Some(Vec::from_iter(services.map(|(name, service)| (name, service.container_hash()))))
        };
        (hashes(revision) != hashes(active)).then(|| {
            format!("The data of {name} is from revision {revision}. Revision {active} stays active, and runs on it.")
        })
    }

    fn add_step(
        &self,
        plan: &mut Plan,
        copy: &VolumeCopy,
        snapshot: &str,
        saved: &SavedVolume,
    ) -> Result<(), UserError> {
        let placed = if copies::is_lost(self.view, copy.node) { self.new_node(plan, copy)? } else { Ok(copy.node) };
        match placed {
            Ok(node) => {
                self.check_has_answered(copy, node)?;
                if let Some(owner) = self.other_owner(copy, node) {
                    let host = copies::host_of(self.view, node);
                    plan.unmet.push(RestoreError::OfOtherDeployment { name: copy.name(), host, owner }.into());
                    return Ok(());
                }
                if node != copy.node
                    && let Some(newest) = self.nodes_with_older(copy).first()
                {
                    let host = copies::host_of(self.view, *newest);
                    let name = copy.name();
                    plan.notes.push(format!(
                        "{host} has an older copy of {name}, which may be newer than this backup. \
                         `jaco volume use {name} --node {host}` takes that in place of a restore."
                    ));
                }
                let replaces_content = self.has_content(&copy.volume, node);
                plan.steps.push(Step {
                    copy: copy.clone(),
                    node,
                    snapshot: snapshot.to_owned(),
                    saved: saved.clone(),
                    replaces_content,
                });
            }
            Err(_) if self.is_one_host_too_many(plan, copy) => plan.notes.push(format!(
                "{} of {} waits for another node. Once that has joined, run `jaco backup restore --missing`.",
                copy.name(),
                copies::host_of(self.view, copy.node)
            )),
            Err(advice) => plan.unmet.push(RestoreError::NoNewNode { name: copy.name(), advice }.into()),
        }
        Ok(())
    }
}
