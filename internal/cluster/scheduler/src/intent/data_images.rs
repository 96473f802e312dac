//! Compares the old and new images of a stateful service. Does no I/O.
//!
//! On its first start, a new database version upgrades or rejects the existing files, and a rollback does not undo an
//! upgrade. An image that declares its volume at a different path starts empty.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ImageConfig, ImageSource, Mount, PullPolicy, Reschedule, ServiceName, ServiceSpec, VolumeCopy,
    is_data_path, repository_and_tag,
};

use crate::data::written_copies;
use crate::databases::{is_database_directory, is_database_image};

/// The image configuration for each digest, or the reason why it is unknown.
pub type ImageConfigs = BTreeMap<String, Result<ImageConfig, String>>;

/// The environment variables in which the official images declare their version, each with the number of version
/// components that determine the data format.
const VERSION_VARIABLES: [(&str, usize); 10] = [
    ("PG_MAJOR", 2),
    ("MYSQL_VERSION", 2),
    ("MARIADB_VERSION", 2),
    ("MONGO_VERSION", 2),
    ("REDIS_VERSION", 1),
    ("VALKEY_VERSION", 1),
    ("RABBITMQ_VERSION", 2),
    ("CASSANDRA_VERSION", 1),
    ("INFLUXDB_VERSION", 1),
    ("COUCHDB_VERSION", 1),
];

/// The environment variables that set a database's data directory.
const DATA_DIRECTORY_VARIABLES: [&str; 3] = ["PGDATA", "ETCD_DATA_DIR", "RABBITMQ_MNESIA_BASE"];

/// Why a new image may not work with the old image's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DataRisk {
    MajorVersion { variable: &'static str, old: String, new: String },
    VolumePaths { old: Vec<String>, new: Vec<String> },
    DataDirectory { variable: &'static str },
    Unknown { reason: String },
}

impl fmt::Display for DataRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join_paths =
            |volume_paths: &[String]| if volume_paths.is_empty() { "none".to_owned() } else { volume_paths.join(", ") };
        match self {
            DataRisk::MajorVersion { variable, old, new } => write!(
                f,
                "the new image changes the major version from {old} to {new} ({variable}), and a rollback does not \
                 restore the data"
            ),
            DataRisk::VolumePaths { old, new } => write!(
                f,
                "the new image changes the volume paths from {} to {}, so the service may start empty",
                join_paths(old),
                join_paths(new)
            ),
            DataRisk::DataDirectory { variable } => {
                write!(f, "the new image changes {variable}, so the service may start empty")
            }
            DataRisk::Unknown { reason } => write!(f, "the new image could not be compared with the old one: {reason}"),
        }
    }
}

/// Returns the service in the active revision whose data this service takes over: the one with the same name, or a
/// renamed one with the same volume.
pub(crate) fn predecessor<'v>(
    view: &'v View,
    spec: &DeploymentSpec,
    name: &ServiceName,
) -> Option<Cow<'v, ServiceSpec>> {
    let active = view.active_spec(&spec.name)?;
    let is_renamed = |(old, _): &(&ServiceName, &ServiceSpec)| {
        !spec.services.contains_key(*old)
            && written_copies(view, spec, name).any(|copy| view.has_data_in(active, old, &copy.volume))
    };
    let (name, before) = active.services.get_key_value(name).or_else(|| active.services.iter().find(is_renamed))?;
    Some(view.with_late_pin((&spec.name, name), before))
}

/// Returns a service's spec in the active revision, with its pinned digest, if it has data that the new revision takes
/// over.
pub(crate) fn stateful_predecessor<'v>(
    view: &'v View,
    spec: &DeploymentSpec,
    name: &ServiceName,
) -> Option<Cow<'v, ServiceSpec>> {
    let (before, service) = (predecessor(view, spec, name)?, spec.services.get(name)?);
    let is_own = |copy: &VolumeCopy| copy.is_written && !copy.writers.is_empty() && copy.belongs_to_service(spec, name);
    let has_anonymous = || service.reschedule != Reschedule::Always && view.list::<VolumeCopy>().any(is_own);
    let has_data = service.job.is_none() && service.sandbox.is_none() && (service.keeps_data() || has_anonymous());
    has_data.then_some(before)
}

/// Whether a stateful service appears to be a database.
pub(crate) fn is_database(service: &ServiceSpec, configs: &ImageConfigs) -> bool {
    let config = service.container.pinned_digest().and_then(|pin| configs.get(pin)?.as_ref().ok());
    let declares_version =
        |config| VERSION_VARIABLES.into_iter().any(|(variable, parts)| version(config, variable, parts).is_some());
    is_database_image(&service.container.image)
        || service.container.mounts.iter().any(|mount| is_database_directory(mount.target()))
        || config.is_some_and(declares_version)
}

