//! Keeps a first apply from starting on empty volumes beside those that docker compose has made for the same project.

mod fixed_names;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jaco_controlplane::{find_node, node_name};
use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, ErrorCode, HostPaths, Hostname, Mount, Node, Placement,
    RevisionCounter, UserError, VolumeCopy, derived_volume_name, store_key,
};

pub(crate) use fixed_names::follow_fixed_names;

use crate::Api;

const WITHOUT_NAME: &str = "Without its `name:` it is a volume of its own, which starts empty unless compose has made one for this project under the same key";

/// What an apply has found of compose's data.
#[derive(Debug, Default)]
pub(crate) struct FoundData {
    /// The volumes that the client is to copy.
    pub(crate) volumes: Vec<ComposeVolume>,
    pub(crate) remarks: Vec<v1::Remark>,
}

fn warning(text: String) -> v1::Remark {
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// The engine's name of the volume that a service of the spec would mount in place of this one, if there is one.
fn counterpart(spec: &DeploymentSpec, found: &ComposeVolume) -> Option<String> {
    if !found.key.is_empty() {
        let keys = || {
            let mounted = spec.services.values().flat_map(|service| service.container.volumes());
            mounted.filter(|key| spec.holds_its_data(key))
        };
        let by_name = keys().find(|key| spec.engine_volume(key) == fixed_names::beside_compose(&found.name));
        let name = spec.engine_volume(by_name.or_else(|| keys().find(|key| key.as_str() == found.key))?);
        return (!jaco_types::Placeholder::is_in(&name)).then_some(name);
    }
    let (_, service) = spec.services.iter().find(|(name, _)| name.as_str() == found.service)?;
    let is_covered = service.container.mounts.iter().any(|mount| {
        !matches!(mount, Mount::Anonymous { .. })
            && mount.target().trim_end_matches('/') == found.path.trim_end_matches('/')
    });
    let has_replica = service.placement != Placement::Global && found.number < service.replicas;
    (has_replica && !is_covered).then(|| derived_volume_name(&format!("{} {}", spec.name, found.name)))
}

/// Whether the spec means this volume by its `name:`, and not by its key.
fn is_by_name(volume: &ComposeVolume) -> bool {
    volume.copy.as_ref().is_some_and(|copy| copy.engine_name == fixed_names::beside_compose(&volume.name))
}

/// Those of compose's volumes that the spec's services would miss, each with the place of its copy. `found` has each with its host.
fn missed(spec: &mut DeploymentSpec, projects: &[String], found: Vec<(String, ComposeVolume)>) -> Vec<ComposeVolume> {
    for (_, volume) in &found {
        fixed_names::make_way(spec, &volume.name);
    }
    let placed = found.into_iter().filter_map(|(host, volume)| {
        let copy = Some(v1::VolumeOnNode { engine_name: counterpart(spec, &volume)?, host, ..Default::default() });
        Some(ComposeVolume { deployment: spec.name.to_string(), copy, ..volume })
    });
    let placed = Vec::from_iter(placed);
    let place = |volume: &ComposeVolume| volume.copy.as_ref().map(|copy| copy.engine_name.clone());
    // Compose mounts a volume with `name:` whichever project and key it was made for, and then no other under that key.
    let taken = Vec::from_iter(placed.iter().filter(|volume| is_by_name(volume)).map(place));
    let has_others = |project: &String| placed.iter().any(|volume| volume.project == *project && !is_by_name(volume));
    let project = projects.iter().find(|project| has_others(project));
    let is_by_key = |volume: &ComposeVolume| Some(&volume.project) == project && !taken.contains(&place(volume));
    // On another node, the same name is another volume.
    let is_ours = |volume: &ComposeVolume| projects.contains(&volume.project);
    let is_namesake = |volume: &ComposeVolume| {
        !is_ours(volume) && placed.iter().any(|ours| is_ours(ours) && ours.name == volume.name)
    };
    let is_missed = |volume: &&ComposeVolume| if is_by_name(volume) { !is_namesake(volume) } else { is_by_key(volume) };
    placed.iter().filter(is_missed).cloned().collect()
}

/// Whether any volume of compose could have a [`counterpart`].
fn may_use_data(spec: &DeploymentSpec) -> bool {
    spec.services.values().any(|service| {
        let has_numbered_replicas = service.placement != Placement::Global && service.replicas > 0;
        has_numbered_replicas || service.container.volumes().any(|key| spec.holds_its_data(key))
    })
}

/// The cluster's own data for a volume, on which its service would start whatever is copied.
fn own_data<'v>(view: &'v View, spec: &DeploymentSpec, found: &ComposeVolume, name: &str) -> Vec<&'v VolumeCopy> {
    let source = format!("{}-{}:{}", found.service, found.number, found.path);
    let is_meant = |copy: &&VolumeCopy| {
        if found.key.is_empty() {
            copy.deployment == spec.name && copy.source == source && copy.volume != name
        } else {
            copy.volume == name
        }
    };
    view.list::<VolumeCopy>().filter(is_meant).filter(|copy| copy.is_written && !copy.writers.is_empty()).collect()
}

