//! Plans and applies a second deployment: an isolated clone that runs next to the original, with data from a backup or
//! from volumes that a move, restore or scale-down left behind on a node.
//!
//! Invariant: the second deployment shares nothing with the original that it could write to or receive requests from:
//! no volume, host path, network, name, route or port.

use jaco_controlplane::ApplyCommand;
use jaco_scheduler::intent::{is_sole_remaining_writer, restore_targets, spec_creates_volume};
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{
    DataOwner, Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, Mount, NetworkMode, Node, NodeId,
    OwnedData, Placeholder, Placement, ReplicaIndex, Requester, SavedVolume, Stored, UserError, VolumeCopy, VolumeSpec,
    Writer, derived_volume_name, is_random_name, is_socket_path,
};

use super::plan::PlanInputs;
use super::{Plan, Step, superseded};
use crate::error::{RestoreError, SecondDeploymentError};
use crate::ownership::{Claimant, Ownership, is_named_in};
use crate::{Backups, copies, settings};

pub(super) struct SecondDeployment {
    pub(super) plan: Plan,
    command: ApplyCommand,
}

/// The services and data that a second deployment starts with.
struct Source<'a> {
    revision: &'a DeploymentRevision,
    /// The volumes, each with its snapshot ID if it comes from a backup.
    volumes: Vec<(String, SavedVolume)>,
    /// The node that has the data, or `None` if the data is in the repository.
    node: Option<&'a Node>,
}

impl<'a> Source<'a> {
    fn from_backup(inputs: &PlanInputs<'a>, plan: &mut Plan) -> Result<Self, UserError> {
        let PlanInputs { view, request, .. } = *inputs;
        if request.name.is_empty() || request.name.contains('/') || !request.node.is_empty() {
            return Err(SecondDeploymentError::NoDeploymentNamed.into());
        }
        let original = settings::known_deployment(view, settings::settings(view)?, &request.name)?;
        let saved = inputs.complete_backup(&original, plan)?;
        let stored = view.get(&DeploymentRevision::key_of(&original, saved.revision));
        let revision = stored.map_or_else(|| active_revision(view, &original), Ok)?;
        Ok(Source { revision, volumes: saved.volumes.clone(), node: None })
    }

    fn from_copies(inputs: &PlanInputs<'a>) -> Result<Self, UserError> {
        let revision = active_revision(inputs.view, &DeploymentName::new(&inputs.request.name)?)?;
        let (node, volumes) = superseded::find(inputs, &revision.spec)?;
        Ok(Source {
            revision,
            volumes: volumes.into_iter().map(|saved| (String::new(), saved)).collect(),
            node: Some(node),
        })
    }
}

fn active_revision<'v>(view: &'v View, name: &DeploymentName) -> Result<&'v DeploymentRevision, SecondDeploymentError> {
    let number = view.get::<Deployment>(name.as_str()).map(|deployment| deployment.active_revision);
    let revision = number.and_then(|number| view.get(&DeploymentRevision::key_of(name, number)));
    revision.ok_or_else(|| SecondDeploymentError::OriginalDeleted(name.clone()))
}

/// Relaxes placement so that all services can run on the node that has the data. The original deployment may have been
/// pinned to another node while that one was lost.
fn allow_on(spec: &mut DeploymentSpec, node: &Node) {
    for service in spec.services.values_mut() {
        if matches!(&service.placement, Placement::Hosts(hosts) if !hosts.contains(&node.hostname)) {
            service.placement = Placement::Spread;
        }
        if service.node_rules.unmet_by(node).is_some() {
            service.node_rules.constraints.clear();
        }
    }
}

