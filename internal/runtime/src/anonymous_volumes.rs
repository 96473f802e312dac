//! Carries a replica's anonymous volumes over when its container is replaced.
//!
//! An anonymous volume has no name in the spec, or is declared by the image. A later container mounts it by the engine's name, and a label
//! on that mount marks it as anonymous.
//!
//! From feature level 7 on it has a record, and outlives its containers. Below, the runtime deletes it with the last container that has it.
//! If a newer image declares its volume at another path, a label on the container then remembers the old one for a rollback.

use std::collections::{BTreeMap, BTreeSet};

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, HostConfig, Mount as EngineMount, MountPoint, MountType,
    MountVolumeOptions,
};
use jaco_types::{is_random_name, label};

/// Mounts the anonymous `volumes` of the previous container, given by their path, in the new one: where its spec has an anonymous volume,
/// and where its image declares a volume and the spec mounts nothing else. Returns the rest.
pub(crate) fn take_over<'a>(
    body: &mut ContainerCreateBody,
    declared: &[String],
    volumes: &'a BTreeMap<String, String>,
) -> BTreeMap<&'a String, &'a String> {
    let HostConfig { mounts, binds, tmpfs, .. } = body.host_config.get_or_insert_default();
    let bound = binds.iter().flatten().filter_map(|bind| bind.split(':').nth(1));
    let occupied: BTreeSet<&str> =
        bound.chain(tmpfs.iter().flatten().map(|(target, _)| target.as_str())).map(plain).collect();
    let mut unmounted = BTreeMap::new();
    for (target, volume) in volumes {
        let has_target = |mount: &&mut EngineMount| mount.target.as_deref().map(plain) == Some(plain(target));
        match mounts.iter_mut().flatten().find(has_target) {
            Some(mount) if mount.typ == Some(MountType::VOLUME) && mount.source.is_none() => {
                mount.source = Some(volume.clone());
                mount.volume_options = Some(marked());
            }
            Some(_) => drop(unmounted.insert(target, volume)),
            None if !occupied.contains(plain(target)) && declared.iter().any(|path| plain(path) == plain(target)) => {
                mounts.get_or_insert_default().push(EngineMount {
                    typ: Some(MountType::VOLUME),
                    source: Some(volume.clone()),
                    target: Some(target.clone()),
                    volume_options: Some(marked()),
                    ..Default::default()
                });
            }
            None => drop(unmounted.insert(target, volume)),
        }
    }
    unmounted
}

/// Lets a label on the new container remember volumes that it does not mount.
pub(crate) fn remember(body: &mut ContainerCreateBody, mut unmounted: BTreeMap<&String, &String>) {
    // A line break in a path would add a line to the label, which could name any volume of the engine.
    unmounted.retain(|target, _| !target.contains(char::is_control));
    if !unmounted.is_empty() {
        let lines: Vec<String> = unmounted.into_iter().map(|(target, volume)| format!("{volume} {target}")).collect();
        body.labels.get_or_insert_default().insert(label::LEFT_VOLUMES.to_owned(), lines.join("\n"));
    }
}

/// The volumes that a container remembers and does not mount, by their path in an earlier container.
pub(crate) fn left_volumes(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let lines = labels.get(label::LEFT_VOLUMES).into_iter().flat_map(|text| text.lines());
    // These volumes are deleted with the container, so a named volume must never be among them, even if the label names one.
    let volumes = lines.filter_map(|line| line.split_once(' ')).filter(|(volume, _)| is_random_name(volume));
    volumes.map(|(volume, target)| (target.to_owned(), volume.to_owned())).collect()
}

/// A path as it is compared, without a slash at its end: images also declare `/data/`.
fn plain(path: &str) -> &str {
    path.trim_end_matches('/')
}

fn marked() -> MountVolumeOptions {
    let labels = [(label::ANONYMOUS.to_owned(), "true".to_owned())];
    MountVolumeOptions { labels: Some(labels.into()), ..Default::default() }
}

fn is_marked(mount: &EngineMount) -> bool {
    let labels = mount.volume_options.as_ref().and_then(|options| options.labels.as_ref());
    labels.is_some_and(|labels| labels.contains_key(label::ANONYMOUS))
}