/// The commands that delete what the cluster has in the place of these volumes.
fn removals(view: &View, spec: &DeploymentSpec, volumes: &[ComposeVolume]) -> String {
    let mut commands = BTreeSet::new();
    for (volume, place) in volumes.iter().filter_map(|volume| Some((volume, volume.copy.as_ref()?))) {
        let copies =
            own_data(view, spec, volume, &place.engine_name).into_iter().chain(view.copies_of(&place.engine_name));
        commands.extend(
            copies.map(|copy| format!("`jaco volume remove {} --node {}`", copy.name(), node_name(view, copy.node))),
        );
    }
    Vec::from_iter(commands).join(", ")
}

fn described(volumes: &[ComposeVolume]) -> String {
    let one = |volume: &ComposeVolume| {
        let host = volume.copy.as_ref().map_or("", |copy| &copy.host);
        if volume.key.is_empty() {
            format!("{} of service {} on {host}", volume.path, volume.service)
        } else {
            format!("{} on {host}", volume.name)
        }
    };
    Vec::from_iter(volumes.iter().map(one)).join(", ")
}

/// The other deployments, also deleted ones, that have written in the place of a volume.
fn other_writers<'v>(view: &'v View, spec: &DeploymentSpec, volume: &ComposeVolume) -> Vec<&'v DeploymentName> {
    let copies = volume.copy.iter().flat_map(|copy| view.copies_of(&copy.engine_name));
    let writers = copies.flat_map(|copy| &copy.writers).map(|writer| &writer.deployment);
    writers.filter(|deployment| **deployment != spec.name).collect()
}

/// Says what the cluster has in the place of these volumes, and the ways out. Data that is in use is not named for removal.
fn in_the_way(view: &View, spec: &DeploymentSpec, volumes: &[ComposeVolume]) -> String {
    for volume in volumes {
        let writers = other_writers(view, spec, volume);
        if let Some(other) = writers.iter().find(|other| view.active_spec(other).is_some()) {
            let name = described(std::slice::from_ref(volume));
            return format!(
                "the deployment {other} has data in the place of {name}; to share that, declare the volume external. \
                 {WITHOUT_NAME}"
            );
        }
    }
    let (names, commands) = (described(volumes), removals(view, spec, volumes));
    match volumes.iter().flat_map(|volume| other_writers(view, spec, volume)).next() {
        Some(other) => format!(
            "the deleted deployment {other} has left data in the place of {names}; to go on with that, declare the volume \
             external. If you need none of it, delete it with {commands}"
        ),
        None => format!(
            "the cluster has earlier data in the place of {names}; if you need none of it, delete it with {commands}"
        ),
    }
}

/// Why an apply with this choice must not go on. Pure.
fn objection(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    volumes: &[ComposeVolume],
) -> Option<String> {
    let those = |is_meant: &dyn Fn(&ComposeVolume, &v1::VolumeOnNode) -> bool| {
        let meant = volumes.iter().filter(|volume| volume.copy.as_ref().is_some_and(|copy| is_meant(volume, copy)));
        Some(Vec::from_iter(meant.cloned())).filter(|meant| !meant.is_empty())
    };
    if let Some(names) = those(&|volume, _| fixed_names::is_shared(view, spec, &volume.name)).as_deref().map(described)
    {
        return Some(format!(
            "another deployment has used compose's volume {names}, and would stay on it; to share it, declare it external and pin \
             its services to that node. {WITHOUT_NAME}"
        ));
    }
    let is_copied = |copy: &v1::VolumeOnNode| {
        let node = Hostname::new(&copy.host).ok().and_then(|host| Some(find_node(view, &host).ok()?.id));
        node.is_some_and(|node| view.copy_on(&copy.engine_name, node).is_some())
    };
    let in_the_way = |meant: Vec<ComposeVolume>| in_the_way(view, spec, &meant);
    let has_data = || {
        view.list::<VolumeCopy>().any(|copy| copy.deployment == spec.name && copy.is_written && !copy.is_host_path())
    };
    let is_own =
        |volume: &ComposeVolume, copy: &v1::VolumeOnNode| !own_data(view, spec, volume, &copy.engine_name).is_empty();
    match request.compose_data() {
        ComposeData::Leave if view.version::<RevisionCounter>(spec.name.as_str()).is_some() => None,
        ComposeData::Leave => those(&|volume, copy| is_copied(copy) || is_own(volume, copy)).map(in_the_way),
        ComposeData::Unspecified => {
            // Equal names do not tell whether the two projects had the same volume.
            if let Some(meant) = those(&|volume, _| is_by_name(volume) && !other_writers(view, spec, volume).is_empty())
            {
                return Some(in_the_way(meant));
            }
            let names = described(&those(&|volume, copy| !is_own(volume, copy))?);
            Some(format!(
                "docker compose has data of this project: {names}. Stop its containers and apply with \
                 `--copy-compose-data` to take that along, or apply with `--empty-compose-data` to start empty. \
                 Neither changes compose's volumes"
            ))
        }
        ComposeData::Copy if volumes.is_empty() && !has_data() => Some(format!(
            "no node has a volume of the compose project {}; if compose knew it by another name, give that with \
             `-e COMPOSE_PROJECT_NAME=NAME`",
            projects(spec, request).join(" or ")
        )),
        ComposeData::Copy => {
            if let Some(names) = those(&|volume, _| volume.is_in_use).as_deref().map(described) {
                return Some(format!(
                    "containers run on {names}; run `docker compose stop` first, in each project that has it"
                ));
            }
            if let Some(meant) = those(&is_own) {
                return Some(in_the_way(meant));
            }
            let names = described(&those(&|_, copy| !request.dry_run && !is_copied(copy))?);
            Some(format!("there is no copy of {names} yet; apply again"))
        }
    }
}

