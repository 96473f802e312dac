//! Builds the apply warnings for services that share a volume or a host path, or that may leave their data behind.
//! Does no I/O.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, Mount, Placeholder, Placement, ReplicaDesired, ReplicaRole, Reschedule, ServiceName, ServiceSpec,
    paths_overlap,
};

use crate::affinity::groups;
use crate::data::{foreign_writers, is_bound_by_paths, node_name};

/// Returns the warnings for a spec. Warnings that depend only on the spec, not on the cluster state, are shown only
/// once, so they are omitted if they also apply to the active revision.
pub fn shared_data_warnings(view: &View, spec: &DeploymentSpec) -> Vec<String> {
    let active_warnings = view.active_spec(&spec.name).map(manifest_warnings).unwrap_or_default();
    let new = manifest_warnings(spec)
        .into_iter()
        .filter(|(subject, _)| active_warnings.iter().all(|(old, _)| old != subject));
    new.map(|(_, warning)| warning)
        .chain(split_path_warnings(view, spec))
        .chain(foreign_path_warnings(view, spec))
        .collect()
}

/// Returns a host path that both services mount and at least one of them writes to.
fn shared_path<'a>(first: &'a ServiceSpec, other: &ServiceSpec) -> Option<&'a str> {
    let mut shared = first.data_paths().filter(|(own, writes)| {
        other.data_paths().any(|(path, other_writes)| (*writes || other_writes) && paths_overlap(own, path))
    });
    shared.next().map(|(path, _)| path)
}

type Service<'a> = (&'a ServiceName, &'a ServiceSpec);

/// Returns each pair of services that share a host path, with that path. Global services are omitted, because they run
/// on every node and are never separated from the other service.
fn path_sharing_pairs(spec: &DeploymentSpec) -> Vec<(Service<'_>, Service<'_>, &str)> {
    let binds =
        |(_, service): &Service<'_>| service.placement != Placement::Global && service.data_paths().next().is_some();
    let services = Vec::from_iter(spec.services.iter().filter(binds));
    let all = services
        .iter()
        .flat_map(|first| services.iter().filter(|other| first.0 < other.0).map(|other| (*first, *other)));
    all.filter_map(|(first, other)| Some((first, other, shared_path(first.1, other.1)?))).collect()
}

/// Returns the warnings that depend only on the spec, each with a key that identifies what it is about.
fn manifest_warnings(spec: &DeploymentSpec) -> Vec<(String, String)> {
    let mut warnings = Vec::new();
    for ((name, first), (other_name, other), path) in path_sharing_pairs(spec) {
        let on_same_hosts = !first.placement.is_automatic() && first.placement == other.placement;
        let uses_network_share =
            [first, other].iter().all(|service| service.placement.is_automatic() && !is_bound_by_paths(service));
        if !(on_same_hosts || uses_network_share || (is_bound_by_paths(first) && is_bound_by_paths(other))) {
            let text = format!(
                "{name} and {other_name} share {path}, but `hosts` or `reschedule: always` may place them on \
                 different nodes, where they would see different files; give both services the same setting"
            );
            warnings.push((format!("{name} {other_name}"), text));
        }
    }
    let groups = groups(spec, true);
    for (name, service) in spec.services.iter().filter(|(_, service)| service.placement.is_automatic()) {
        let may_have_multiple_replicas = service.replicas > 1 || service.autoscale.is_some();
        if !may_have_multiple_replicas {
            continue;
        }
        let Some(group) = groups.get(name) else { continue };
        let mut others = spec.services.iter().filter(|(other, _)| *other != name && groups.get(other) == Some(group));
        let cause = others.find_map(|(other_name, other)| {
            let volume = service.container.volumes().find(|key| spec.mounts_volume(other, &spec.engine_volume(key)));
            Some((volume.map(|key| spec.volume_source(key)).or_else(|| shared_path(service, other))?, other_name))
        });
        let Some((data, other)) = cause else { continue };
        let text = format!(
            "all replicas of {name} run on one node, because the service shares {data} with {other}; to spread \
             them, store that data in a database or an object store, or bind-mount a network share and set \
             `reschedule: always`"
        );
        warnings.push((name.to_string(), text));
    }
    warnings.extend(spec.services.iter().filter_map(|service| node_named_data_warning(spec, service)));
    warnings.extend(spec.services.iter().flat_map(|service| disposable_volume_warnings(spec, service)));
    warnings
}