/// The volumes to delete with a container that the engine does not delete by itself: those that it has taken over or remembers, and with
/// `all` also those that were made for it.
pub(crate) fn of_container(found: &ContainerInspectResponse, all: bool) -> BTreeSet<String> {
    let host = found.host_config.as_ref();
    let labels = found.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default();
    let mut volumes: BTreeSet<String> = taken_over(host).into_iter().collect();
    volumes.extend(left_volumes(&labels.into_iter().collect()).into_values());
    if all {
        volumes.extend(anonymous(found.mounts.as_deref().unwrap_or_default(), host).into_values());
    }
    volumes
}

/// The volumes that a container has taken over from the previous one.
pub(crate) fn taken_over(host: Option<&HostConfig>) -> Vec<String> {
    let mounts = host.and_then(|host| host.mounts.as_deref()).unwrap_or_default();
    mounts.iter().filter(|mount| is_marked(mount)).filter_map(|mount| mount.source.clone()).collect()
}

/// A container's anonymous volumes, by their path in it. A volume that a manifest names is not among them, even if its name was made up by
/// the engine.
pub(crate) fn anonymous(found: &[MountPoint], host: Option<&HostConfig>) -> BTreeMap<String, String> {
    let requested = host.and_then(|host| host.mounts.as_deref()).unwrap_or_default();
    let named: BTreeSet<&String> =
        requested.iter().filter(|mount| !is_marked(mount)).filter_map(|mount| mount.source.as_ref()).collect();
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

    fn volume(target: &str, source: Option<&str>) -> EngineMount {
        EngineMount {
            typ: Some(MountType::VOLUME),
            source: source.map(str::to_owned),
            target: Some(target.to_owned()),
            ..Default::default()
        }
    }

    #[test]
    fn only_volumes_that_are_anonymous_in_spec_or_image_are_taken_over() {
        let host = HostConfig {
            mounts: Some(vec![volume("/asked", None), volume("/named", Some("data"))]),
            binds: Some(vec!["/srv:/bound:rw".to_owned()]),
            tmpfs: Some([("/memory".to_owned(), String::new())].into()),
            ..Default::default()
        };
        let mut body = ContainerCreateBody { host_config: Some(host), ..Default::default() };
        let places = ["/asked", "/named", "/bound", "/memory", "/declared", "/gone"];
        let before = places.map(|place| (place.to_owned(), format!("{:0>64}", place.len()))).into();
        let declared = ["/named", "/bound", "/memory", "/declared/"].map(str::to_owned);
        let unmounted = take_over(&mut body, &declared, &before);
        remember(&mut body, unmounted);
        let host = body.host_config.unwrap();
        let mounts: Vec<_> =
            host.mounts.iter().flatten().map(|m| (m.target.as_deref().unwrap(), m.source.clone())).collect();
        let (asked, declared) = (Some(before["/asked"].clone()), Some(before["/declared"].clone()));
        assert_eq!(
            mounts,
            [("/asked", asked.clone()), ("/named", Some("data".to_owned())), ("/declared", declared.clone())]
        );
        assert_eq!(taken_over(Some(&host)), [asked.unwrap(), declared.unwrap()]);
        let left = left_volumes(&body.labels.unwrap().into_iter().collect());
        assert_eq!(left.keys().collect::<Vec<_>>(), ["/bound", "/gone", "/memory", "/named"]);
        assert_eq!(left["/gone"], before["/gone"]);
    }

    #[test]
    fn a_path_cannot_add_a_foreign_volume_to_the_label() {
        let mut body = ContainerCreateBody::default();
        remember(&mut body, [(&format!("/x\n{} /loot", "a".repeat(64)), &"b".repeat(64))].into());
        assert_eq!(body.labels, None);
    }

    #[test]
    fn a_volume_that_a_manifest_names_is_never_deleted() {
        let (rescued, own) = ("a".repeat(64), "b".repeat(64));
        let found = [("/rescued", &rescued), ("/own", &own)].map(|(place, name)| MountPoint {
            typ: Some("volume".to_owned()),
            name: Some(name.clone()),
            destination: Some(place.to_owned()),
            ..Default::default()
        });
        let host = HostConfig { mounts: Some(vec![volume("/rescued", Some(&rescued))]), ..Default::default() };
        assert_eq!(anonymous(&found, Some(&host)), BTreeMap::from([("/own".to_owned(), own)]));
        assert!(taken_over(Some(&host)).is_empty());
    }
}