impl SecondDeployment {
    pub(super) fn plan(
        inputs: &PlanInputs<'_>,
        backups: &Backups,
        requester: &Requester,
    ) -> Result<SecondDeployment, UserError> {
        let view = inputs.view;
        let name = DeploymentName::new(&inputs.request.second)?;
        let mut plan = Plan::default();
        let source = if inputs.request.from_copies {
            Source::from_copies(inputs)?
        } else {
            Source::from_backup(inputs, &mut plan)?
        };
        check_name_available(inputs, &name)?;
        let revision = backups.parts().deployments.decrypt_revision(view, source.revision)?;
        let original = &revision.spec.name;
        let mut spec = isolated_spec(&revision.spec, &name)?;
        if let Some(node) = source.node {
            allow_on(&mut spec, node);
        }

        for (snapshot, saved) in source.volumes {
            if let Some(note) = foreign_data_note(inputs, &revision.spec, &snapshot, &saved)? {
                plan.notes.push(note);
                continue;
            }
            let node =
                || source.node.map_or_else(|| node_for(inputs, &plan, &revision.spec, &saved), |node| Ok(node.id));
            let Some(copy) = copy_for(view, &plan, (&revision.spec, &spec), &saved, node)? else { continue };
            plan.steps.push(Step { node: copy.node, copy, snapshot, saved, replaces_content: false });
        }
        if let Some(node) = source.node.filter(|_| plan.steps.is_empty()) {
            return Err(SecondDeploymentError::NoCopy { name: original.clone(), host: node.hostname.clone() }.into());
        }
        let absence_reason = source.node.map_or("is not in that backup".to_owned(), |node| {
            format!("has no copy on {} that is diverged, outdated or left over from scaling down,", node.hostname)
        });
        for key in spec.volumes.keys() {
            if !plan.steps.iter().any(|step| spec.is_volume_of(key, &step.copy.volume)) {
                plan.notes.push(format!("{name}/{} {absence_reason} and will start empty.", spec.volume_source(key)));
            }
        }
        plan.notes.push(format!(
            "{name} will run the services of revision {} of {original}, without routes, ports, jobs, external networks \
             or writable host paths. The services have the same secrets and can reach the internet.",
            revision.revision
        ));
        let jaco_yaml = format!("deployment: {name}\n");
        let compose_yaml = revision.compose_yaml.clone();
        let command = ApplyCommand {
            spec,
            jaco_yaml,
            compose_yaml,
            requester: requester.clone(),
            request_id: None,
            nodes_without_data: Default::default(),
            replication_support: Default::default(),
        };
        backups.parts().deployments.dry_run_apply(view, &command)?;
        Ok(SecondDeployment { plan, command })
    }

