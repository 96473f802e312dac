//! Explains why a deployment's first apply is rejected when Docker Compose has volumes for the same project, and lists
//! the user's options, such as copying the data or starting with empty volumes. Does no I/O.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::{find_node, node_name};
use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::{DeploymentName, DeploymentSpec, Hostname, RevisionCounter, VolumeCopy};

use super::matching::{has_data, has_duplicate_on_other_node, is_colocated_with_project, is_matched_by_name};
use super::{candidate_projects, fixed_names};

const WITHOUT_NAME_HINT: &str = "If you remove its `name:`, it becomes a separate volume, which starts empty unless \
                            Compose created one with the same key for this project";

/// Returns the cluster's existing data for a volume, which its service would start on regardless of what is copied.
fn existing_data<'v>(view: &'v View, spec: &DeploymentSpec, found: &ComposeVolume, name: &str) -> Vec<&'v VolumeCopy> {
    let source = format!("{}-{}:{}", found.service, found.number, found.path);
    let is_selected = |copy: &&VolumeCopy| {
        if found.key.is_empty() {
            copy.deployment == spec.name && copy.source == source && copy.volume != name
        } else {
            copy.volume == name
        }
    };
    view.list::<VolumeCopy>().filter(is_selected).filter(|copy| copy.is_written && !copy.writers.is_empty()).collect()
}

/// Returns the commands that delete the cluster's data at the destinations of these volumes.
fn remove_commands(view: &View, spec: &DeploymentSpec, volumes: &[ComposeVolume]) -> String {
    let mut commands = BTreeSet::new();
    for (volume, destination) in volumes.iter().filter_map(|volume| Some((volume, volume.copy.as_ref()?))) {
        let copies = existing_data(view, spec, volume, &destination.engine_name)
            .into_iter()
            .chain(view.copies_of(&destination.engine_name));
        commands.extend(
            copies.map(|copy| format!("`jaco volume remove {} --node {}`", copy.name(), node_name(view, copy.node))),
        );
    }
    Vec::from_iter(commands).join(", ")
}

pub(super) fn describe(volumes: &[ComposeVolume]) -> String {
    Vec::from_iter(volumes.iter().map(ComposeVolume::to_string)).join(", ")
}

/// Lists the volumes by project. A server may host many sites from one compose file, so only the first few projects are
/// listed.
pub(super) fn describe_by_project(volumes: &[ComposeVolume]) -> String {
    const MAX_PROJECTS: usize = 5;
    let mut by_project: BTreeMap<&str, Vec<ComposeVolume>> = BTreeMap::new();
    for volume in volumes {
        by_project.entry(&volume.project).or_default().push(volume.clone());
    }
    let descriptions = by_project
        .iter()
        .map(|(project, project_volumes)| format!("{} in project {project}", describe(project_volumes)));
    let rest = (by_project.len() > MAX_PROJECTS).then(|| "and volumes in other projects".to_owned());
    Vec::from_iter(descriptions.take(MAX_PROJECTS).chain(rest)).join(", ")
}

/// Returns the other deployments, including deleted ones, that have written to the volume that this Compose volume
/// would be copied to.
fn other_writers<'v>(view: &'v View, spec: &DeploymentSpec, volume: &ComposeVolume) -> Vec<&'v DeploymentName> {
    let copies = volume.copy.iter().flat_map(|copy| view.copies_of(&copy.engine_name));
    let writers = copies.flat_map(|copy| &copy.writers).map(|writer| &writer.deployment);
    writers.filter(|deployment| **deployment != spec.name).collect()
}

/// Describes the cluster's data at the destinations of these volumes, and the user's options. Never suggests removing
/// data that is in use.
fn existing_data_message(view: &View, spec: &DeploymentSpec, volumes: &[ComposeVolume]) -> String {
    for volume in volumes {
        let writers = other_writers(view, spec, volume);
        if let Some(other) = writers.iter().find(|other| view.active_spec(other).is_some()) {
            let name = describe(std::slice::from_ref(volume));
            return format!(
                "deployment {other} already has data in the volume that replaces {name}; to share that data, \
                 declare the volume as external. {WITHOUT_NAME_HINT}"
            );
        }
    }
    let names = describe(volumes);
    let commands = remove_commands(view, spec, volumes);
    match volumes.iter().flat_map(|volume| other_writers(view, spec, volume)).next() {
        Some(other) => format!(
            "the deleted deployment {other} left data in the volume that replaces {names}; to reuse that data, \
             declare the volume as external. If you do not need it, delete it with {commands}"
        ),
        None => format!(
            "the cluster already has data from an earlier copy or deployment for {names}; if you do not need it, \
             delete it with {commands}"
        ),
    }
}

/// Asks which project owns these volumes. They were matched only by `name:`, so the rest of their project's data would
/// be left behind.
fn unknown_owner_message(volumes: &[ComposeVolume], request: &v1::ApplyRequest) -> String {
    format!(
        "Docker Compose created {}. If that project is another application, declare the volume as external or \
         change its `name:`. If it is this application, {}. Use the name from `docker compose ls --all` or, if this \
         error repeats, the earlier name shown above",
        describe_by_project(volumes),
        project_name_hint(request)
    )
}

pub(super) fn project_name_hint(request: &v1::ApplyRequest) -> &'static str {
    if request.is_second {
        "specify the project name with `-p NAME`"
    } else {
        "specify the project name with `-e COMPOSE_PROJECT_NAME=NAME`"
    }
}