pub(crate) fn data_risk(configs: &ImageConfigs, old: &str, new: &str) -> Option<DataRisk> {
    let config = |digest: &str| match configs.get(digest) {
        Some(Ok(config)) => Ok(config),
        Some(Err(reason)) => Err(DataRisk::Unknown { reason: reason.clone() }),
        None => Err(DataRisk::Unknown { reason: "the service changed in the meantime".to_owned() }),
    };
    let (old, new) = match (config(old), config(new)) {
        (Ok(old), Ok(new)) => (old, new),
        (Err(unknown), _) | (_, Err(unknown)) => return Some(unknown),
    };
    let version_risk = |(variable, parts): (&'static str, usize)| {
        let (old, new) = (version(old, variable, parts)?, version(new, variable, parts)?);
        (old != new).then_some(DataRisk::MajorVersion { variable, old, new })
    };
    let (old_paths, new_paths) = (volume_paths(old), volume_paths(new));
    let path_risk = (old_paths != new_paths).then_some(DataRisk::VolumePaths { old: old_paths, new: new_paths });
    let has_changed = |variable: &&str| env_value(old, variable) != env_value(new, variable);
    let directory_risk =
        || DATA_DIRECTORY_VARIABLES.into_iter().find(has_changed).map(|variable| DataRisk::DataDirectory { variable });
    // Report a possible empty start first, because it is harder to notice than a new version.
    path_risk.or_else(directory_risk).or_else(|| VERSION_VARIABLES.into_iter().find_map(version_risk))
}

fn env_value<'c>(config: &'c ImageConfig, variable: &str) -> Option<&'c str> {
    config.environment.iter().find_map(|entry| entry.strip_prefix(variable)?.strip_prefix('='))
}

/// Returns the leading components of a version such as `17`, `8.4.3-1.el9` or `1:11.4.2+maria~ubu2404`.
fn version(config: &ImageConfig, variable: &str, parts: usize) -> Option<String> {
    let env_value = env_value(config, variable)?;
    let without_epoch = env_value.split_once(':').map_or(env_value, |(_, rest)| rest);
    let numbers = without_epoch.split(|letter: char| !letter.is_ascii_digit()).take(parts);
    Some(Vec::from_iter(numbers.map(|number| format!("{number:.9}"))).join("."))
}

/// Returns the image's volume paths, truncated because this untrusted text is included in a message.
fn volume_paths(config: &ImageConfig) -> Vec<String> {
    const MAX_PATHS: usize = 16;
    let shown = |path: &String| format!("{:.200}", path.trim_end_matches('/').escape_debug().to_string());
    config.volumes.iter().take(MAX_PATHS).map(shown).collect()
}

/// A notice that a stateful service gets a different image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageChange {
    /// The notice, as one line.
    pub text: String,
    /// Whether the new image may be incompatible with the data.
    pub is_risky: bool,
}

/// Returns the old and new specs of each stateful service whose pinned digest differs from the active one.
pub fn changed_images(view: &View, spec: &DeploymentSpec) -> Vec<ServiceSpec> {
    let pair = |(name, service): (&ServiceName, &ServiceSpec)| {
        let before = stateful_predecessor(view, spec, name)?;
        (before.container.pinned_digest()? != service.container.pinned_digest()?)
            .then(|| [before.into_owned(), service.clone()])
    };
    spec.services.iter().filter_map(pair).flatten().collect()
}

/// Whether a service is a database whose data is not declared disposable and whose tag, such as `latest`, will
/// eventually point to another major version.
pub(crate) fn has_floating_version(service: &ServiceSpec) -> bool {
    let image = &service.container.image;
    let is_version = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
    // Postgres extension images have tags such as `pg16` and `latest-pg16`.
    let has_version = image.contains('@') || repository_and_tag(image).1.split("pg").any(is_version);
    !has_version && is_database_image(image) && service.job.is_none() && service.reschedule != Reschedule::Always
}

/// Returns the warning for a database with a floating tag that is recreated on its existing data, or that will have no
/// pinned digest.
fn unknown_version_warning(view: &View, spec: &DeploymentSpec, name: &ServiceName) -> Option<String> {
    let service = spec.services.get(name).filter(|service| has_floating_version(service))?;
    let image = &service.container.image;
    // Ignore a volume that was imported from Docker Compose. No replica has written to it yet, and its service keeps
    // its image.
    let has_data = || written_copies(view, spec, name).any(|copy| !copy.writers.is_empty());
    if predecessor(view, spec, name).is_none() && has_data() {
        return Some(format!(
            "{name} starts on existing data, and {image} may be a different major version than the one that wrote \
             the data; specify the version in the tag"
        ));
    }
    (service.pull_policy == PullPolicy::Missing && service.container.pinned_digest().is_none()).then(|| {
        format!(
            "{name} has no pinned digest, so after a move or a restore, {image} may be a different major version \
             than the one that wrote its data; specify the version in the tag"
        )
    })
}