/// Warns about a volume or host path whose name contains `{{ .Node.Hostname }}` but not the replica index. Two replicas
/// on the same node would share it.
fn node_named_data_warning(spec: &DeploymentSpec, (name, service): Service<'_>) -> Option<(String, String)> {
    let has_multiple_replicas = service.replicas > 1 || service.autoscale.is_some();
    if !has_multiple_replicas
        || !service.placement.is_automatic()
        || service.node_rules.max_replicas_per_node == Some(1)
    {
        return None;
    }
    let mut written = service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only: false, subpath: None, .. } => Some(spec.volume_source(source)),
        Mount::Bind { source, read_only: false, .. } => Some(source.as_str()),
        Mount::Volume { .. } | Mount::Bind { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => {
            None
        }
    });
    let has_node = |data: &str| Placeholder::find(data).any(|(_, found)| found == Placeholder::Node);
    let data = written.find(|data| has_node(data) && !Placeholder::varies_by_replica(data))?;
    let text = format!(
        "if replicas of {name} end up on the same node, for example after a drain or a node failure, they all write \
         to {data}, which would corrupt a database; add `{{{{ .Replica.Index }}}}` to that name, or set \
         `max_replicas_per_node: 1`"
    );
    Some((format!("{name} shared-on-node"), text))
}

/// Warns about each volume that a replica with `reschedule: always` loses when it is rescheduled. Network shares are
/// exempt, because they are the same on all nodes.
fn disposable_volume_warnings(spec: &DeploymentSpec, (name, service): Service<'_>) -> Vec<(String, String)> {
    if service.reschedule != Reschedule::Always || service.placement == Placement::Global {
        return Vec::new();
    }
    let written = service.container.mounts.iter().filter_map(|mount| match mount {
        Mount::Volume { source, read_only: false, .. } if spec.is_self_contained_volume(source) => {
            Some(format!("{}/{}", spec.name, spec.volume_source(source)))
        }
        Mount::Anonymous { .. } => Some(format!("its anonymous volume at {}", mount.target())),
        Mount::Project(file) if !file.read_only => Some(format!("its copy of {}", file.source)),
        Mount::Volume { .. } | Mount::Bind { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    });
    let warning = |volume| {
        let text = format!(
            "{name} has `reschedule: always`: if its node is down or drained, it restarts on another node without \
             the data in {volume}"
        );
        (format!("{name} {volume}"), text)
    };
    written.map(warning).collect()
}

/// Warns about services that share a host path but run on different nodes, because running replicas are not rescheduled
/// for a shared path.
fn split_path_warnings(view: &View, spec: &DeploymentSpec) -> Vec<String> {
    let hosts = |name: &ServiceName| -> BTreeSet<&str> {
        let replicas = view.list_prefix::<ReplicaDesired>(spec.name.as_str());
        let own = replicas.filter(|replica| replica.deployment == spec.name && replica.service == *name);
        own.filter(|replica| replica.role == ReplicaRole::Current).map(|replica| replica.hostname.as_str()).collect()
    };
    let mut warnings = Vec::new();
    for ((name, first), (other_name, other), path) in path_sharing_pairs(spec) {
        let first_hosts = hosts(name);
        let second_hosts = hosts(other_name);
        if is_bound_by_paths(first)
            && is_bound_by_paths(other)
            && !first_hosts.is_empty()
            && !second_hosts.is_empty()
            && first_hosts != second_hosts
        {
            let [first_hosts, second_hosts] = [first_hosts, second_hosts].map(|hosts| Vec::from_iter(hosts).join(", "));
            warnings.push(format!(
                "{name} runs on {first_hosts} and {other_name} runs on {second_hosts}, so each has its own {path}; \
                 JACO does not move running replicas to co-locate them, so merge the files on one node and pin both \
                 services to it"
            ));
        }
    }
    warnings
}

/// Warns about replicas that are placed according to another deployment's host path. The warning appears when a service
/// gains the bind mount or a second replica.
fn foreign_path_warnings(view: &View, spec: &DeploymentSpec) -> Vec<String> {
    let has_multiple_replicas =
        |service: &ServiceSpec| is_bound_by_paths(service) && (service.replicas > 1 || service.autoscale.is_some());
    let warning = |(name, service): Service<'_>| {
        let before = view
            .active_spec(&spec.name)
            .and_then(|active| active.services.get(name))
            .filter(|before| has_multiple_replicas(before));
        let is_new = |path: &str| before.is_none_or(|before| before.data_paths().all(|(old_path, _)| old_path != path));
        let mut new_paths = service.data_paths().filter(|(path, _)| is_new(path));
        let (path, (writer, node)) =
            new_paths.find_map(|(path, _)| Some((path, foreign_writers(view, spec, (name, path)).next()?)))?;
        Some(format!(
            "replicas of {name} are scheduled on {}, because the service bind-mounts {path} and {}/{} writes to it \
             there; if each node has its own files there, or all nodes see the same network share, set `reschedule: \
             always`",
            node_name(view, node),
            writer.deployment,
            writer.service
        ))
    };
    spec.services.iter().filter(|(_, service)| has_multiple_replicas(service)).filter_map(warning).collect()
}