/// Describes project volumes that match nothing in the spec, for example after a rename.
pub(super) fn unmatched_message(unmatched: &[ComposeVolume]) -> String {
    format!(
        "this project has Docker Compose data that no service would mount: {}. To migrate it, apply with \
         `--copy-compose-data` and the service and volume names that Compose used. To keep a renamed volume key, \
         set its `name:` to the old volume's name",
        describe(unmatched)
    )
}

/// Returns the reason why the apply must not proceed, if any. It depends on whether the user passed
/// `--copy-compose-data`, `--empty-compose-data` or neither.
pub(super) fn find_conflict(
    view: &View,
    spec: &DeploymentSpec,
    request: &v1::ApplyRequest,
    volumes: &[ComposeVolume],
) -> Option<String> {
    let select = |is_selected: &dyn Fn(&ComposeVolume, &v1::VolumeOnNode) -> bool| {
        let selected =
            volumes.iter().filter(|volume| volume.copy.as_ref().is_some_and(|copy| is_selected(volume, copy)));
        let selected = Vec::from_iter(selected.cloned());
        (!selected.is_empty()).then_some(selected)
    };
    if let Some(names) = select(&|volume, _| fixed_names::is_shared(view, spec, &volume.name)).as_deref().map(describe)
    {
        return Some(format!(
            "another deployment has used the Compose volume {names} and would keep using it; to share the volume, \
             declare it as external and pin its services to that node. {WITHOUT_NAME_HINT}"
        ));
    }
    let is_copied = |copy: &v1::VolumeOnNode| {
        let node = Hostname::new(&copy.host).ok().and_then(|host| Some(find_node(view, &host).ok()?.id));
        node.is_some_and(|node| view.copy_on(&copy.engine_name, node).is_some())
    };
    let existing_data_message = |selected: Vec<ComposeVolume>| existing_data_message(view, spec, &selected);
    let has_existing_data = |volume: &ComposeVolume, copy: &v1::VolumeOnNode| {
        !existing_data(view, spec, volume, &copy.engine_name).is_empty()
    };
    let projects = candidate_projects(spec, request);
    // If the user named the project or the node, it must have Compose volumes. Otherwise a typo in the name would start
    // the services on data that was copied earlier.
    let has_explicit_source = request.is_compose_project_chosen || !request.compose_node.is_empty();
    match request.compose_data() {
        ComposeData::Leave if view.version::<RevisionCounter>(spec.name.as_str()).is_some() => None,
        ComposeData::Leave => {
            select(&|volume, copy| is_copied(copy) || has_existing_data(volume, copy)).map(existing_data_message)
        }
        ComposeData::Unspecified => {
            // Report a conflict if another deployment has written to a volume with the same `name:`. Matching names do
            // not prove that the two projects used the same volume.
            if let Some(selected) =
                select(&|volume, _| is_matched_by_name(volume) && !other_writers(view, spec, volume).is_empty())
            {
                return Some(existing_data_message(selected));
            }
            let names = describe(&select(&|volume, copy| !has_existing_data(volume, copy))?);
            Some(format!(
                "these services have existing Docker Compose data: {names}. To migrate it, stop the Compose \
                 containers and apply with `--copy-compose-data`. To start with empty volumes, apply with \
                 `--empty-compose-data`. Neither option modifies the Compose volumes"
            ))
        }
        ComposeData::Copy if volumes.is_empty() && (has_explicit_source || !has_data(view, spec)) => Some(format!(
            "no node{} has volumes of the Compose project {}; if the project had a different name in Compose, {}",
            if request.compose_node.is_empty() { String::new() } else { format!(" named {}", request.compose_node) },
            projects.join(" or "),
            project_name_hint(request)
        )),
        ComposeData::Copy => {
            if let Some(foreign) = select(&|volume, _| !is_colocated_with_project(&projects, volumes, volume)) {
                return Some(unknown_owner_message(&foreign, request));
            }
            if let Some(names) =
                select(&|volume, _| has_duplicate_on_other_node(spec, volumes, volume)).as_deref().map(describe)
            {
                return Some(format!(
                    "this Docker Compose project exists on several nodes: {names}. Select the node to copy from \
                     with `--compose-node NODE`"
                ));
            }
            if let Some(names) = select(&|volume, _| volume.is_in_use).as_deref().map(describe) {
                let project = projects.iter().find(|name| volumes.iter().any(|volume| volume.project == **name));
                let project = project.map_or("NAME", String::as_str);
                return Some(format!(
                    "running containers are using {names}; run `docker compose -p {project} stop` first, and stop \
                     any other containers that use these volumes"
                ));
            }
            // Look for copies on other nodes too, because an earlier apply may have copied the volume from a different
            // node.
            let has_copy_on_other_node = |destination: &v1::VolumeOnNode| {
                let is_replaced = |copy: &VolumeCopy| {
                    let mut destinations = volumes.iter().filter_map(|volume| volume.copy.as_ref());
                    destinations.any(|destination| {
                        destination.engine_name == copy.volume && destination.host == node_name(view, copy.node)
                    })
                };
                view.copies_of(&destination.engine_name)
                    .any(|copy| copy.is_written && !copy.is_superseded() && !is_replaced(copy))
            };
            if let Some(selected) = select(&|volume, destination| {
                has_existing_data(volume, destination) || has_copy_on_other_node(destination)
            }) {
                return Some(existing_data_message(selected));
            }
            let names = describe(&select(&|_, copy| !request.dry_run && !is_copied(copy))?);
            Some(format!("these volumes have not been copied yet: {names}; apply again"))
        }
    }
}