/// What follows when a node does not say which volumes of compose it has.
///
/// Unless it is known to have had some, that is only a warning: a cluster must take new deployments while a node is down.
fn about_silent_node(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    node: &Node,
) -> Result<Option<v1::Remark>, UserError> {
    let (host, reported) = (&node.hostname, view.get::<HostPaths>(&node.id.to_string()));
    let had =
        |project: &String| reported.is_some_and(|reported| reported.compose_projects.contains(&store_key(project)));
    let text = match (request.compose_data(), projects(spec, request).into_iter().find(had)) {
        (ComposeData::Leave, _) => return Ok(None),
        (ComposeData::Unspecified, None) if spec.volumes.is_empty() => return Ok(None),
        (ComposeData::Unspecified, None) => {
            return Ok(Some(warning(format!(
                "{host} does not say whether docker compose has data of this project there"
            ))));
        }
        (ComposeData::Unspecified, Some(project)) => format!(
            "{host} does not answer, and docker compose has data of {project} there. Apply with `--copy-compose-data` \
             when that node is back, or with `--empty-compose-data` to start empty"
        ),
        (ComposeData::Copy, _) => format!(
            "{host} does not say whether docker compose has data of this project there, so the copy could be \
             incomplete; apply again when that node is back, or has been removed"
        ),
    };
    if request.dry_run && request.compose_data() == ComposeData::Unspecified {
        return Ok(Some(warning(text)));
    }
    Err(UserError::new(ErrorCode::DataChoiceNeeded, text))
}

/// The names that the project may have had, the likelier one first.
fn projects(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> Vec<String> {
    let other = Some(request.compose_project.clone()).filter(|name| !name.is_empty() && name != spec.name.as_str());
    other.into_iter().chain([spec.name.to_string()]).collect()
}

impl Api {
    /// A volume of the spec that has the name of one of compose's gets another.
    ///
    /// Errors: `data_choice_needed`. A dry run without a choice gets a warning instead.
    pub(crate) async fn guard_compose_data(
        &self,
        view: &View,
        spec: &mut DeploymentSpec,
        request: &v1::ApplyRequest,
    ) -> Result<FoundData, UserError> {
        let (name, choice, mut found) = (&spec.name.to_string(), request.compose_data(), FoundData::default());
        if choice == ComposeData::Copy && !view.records_volumes() {
            return Err(UserError::new(
                ErrorCode::VersionIncompatible,
                "a node cannot copy compose's data: upgrade every node first",
            ));
        }
        if view.version::<Deployment>(name).is_some() {
            let text = format!(
                "{name} exists, so nothing is copied from docker compose, and it goes on with the cluster's data"
            );
            found.remarks.extend((choice == ComposeData::Copy).then(|| warning(text)));
            return Ok(found);
        }
        // The counter outlives a delete. The question was answered at the first apply.
        let is_answered = choice == ComposeData::Unspecified && view.version::<RevisionCounter>(name).is_some();
        // The question below waits for a node that hangs, so it is not asked in vain.
        let is_pointless = choice != ComposeData::Copy && !may_use_data(spec);
        if is_answered || is_pointless || !view.records_volumes() {
            return Ok(found);
        }
        let projects = projects(spec, request);
        let mut on_hosts = Vec::new();
        let question = v1::ComposeVolumesRequest { projects: projects.clone(), names: fixed_names::given_names(spec) };
        for (node, answer) in self.ask_all(view, question).await {
            match answer {
                Ok(answer) => {
                    on_hosts.extend(answer.volumes.into_iter().map(|volume| (node.hostname.to_string(), volume)))
                }
                Err(_) => found.remarks.extend(about_silent_node(view, spec, request, node)?),
            }
        }
        found.volumes = missed(spec, &projects, on_hosts);
        match objection(view, spec, request, &found.volumes) {
            Some(text) if request.dry_run && choice == ComposeData::Unspecified => found.remarks.push(warning(text)),
            Some(text) => return Err(UserError::new(ErrorCode::DataChoiceNeeded, text)),
            None => {}
        }
        found.volumes.retain(|_| request.dry_run && choice == ComposeData::Copy);
        Ok(found)
    }
}
