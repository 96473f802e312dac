//! Warns about the effect of scaling on a service's data, and rejects scaling that would split a database. Does no I/O.
//!
//! A volume name refers to a separate volume on each node. An additional replica therefore starts empty on another
//! node, or shares the files on the same node.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{
    ContainerSpec, Deployment, DeploymentSpec, Mount, Placeholder, Placement, Reschedule, ServiceName, ServiceSpec,
    UserError, VolumeCopy, Writer, is_data_path, repository_and_tag,
};

use crate::data::{node_name, written_copies};
use crate::databases::{is_database_directory, is_database_image};
use crate::error::{DuplicateDatabase, SplitDatabase};

/// A volume or a host path that a service writes to.
struct WritableData {
    /// Its name in messages.
    name: String,
    /// Its path in the container.
    target: String,
    kind: DataKind,
}

#[derive(PartialEq, Eq)]
enum DataKind {
    /// A volume with the same name for all replicas.
    Volume,
    Anonymous,
    /// A placeholder such as `{{ .Replica.Index }}` gives each replica its own volume or path.
    PerReplica,
    /// A host path, an external volume or a network share, which may be the same on all nodes.
    MaybeShared,
}

/// A service in a new revision.
struct ServiceUpdate<'a> {
    view: &'a View,
    spec: &'a DeploymentSpec,
    name: &'a ServiceName,
    service: &'a ServiceSpec,
}

/// Rejects a spec that adds a second replica to an existing single-replica database, or runs a second service on its
/// files.
///
/// Errors: `conflict`.
pub fn check_split_database(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    // `reschedule: always` declares the data disposable, like that of a cache.
    let keeps_data = |service: &ServiceSpec| service.reschedule != Reschedule::Always;
    for update in service_updates(view, spec)
        .filter(|update| keeps_data(update.service) && update.becomes_multi_replica() && update.exists())
    {
        let is_split = |data: &WritableData| data.kind != DataKind::PerReplica && update.is_database(data);
        if let Some(data) = update.written().into_iter().find(is_split) {
            return Err(SplitDatabase { service: update.name.clone(), data: data.name }.into());
        }
    }
    for update in service_updates(view, spec).filter(|update| update.copies().next().is_some()) {
        if let Some((other, data)) = update.new_duplicate(|other| keeps_data(update.service) || keeps_data(other)) {
            return Err(DuplicateDatabase { services: [other.clone(), update.name.clone()], data }.into());
        }
    }
    Ok(())
}

/// Returns the warnings for stateful services that this spec scales up, scales down, or runs twice on the same files.
pub fn scaling_warnings(view: &View, spec: &DeploymentSpec) -> Vec<String> {
    let warnings = |update: ServiceUpdate<'_>| {
        [update.scale_up_warning(), update.duplicate_warning()]
            .into_iter()
            .flatten()
            .chain(update.scale_down_warnings())
    };
    service_updates(view, spec).flat_map(warnings).collect()
}

fn service_updates<'a>(view: &'a View, spec: &'a DeploymentSpec) -> impl Iterator<Item = ServiceUpdate<'a>> {
    let services = spec.services.iter().filter(|(_, service)| service.job.is_none() && service.sandbox.is_none());
    services.map(move |(name, service)| ServiceUpdate { view, spec, name, service })
}

/// Returns the maximum number of replicas that a service can have, including after a `start` or through autoscaling.
fn max_replicas(service: &ServiceSpec) -> u32 {
    let (replicas, placement) = match &service.stopped {
        Some(stopped) => (stopped.replicas, &stopped.placement),
        None => (service.replicas, &service.placement),
    };
    if *placement == Placement::Global {
        return u32::MAX;
    }
    service.autoscale.as_ref().map_or(replicas, |autoscale| autoscale.max)
}

/// Returns the mount on which both services run the same database, regardless of which one has additional mounts.
fn duplicate_database_mount<'a>(first: &'a ServiceSpec, other: &'a ServiceSpec) -> Option<&'a Mount> {
    shared_database(first, other).or_else(|| shared_database(other, first))
}

/// Returns the mount that stores the database of `first`, if `other` runs the same database. A service with a different
/// command may be a client, such as a backup.
fn shared_database<'a>(first: &'a ServiceSpec, other: &ServiceSpec) -> Option<&'a Mount> {
    let invocation = |service: &ServiceSpec| {
        let ContainerSpec { image, entrypoint, command, .. } = &service.container;
        (repository_and_tag(image).0.to_owned(), entrypoint.clone(), command.clone())
    };
    let is_shared = |mount: &&Mount| other.container.mounts.contains(mount);
    let is_named = |mount: &&Mount| matches!(mount, Mount::Volume { .. } | Mount::Bind { .. });
    let written = || {
        let mounts = first.container.mounts.iter().filter(is_named);
        mounts.filter(|mount| mount.is_writable_state() && is_data_path(mount.target()))
    };
    // Two databases with separate data may share a directory for dumps. An anonymous volume may merely mask the default
    // directory.
    let mut explicit_mounts = other.container.mounts.iter().filter(|mount| !matches!(mount, Mount::Anonymous { .. }));
    let has_directory = explicit_mounts.any(|mount| is_database_directory(mount.target()));
    let shares_all =
        is_database_image(&first.container.image) && !has_directory && written().all(|mount| is_shared(&mount));
    let directory = written().filter(is_shared).find(|mount| is_database_directory(mount.target()));
    let mount = directory.or_else(|| written().next().filter(|_| shares_all));
    mount.filter(|_| max_replicas(first) > 0 && max_replicas(other) > 0 && invocation(first) == invocation(other))
}

