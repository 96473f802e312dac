//! Warns about the data that a failover would lose although its volume is replicated, and the services that it would
//! leave behind.

use jaco_state::View;
use jaco_types::{DeploymentSpec, Mount, Placement, Reschedule, ServiceName, ServiceSpec, VolumeName};

use super::group::placement;
use super::settings::is_replicated;
use crate::data::anonymous;
use crate::databases::{image_name, is_database_directory, is_database_image};

/// Arguments that make PostgreSQL, MySQL or MariaDB acknowledge a commit before it is on disk.
const UNSAFE_ARGUMENTS: [&str; 4] =
    ["fsync=off", "synchronous_commit=off", "innodb_flush_log_at_trx_commit=0", "innodb_flush_log_at_trx_commit=2"];

/// Returns the warnings for an apply of this spec.
pub fn warnings(view: &View, spec: &DeploymentSpec) -> Vec<String> {
    let replicated = Vec::from_iter(spec.volumes.keys().filter(|key| is_replicated(view, spec, key)));
    let unlisted =
        replicated.iter().filter(|key| spec.replication_of(key).is_none() && spec.is_self_contained_volume(key));
    let mut warnings = Vec::from_iter(unlisted.map(|key| {
        let name = spec.volume_source(key);
        format!(
            "volume {name} stays replicated, although jaco.yaml does not list it; to turn that off, set `copies: 1`"
        )
    }));
    for (name, service) in spec.services.iter().filter(|(_, service)| service.job.is_none()) {
        if !replicated.is_empty() && !service.container.volumes().any(|key| replicated.contains(&key)) {
            warnings.extend(stays_on_node(view, spec, (name, service)));
        }
        let mut written = service.container.mounts.iter().filter_map(|mount| match mount {
            Mount::Volume { source, target, read_only: false, .. } => Some((source, target.as_str())),
            Mount::Volume { .. }
            | Mount::Bind { .. }
            | Mount::Anonymous { .. }
            | Mount::Tmpfs(_)
            | Mount::Project(_) => None,
        });
        let Some(mount) = written.find(|(key, _)| replicated.contains(key)) else { continue };
        warnings.extend(unsynced_writes(view, spec, (name, service), mount));
        for (_, copy) in anonymous::copies_for(view, spec, name).into_iter().filter(|(_, copy)| copy.is_written) {
            let data = copy.name();
            warnings.push(format!("{data} is not replicated, so {name} starts without that data after a failover"));
        }
    }
    warnings
}

/// A database image declares an anonymous volume, of which there is no record before its first start.
fn stays_on_node(view: &View, spec: &DeploymentSpec, (name, service): (&ServiceName, &ServiceSpec)) -> Option<String> {
    let has_tmpfs = service.container.mounts.iter().any(|mount| matches!(mount, Mount::Tmpfs(_)));
    let has_anonymous_volume = (is_database_image(&service.container.image) && !has_tmpfs)
        || !anonymous::copies_for(view, spec, name).is_empty();
    let is_pinned = service.reschedule == Reschedule::Auto && (service.is_stateful() || has_anonymous_volume);
    (is_pinned && *placement(service) != Placement::Global).then(|| {
        format!(
            "{name} stores data on its node, so it does not fail over; give it a replicated volume, or set \
             `reschedule: always` for it in jaco.yaml if its data is disposable"
        )
    })
}

fn unsynced_writes(
    view: &View,
    spec: &DeploymentSpec,
    (name, service): (&ServiceName, &ServiceSpec),
    (key, target): (&VolumeName, &str),
) -> Option<String> {
    let container = &service.container;
    let words = container.entrypoint.iter().chain(&container.command).flatten();
    let arguments = Vec::from_iter(words.map(|word| word.to_lowercase().replace('-', "_"))).join(" ");
    let record = view.replicated(&spec.engine_volume(key));
    let is_sync = spec.replication_of(key).map_or(record.is_some_and(|record| record.is_sync), |wanted| wanted.sync);
    if ["redis", "valkey", "keydb"].contains(&image_name(&container.image)) {
        let is_durable = arguments.contains("appendonly yes") && (is_sync || arguments.contains("appendfsync always"));
        return (!is_durable).then(|| {
            format!(
                "{name} keeps recent writes only in memory, so a failover loses them; add `--appendonly yes \
                 --appendfsync always` to its command, unless its configuration file has these settings. If it \
                 has data, first run `redis-cli config set appendonly yes` in it, or it starts empty"
            )
        });
    }
    if let Some(argument) = UNSAFE_ARGUMENTS.into_iter().find(|argument| arguments.contains(argument)) {
        return Some(format!("with {argument}, a failover loses the latest commits of {name}; remove that argument"));
    }
    // The advice does not apply to every application, so it is given only once.
    let is_database = is_database_image(&container.image) || is_database_directory(target);
    (record.is_none() && !is_sync && !is_database).then(|| {
        format!(
            "a failover loses what {name} has written to {} in the last second without calling fsync; for uploads and \
             SQLite, set `sync: true` for the volume",
            spec.volume_source(key)
        )
    })
}
