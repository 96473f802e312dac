//! Distinguishes a container's anonymous volumes from its named volumes, based on its inspection. Does no I/O.
//!
//! A volume inherited from an earlier container is mounted by name, and a label on the mount marks it as anonymous.

use std::collections::{BTreeMap, BTreeSet};

use bollard::models::{ContainerInspectResponse, HostConfig, Mount, MountPoint};
use jaco_types::{is_random_name, label};

use crate::anonymous_volumes::unmounted_volumes;

fn has_anonymous_label(mount: &Mount) -> bool {
    let labels = mount.volume_options.as_ref().and_then(|options| options.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(label::ANONYMOUS))
}

/// Returns the anonymous volumes that must be deleted explicitly with a container: those that it inherited or that its
/// label lists as unmounted, and with `include_created` also those that Docker created for it.
pub(super) fn to_delete(found: &ContainerInspectResponse, include_created: bool) -> BTreeSet<String> {
    let host = found.host_config.as_ref();
    let labels = found.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default();
    let mut volumes: BTreeSet<String> = inherited(host).into_iter().collect();
    volumes.extend(unmounted_volumes(&labels.into_iter().collect()).into_values());
    if include_created {
        volumes.extend(anonymous(found.mounts.as_deref().unwrap_or_default(), host).into_values());
    }
    volumes
}

/// Returns the volumes that a container inherited from its predecessor.
fn inherited(host: Option<&HostConfig>) -> Vec<String> {
    let mounts = host.and_then(|host| host.mounts.as_deref()).unwrap_or_default();
    mounts.iter().filter(|mount| has_anonymous_label(mount)).filter_map(|mount| mount.source.clone()).collect()
}

/// Returns a container's anonymous volumes, by mount path. Excludes any volume that the compose file names, even if
/// Docker generated that name.
pub(super) fn anonymous(found: &[MountPoint], host: Option<&HostConfig>) -> BTreeMap<String, String> {
    let requested = host.and_then(|host| host.mounts.as_deref()).unwrap_or_default();
    let named: BTreeSet<&String> = requested
        .iter()
        .filter(|mount| !has_anonymous_label(mount))
        .filter_map(|mount| mount.source.as_ref())
        .collect();
    let volumes = found.iter().filter(|mount| mount.typ.as_deref() == Some("volume"));
    volumes
        .filter_map(|mount| {
            let name = mount.name.as_ref().filter(|name| is_random_name(name) && !named.contains(name))?;
            Some((mount.destination.clone()?, name.clone()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_that_a_manifest_names_is_never_deleted() {
        let (rescued, own) = ("a".repeat(64), "b".repeat(64));
        let found = [("/rescued", &rescued), ("/own", &own)].map(|(path, name)| MountPoint {
            typ: Some("volume".to_owned()),
            name: Some(name.clone()),
            destination: Some(path.to_owned()),
            ..Default::default()
        });
        let named = Mount { source: Some(rescued), target: Some("/rescued".to_owned()), ..Default::default() };
        let host = HostConfig { mounts: Some(vec![named]), ..Default::default() };
        assert_eq!(anonymous(&found, Some(&host)), BTreeMap::from([("/own".to_owned(), own)]));
        assert!(inherited(Some(&host)).is_empty());
    }
}