/// Returns the warning for a service that mounts its data at a different path, or whose data directory setting changed.
fn data_path_warning(view: &View, spec: &DeploymentSpec, name: &ServiceName) -> Option<String> {
    let before = stateful_predecessor(view, spec, name)?;
    let (old, new) = (&before.container, &spec.services.get(name)?.container);
    let is_same_data = |one: &Mount, other: &Mount| match (one, other) {
        (Mount::Volume { source, .. }, Mount::Volume { source: other, .. }) => source == other,
        (Mount::Bind { source, .. }, Mount::Bind { source: other, .. }) => source == other && is_data_path(source),
        (
            Mount::Volume { .. } | Mount::Bind { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_),
            _,
        ) => false,
    };
    let mount_change = |old: &Mount| {
        let mut same = new.mounts.iter().filter(|new| is_same_data(old, new));
        let is_kept = same.clone().any(|new| Path::new(new.target()) == Path::new(old.target()));
        let moved = same.next().filter(|_| old.is_writable_state() && !is_kept)?;
        Some(format!("moves the data mount from {} to {}", old.target(), moved.target()))
    };
    let has_changed = |variable: &&str| old.environment.get(*variable) != new.environment.get(*variable);
    let variable_change =
        || DATA_DIRECTORY_VARIABLES.into_iter().find(has_changed).map(|variable| format!("changes {variable}"));
    let change = old.mounts.iter().find_map(mount_change).or_else(variable_change)?;
    Some(format!("{name} {change}, so it may not find its files and may start empty; no files are deleted"))
}

/// Returns the image change notices for a spec whose digests are pinned.
pub fn image_changes(view: &View, spec: &DeploymentSpec, configs: &ImageConfigs) -> Vec<ImageChange> {
    let change = |(name, service): (&ServiceName, &ServiceSpec)| {
        let before = stateful_predecessor(view, spec, name)?;
        let (old, new) = (&before.container, &service.container);
        let data_risk = match (old.pinned_digest(), new.pinned_digest()) {
            (Some(old), Some(new)) if old == new => return None,
            (Some(old), Some(new)) => data_risk(configs, old, new),
            // A dry run has not built the image yet.
            (_, None) if service.image_source == ImageSource::Cluster => return None,
            (None, None) if old.image == new.image => return None,
            (None, _) | (_, None) => {
                Some(DataRisk::Unknown { reason: "one of the images has no pinned digest".to_owned() })
            }
        };
        let verb = if new.pinned_digest().is_some() { "gets" } else { "may get" };
        let summary = format!("{name} has data and {verb} a different image for {}", new.image);
        let text = data_risk.as_ref().map_or(summary.clone(), |data_risk| format!("{summary}; {data_risk}"));
        Some(ImageChange { text, is_risky: data_risk.is_some() })
    };
    let warnings = spec
        .services
        .keys()
        .flat_map(|name| [unknown_version_warning(view, spec, name), data_path_warning(view, spec, name)]);
    let warnings = warnings.flatten().map(|text| ImageChange { text, is_risky: true });
    spec.services.iter().filter_map(change).chain(warnings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_format_or_another_volume_path_is_a_hazard() {
        let data_risk = |[old, new]: [(&str, &str); 2]| {
            let config = |(entry, volume): (&str, &str)| {
                Ok(ImageConfig { environment: vec!["PATH=/bin".into(), entry.into()], volumes: [volume.into()].into() })
            };
            let configs = ImageConfigs::from([("old".into(), config(old)), ("new".into(), config(new))]);
            data_risk(&configs, "old", "new").map(|data_risk| data_risk.to_string()).unwrap_or_default()
        };
        for (old, new, expected) in [
            ("PG_MAJOR=16", "PG_MAJOR=17", "from 16 to 17"),
            ("PG_MAJOR=9.5", "PG_MAJOR=9.6", "from 9.5 to 9.6"),
            ("MYSQL_VERSION=8.0.40-1.el9", "MYSQL_VERSION=8.4.3-1.el9", "from 8.0 to 8.4"),
            ("MARIADB_VERSION=1:10.11.9+maria~ubu2204", "MARIADB_VERSION=1:11.4.2+maria~ubu2404", "from 10.11 to 11.4"),
            ("REDIS_VERSION=7.4.1", "REDIS_VERSION=8.0.0", "from 7 to 8"),
            ("PGDATA=/data", "PGDATA=/data/pgdata", "changes PGDATA"),
        ] {
            assert!(data_risk([(old, "/data"), (new, "/data")]).contains(expected), "{old}");
        }
        for (old, new) in [
            ("PG_VERSION=17.1", "PG_VERSION=17.2"),
            ("MARIADB_VERSION=1:11.4.2+maria~ubu2204", "MARIADB_VERSION=1:11.4.5+maria~ubu2404"),
            ("REDIS_VERSION=7.2.5", "REDIS_VERSION=7.4.1"),
            ("NODE_VERSION=20.1.0", "NODE_VERSION=22.1.0"),
        ] {
            assert_eq!(data_risk([(old, "/data"), (new, "/data/")]), "", "{old}");
        }
        let of_18 = data_risk([("PG_MAJOR=17", "/var/lib/postgresql/data"), ("PG_MAJOR=18", "/var/lib/postgresql")]);
        assert!(of_18.contains("from /var/lib/postgresql/data to /var/lib/postgresql, so the service may start empty"));
    }
}
