//! Matches the `volumes` section of `jaco.yaml` with the compose file. The daemon checks the services that mount these
//! volumes, because that depends on the volumes that the cluster already replicates.

use std::collections::BTreeMap;

use jaco_types::{Placeholder, Replication, VolumeName, VolumeSpec};

use super::scheduling::Services;
use crate::jaco_yaml::{JacoFile, VolumeEntry};
use crate::reading::report::Report;

/// Returns the value of [`jaco_types::DeploymentSpec::replication`].
pub(super) fn check(
    report: &mut Report<'_>,
    jaco: &JacoFile,
    volumes: &BTreeMap<VolumeName, VolumeSpec>,
    services: &Services,
) -> BTreeMap<String, Replication> {
    let mounts = || services.values().flat_map(|(service, _)| service.container.project_mounts());
    let is_read_only = |name: &str| mounts().any(|mount| mount.source == name);
    let paths = Vec::from_iter(mounts().filter(|mount| !mount.read_only).map(|mount| mount.source.as_str()));
    for VolumeEntry { name, position, .. } in &jaco.volumes {
        let problem = match volumes.iter().find(|(key, _)| key.as_str() == name) {
            Some((_, volume)) if volume.external || !volume.driver_opts.is_empty() => {
                "a volume with `external` or `driver_opts` cannot be replicated; use a plain named volume".to_owned()
            }
            Some((_, volume)) if volume.literal_name.as_deref().is_some_and(Placeholder::is_in) => {
                "a volume with placeholders in its `name` cannot be replicated; give it a fixed name".to_owned()
            }
            Some(_) => continue,
            None if paths.contains(&name.as_str()) => continue,
            None if is_read_only(name) => "every service mounts it with `:ro`, so it needs no replication".to_owned(),
            None if name.starts_with('/') => {
                "a host path cannot be replicated; use a named volume or a project directory".to_owned()
            }
            None => {
                let hint = report.hint(name, volumes.keys().map(VolumeName::as_str).chain(paths.iter().copied()));
                format!("no service mounts `{name}` as a named volume or a writable project directory{hint}")
            }
        };
        report.invalid(position, problem);
    }
    jaco.volumes.iter().map(|entry| (entry.name.clone(), entry.replication)).collect()
}