    /// Records that the volume copies contain data (`is_written`) before creating the deployment, so that its replicas
    /// wait for them and never start empty.
    pub(super) async fn apply(&self, backups: &Backups) -> Result<(), UserError> {
        let name = &self.command.spec.name;
        let plan = |view: &View| {
            if view.version::<Deployment>(name.as_str()).is_some() {
                return Err(UserError::from(SecondDeploymentError::NameTakenMeanwhile(name.clone())));
            }
            let mut transaction = Transaction::new(self.command.requester.identity.as_str());
            transaction.check_absent::<Deployment>(name.as_str());
            // Delete the records that a failed attempt left behind. Their copies have no content.
            let is_planned = |old: &VolumeCopy| self.plan.steps.iter().any(|step| step.copy.key() == old.key());
            for old in view.list::<VolumeCopy>().filter(|old| old.deployment == *name && !is_planned(old)) {
                transaction.delete::<VolumeCopy>(old.key());
            }
            for step in &self.plan.steps {
                transaction.put(step.copy.clone());
            }
            if transaction.writes.is_empty() {
                return Ok(None);
            }
            Ok(Some(transaction))
        };
        update(&*backups.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;
        backups.parts().deployments.apply(self.command.clone()).await.map(drop)
    }
}

/// Returns a note if a backed-up volume holds another deployment's data, or `None` if it holds the original
/// deployment's.
///
/// Errors: `unreachable` if only an unresponsive node knows the owner, and `conflict` if the owner cannot be
/// determined.
fn foreign_data_note(
    inputs: &PlanInputs<'_>,
    original: &DeploymentSpec,
    snapshot: &str,
    saved: &SavedVolume,
) -> Result<Option<String>, RestoreError> {
    let view = inputs.view;
    let SavedVolume { volume, host, .. } = saved;
    if !spec_creates_volume(original, volume) {
        return Ok(None);
    }
    // Also consider records on other nodes, because the copy may have moved off that host since the backup.
    let may_be_source =
        |copy: &&VolumeCopy| is_named_in(copy, &original.name) || copies::host_of(view, copy.node) == *host;
    let records = Vec::from_iter(
        view.copies_of(volume)
            .filter(may_be_source)
            .filter(|copy| !is_sole_remaining_writer(view, copy, &original.name)),
    );
    let claimant = Claimant { view, name: &original.name, spec: Some(original) };
    match inputs.ownership_of_saved(&claimant, snapshot, saved, &records) {
        Ownership::Owned => Ok(None),
        Ownership::Foreign { creator } => {
            Ok(Some(format!("Volume {volume} on {host} belongs to deployment {creator}, so its backup is skipped.")))
        }
        Ownership::Unknown { other } => {
            inputs.check_responded(&format!("{}/{}", original.name, saved.source), host)?;
            let deployment = original.name.clone();
            Err(RestoreError::UnknownCreator { deployment, other, volume: volume.clone(), host: host.clone() })
        }
    }
}

fn check_name_available(inputs: &PlanInputs<'_>, name: &DeploymentName) -> Result<(), UserError> {
    let view = inputs.view;
    if view.version::<Deployment>(name.as_str()).is_some() {
        return Err(SecondDeploymentError::NameTaken(name.clone()).into());
    }
    let may_have_content = |copy: &&VolumeCopy| {
        inputs.has_content(&copy.volume, copy.node)
            || inputs.listed.unanswered.contains_key(&copies::host_of(view, copy.node))
    };
    match view.list::<VolumeCopy>().filter(|copy| copy.deployment == *name).find(may_have_content) {
        Some(leftover) => {
            Err(SecondDeploymentError::LeftoverData { name: name.clone(), volume: leftover.name() }.into())
        }
        None => Ok(()),
    }
}

/// Builds the spec of the second deployment.
///
/// Errors: `conflict` for a service that cannot be isolated from the original.
fn isolated_spec(original: &DeploymentSpec, name: &DeploymentName) -> Result<DeploymentSpec, UserError> {
    let mut spec = DeploymentSpec {
        name: name.clone(),
        routes: Vec::new(),
        paths_to_make: Default::default(),
        preview: None,
        replication: Default::default(),
        ..original.clone()
    };
    spec.services.retain(|_, service| service.job.is_none());
    spec.remove_sandbox_templates();
    for network in spec.networks.values_mut() {
        network.external = None;
        network.remove_fixed_subnets();
    }
    for volume in spec.volumes.values_mut() {
        // A name with placeholders gives each replica its own volume, in the second deployment too.
        let pattern = volume.literal_name.take().filter(|literal| Placeholder::is_in(literal));
        let literal_name = pattern.map(|pattern| format!("jaco_{name}_{pattern}"));
        *volume = VolumeSpec {
            literal_name,
            project: volume.project.take(),
            labels: std::mem::take(&mut volume.labels),
            ..VolumeSpec::default()
        };
    }
    for (service_name, service) in &mut spec.services {
        let container = &service.container;
        let shares_host = container.network_mode == NetworkMode::Host || container.ipc.as_deref() == Some("host");
        if shares_host || container.privileged || !container.devices.is_empty() {
            return Err(SecondDeploymentError::SharesHost(service_name.clone()).into());
        }
        service.ports = Vec::new();
        service.keep_client_address = false;
        service.container.container_name = None;
        service.depends_on.retain(|other, _| original.services.get(other).is_some_and(|other| other.job.is_none()));
        for attachment in service.container.networks.values_mut() {
            attachment.external = None;
            attachment.ipv4_address = None;
            attachment.ipv6_address = None;
        }
        service.container.mounts.retain(|mount| match mount {
            // A socket is writable even if it is mounted read-only.
            Mount::Bind { source, read_only, .. } => *read_only && !is_socket_path(source),
            Mount::Volume { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => true,
        });
    }
    Ok(spec)
}

/// Returns the record of a backed-up volume in the second deployment, or `None` if none of its services mounts the
/// volume.
fn copy_for(
    view: &View,
    plan: &Plan,
    (original, spec): (&DeploymentSpec, &DeploymentSpec),
    saved: &SavedVolume,
    node: impl FnOnce() -> Result<NodeId, UserError>,
) -> Result<Option<VolumeCopy>, UserError> {
    let writers = saved.writers.iter().filter(|(service, _)| spec.services.contains_key(service));
    let writers = Vec::from_iter(writers.map(|(service, number)| Writer {
        deployment: spec.name.clone(),
        service: service.clone(),
        number: *number,
    }));
    if is_random_name(&saved.volume) {
        let (Some(writer), Some((_, path))) = (writers.first(), saved.source.split_once(':')) else { return Ok(None) };
        let service = writer.service.clone();
        let index = ReplicaIndex::Index(writer.number);
        let data = if path.starts_with('/') { OwnedData::AnonymousVolume } else { OwnedData::File };
        let owner = DataOwner { service, index: index.into(), data: data(path.to_owned()) };
        let volume = derived_volume_name(&format!("{}/{}", spec.name, saved.source));
        let copy = VolumeCopy::unnamed(volume, node()?, spec.name.clone(), owner);
        // Use only the first match, because a node may have several old copies for the same replica and path.
        let is_first = plan.steps.iter().all(|step| step.copy.key() != copy.key());
        return Ok(is_first.then(|| VolumeCopy { is_written: true, generation: 1, ..copy }.attached()));
    }
    let keys = original.volumes.keys().filter(|key| original.is_volume_of(key, &saved.volume));
    let Some(key) = keys.min_by_key(|key| original.engine_volume(key) != saved.volume) else { return Ok(None) };
    let mut copy = VolumeCopy::of_spec(spec, key, node()?);
    if Placeholder::is_in(&copy.volume)
        && let Some(writer) = writers.first()
    {
        copy.volume = view.expand_on_node(copy.node, &copy.volume, spec, (&writer.service, writer.number));
        copy.source.clone_from(&copy.volume);
    }
    let is_planned = plan.steps.iter().any(|step| step.copy.key() == copy.key());
    if is_planned && !writers.is_empty() {
        return Err(SecondDeploymentError::CopiesOnOneNode { volume: copy.name() }.into());
    }
    let has_unexpanded_name = Placeholder::is_in(&copy.volume);
    if is_planned || has_unexpanded_name {
        return Ok(None);
    }
    Ok(Some(VolumeCopy { is_written: true, generation: 1, writers: writers.into_iter().collect(), ..copy }))
}

/// Selects the node that backed up a volume, if it can still run the volume's services. Volumes from the same node stay
/// together.
fn node_for(
    inputs: &PlanInputs<'_>,
    plan: &Plan,
    original: &DeploymentSpec,
    saved: &SavedVolume,
) -> Result<NodeId, UserError> {
    let mut nodes = restore_targets(inputs.view, original, &saved.volume).nodes;
    if let Some(chosen) = inputs.chosen_node()? {
        nodes.retain(|node| *node == chosen);
    }
    let colocated_node = plan.steps.iter().find(|step| step.saved.host == saved.host).map(|step| step.node);
    let is_occupied =
        |node: NodeId| plan.steps.iter().any(|step| step.node == node && step.saved.volume == saved.volume);
    let rank = |node: &NodeId| {
        (is_occupied(*node), Some(*node) != colocated_node, copies::host_of(inputs.view, *node) != saved.host)
    };
    nodes
        .into_iter()
        .min_by_key(rank)
        .ok_or_else(|| SecondDeploymentError::NoNode { volume: format!("{}/{}", original.name, saved.source) }.into())
}