impl ServiceUpdate<'_> {
    /// Returns an earlier service in the spec that runs the same database on the same volume, unless that is already
    /// the case in the active revision.
    fn new_duplicate(&self, is_relevant: impl Fn(&ServiceSpec) -> bool) -> Option<(&ServiceName, String)> {
        let was_duplicate = |name: &ServiceName| {
            let other = self.view.active_spec(&self.spec.name).and_then(|active| active.services.get(name));
            self.active().zip(other).is_some_and(|(own, other)| duplicate_database_mount(own, other).is_some())
        };
        service_updates(self.view, self.spec).take_while(|other| other.name != self.name).find_map(|other| {
            let mount = duplicate_database_mount(self.service, other.service)
                .filter(|_| is_relevant(other.service) && !was_duplicate(other.name))?;
            let source = match mount {
                Mount::Volume { source, .. } => self.spec.engine_volume(source),
                Mount::Bind { source, .. } => source.clone(),
                Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => return None,
            };
            let has_service_placeholder =
                Placeholder::find(&source).any(|(_, found)| matches!(found, Placeholder::Service | Placeholder::Id));
            let data = self.written().into_iter().find(|data| data.target == mount.target())?;
            (!has_service_placeholder).then_some((other.name, data.name))
        })
    }

    fn duplicate_warning(&self) -> Option<String> {
        let (other, data) = self.new_duplicate(|_| true)?;
        Some(format!(
            "{other} and {} run the same database on {data}, which will corrupt it; give each service its own volume",
            self.name
        ))
    }

    fn active(&self) -> Option<&ServiceSpec> {
        self.view.active_spec(&self.spec.name)?.services.get(self.name)
    }

    fn copies(&self) -> impl Iterator<Item = &VolumeCopy> {
        written_copies(self.view, self.spec, self.name)
    }

    fn exists(&self) -> bool {
        self.active().is_some_and(|active| max_replicas(active) > 0) || self.copies().next().is_some()
    }

    fn becomes_multi_replica(&self) -> bool {
        if max_replicas(self.service) <= 1 {
            return false;
        }
        match self.active().map(max_replicas) {
            Some(before @ 1..) => before == 1,
            // The service is returning from 0 replicas, a rename or a deletion.
            Some(0) | None => {
                let writers =
                    self.copies().flat_map(|copy| copy.writers.iter().map(|writer| (copy.node, writer.number)));
                BTreeSet::from_iter(writers).len() <= 1
            }
        }
    }

    fn written(&self) -> Vec<WritableData> {
        let data_of = |mount: &Mount| {
            let (name, kind) = match mount {
                Mount::Volume { source, .. } => {
                    let kind = match Placeholder::varies_by_replica(&self.spec.engine_volume(source)) {
                        true => DataKind::PerReplica,
                        false if self.spec.is_self_contained_volume(source) => DataKind::Volume,
                        false => DataKind::MaybeShared,
                    };
                    (format!("volume {}", self.spec.volume_source(source)), kind)
                }
                Mount::Bind { source, .. } if is_data_path(source) => {
                    let kind = if Placeholder::varies_by_replica(source) {
                        DataKind::PerReplica
                    } else {
                        DataKind::MaybeShared
                    };
                    (format!("host path {source}"), kind)
                }
                Mount::Anonymous { .. } => return Some(anonymous_volume(mount.target())),
                Mount::Bind { .. } | Mount::Tmpfs(_) | Mount::Project(_) => return None,
            };
            Some(WritableData { name, target: mount.target().to_owned(), kind })
        };
        let mounts = self.service.container.mounts.iter().filter(|mount| mount.is_writable_state());
        let mut written = Vec::from_iter(mounts.filter_map(data_of));
        // Volumes that the image declares are known only from the records.
        for copy in self.copies().filter(|copy| !copy.is_file() && !copy.writers.is_empty()) {
            let path = copy.owner().map(|owner| owner.data.path());
            let is_new = |path: &&str| written.iter().all(|known| known.target != *path);
            written.extend(path.filter(is_new).map(anonymous_volume));
        }
        written
    }

    fn is_database(&self, data: &WritableData) -> bool {
        // A per-replica volume indicates that the database replicates itself, and that its other mounts hold sockets or
        // scripts.
        let is_replicated = self.written().iter().any(|other| other.kind == DataKind::PerReplica);
        is_database_directory(&data.target) || (is_database_image(&self.service.container.image) && !is_replicated)
    }

    fn scale_up_warning(&self) -> Option<String> {
        let grows_further =
            self.active().map(max_replicas).is_some_and(|before| before > 1 && max_replicas(self.service) > before);
        if !self.becomes_multi_replica() && !grows_further {
            return None;
        }
        let (name, exists) = (self.name, self.exists());
        let is_global = max_replicas(self.service) == u32::MAX;
        let is_replicated =
            self.service.container.volumes().any(|key| crate::replication::is_replicated(self.view, self.spec, key));
        let warning = |data: WritableData| {
            let data_name = &data.name;
            let is_database = self.is_database(&data);
            match data.kind {
                // All replicas run on the primary's node.
                DataKind::Volume if !is_database && is_replicated => None,
                DataKind::Volume | DataKind::MaybeShared if is_database && !exists && !is_global => Some(format!(
                    "service {name} can run several replicas of a database, but JACO does not replicate {data_name}. \
                     Replicas on different nodes will have different data, and replicas on the same node can corrupt \
                     the files that they share. Run one replica or, if the database handles replication itself, give \
                     each replica its own volume with a `name:` that contains `{{{{ .Replica.Index }}}}`"
                )),
                // A new global service, or a new service with placeholders or anonymous volumes, is designed to have
                // separate data per replica.
                DataKind::PerReplica | DataKind::Anonymous | DataKind::MaybeShared if !exists => None,
                DataKind::Volume if !exists && is_global => None,
                DataKind::PerReplica if grows_further => None,
                DataKind::PerReplica | DataKind::Anonymous => Some(format!(
                    "each new replica of {name} starts with no data in {data_name}; JACO does not copy data between \
                     replicas"
                )),
                DataKind::Volume if is_database => Some(format!(
                    "replicas of {name} on the same node use the same files in {data_name}, which corrupts a database. \
                     On any other node, the volume starts empty, and JACO does not copy data between nodes"
                )),
                DataKind::Volume => Some(format!(
                    "the replicas of {name} share {data_name} only if they run on the same node. On any other node, the \
                     volume starts empty, and JACO does not copy data between nodes"
                )),
                DataKind::MaybeShared => Some(format!(
                    "all replicas of {name} write to {data_name}; unless it is a network share, each node has different \
                     files there"
                )),
            }
        };
        self.written().into_iter().find_map(warning)
    }

    /// Returns the warnings for scaling down. Scaling to 0 causes none, because the service then has no clients that
    /// could miss the data.
    fn scale_down_warnings(&self) -> Vec<String> {
        let (after, before) = (max_replicas(self.service), self.active().map_or(0, max_replicas));
        if after == 0 || after >= before {
            return Vec::new();
        }
        let is_removed = |writer: &Writer| writer.service == *self.name && (after..before).contains(&writer.number);
        let is_left_behind = |copy: &&VolumeCopy| {
            !copy.is_external()
                && copy.writers.iter().any(is_removed)
                && copy.writers.iter().all(|writer| writer.number >= after)
        };
        let warning = |copy: &VolumeCopy| {
            let (volume, host) = (copy.name(), node_name(self.view, copy.node));
            let how_to_read = match can_open_unused_copy(self.spec, copy) {
                true => format!(". To copy the data back, run `jaco volume open {volume} --node {host} --as NAME`"),
                false => String::new(),
            };
            format!(
                "no replica of {} will see the data in {volume} on {host}; the data stays there and is reused when \
                 you scale up{how_to_read}",
                self.name
            )
        };
        self.copies().filter(is_left_behind).map(warning).collect()
    }
}

/// Whether scaling down has removed all replicas that write to a copy (a volume on one node). A service with 0 replicas
/// counts as stopped, so its first replica is not considered removed.
pub fn is_scaled_down(view: &View, copy: &VolumeCopy) -> bool {
    let is_removed = |writer: &Writer| {
        let current = view.get::<Deployment>(writer.deployment.as_str()).zip(view.current_writer(writer, copy));
        current.is_some_and(|(deployment, service)| {
            let stopped = service.stopped.as_ref().map(|stopped| stopped.replicas);
            writer.number >= stopped.unwrap_or_else(|| deployment.replicas_of(&writer.service, service)).max(1)
        })
    };
    !copy.writers.is_empty() && copy.writers.iter().all(is_removed)
}

/// Whether `jaco volume open`, which starts a second deployment on a copy, would mount this one, whose replicas were
/// removed by scaling down. A per-replica volume cannot be opened, because no remaining replica mounts it.
pub fn can_open_unused_copy(spec: &DeploymentSpec, copy: &VolumeCopy) -> bool {
    spec.volumes.keys().any(|key| spec.is_self_contained_volume(key) && spec.engine_volume(key) == copy.volume)
}

fn anonymous_volume(path: &str) -> WritableData {
    WritableData { name: format!("the anonymous volume at {path}"), target: path.to_owned(), kind: DataKind::Anonymous }
}
