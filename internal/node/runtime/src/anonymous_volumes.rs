//! Preserves a replica's anonymous volumes when its container is replaced.
//!
//! An anonymous volume has no name in the spec, or is declared by the image. The next container mounts it by the name
//! that Docker generated, as [`MountSource::Inherited`].
//!
//! From feature level 7 (a version of the cluster's stored formats), such a volume has a record in the cluster state
//! and outlives its containers. Below that level, `jacod` deletes it with the last container that references it. If a
//! newer image declares its volume at another path, the new container then lists (*tracks*) the old volume in a label,
//! which keeps it for a rollback.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{is_random_name, label};

use crate::engine::{FileSystems, MountSource, NewContainer, NewMount};

/// Mounts the previous container's anonymous `volumes`, keyed by mount path, in the new container. A volume is mounted
/// where the spec has an anonymous volume, or where the image declares one and the spec mounts nothing else. Returns
/// the remaining volumes.
pub(crate) fn inherit<'a>(
    body: &mut NewContainer,
    declared: &[String],
    volumes: &'a BTreeMap<String, String>,
) -> BTreeMap<&'a String, &'a String> {
    let FileSystems { mounts, binds, tmpfs, .. } = &mut body.host.file_systems;
    let bound = binds.iter().flatten().filter_map(|bind| bind.split(':').nth(1));
    let occupied: BTreeSet<&str> = bound.chain(tmpfs.keys().map(String::as_str)).map(normalize).collect();
    let mut unmounted = BTreeMap::new();
    for (target, volume) in volumes {
        let source = MountSource::Inherited { name: volume.clone() };
        let is_declared = declared.iter().any(|path| normalize(path) == normalize(target));
        match mounts.iter_mut().flatten().find(|mount| normalize(&mount.target) == normalize(target)) {
            Some(mount) if mount.source == MountSource::Anonymous => mount.source = source,
            None if is_declared && !occupied.contains(normalize(target)) => {
                mounts.get_or_insert_default().push(NewMount { source, target: target.clone(), read_only: None });
            }
            Some(_) | None => {
                unmounted.insert(target, volume);
            }
        }
    }
    unmounted
}

/// Records the unmounted volumes in a label of the new container.
pub(crate) fn track_unmounted(body: &mut NewContainer, mut unmounted: BTreeMap<&String, &String>) {
    // A newline in a path would inject a line into the label, which could name any Docker volume.
    unmounted.retain(|target, _| !target.contains(char::is_control));
    if !unmounted.is_empty() {
        let lines: Vec<String> = unmounted.into_iter().map(|(target, volume)| format!("{volume} {target}")).collect();
        body.labels.insert(label::LEFTOVER_VOLUMES.to_owned(), lines.join("\n"));
    }
}

/// Returns the volumes that a container tracks but does not mount, by their mount path in an earlier container.
pub(crate) fn unmounted_volumes(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let lines = labels.get(label::LEFTOVER_VOLUMES).into_iter().flat_map(|text| text.lines());
    // These volumes are deleted with the container, so never include a named volume, even if the label lists one.
    let volumes = lines.filter_map(|line| line.split_once(' ')).filter(|(volume, _)| is_random_name(volume));
    volumes.map(|(volume, target)| (target.to_owned(), volume.to_owned())).collect()
}

/// Normalizes a path for comparison by removing trailing slashes, because images also declare `/data/`.
fn normalize(path: &str) -> &str {
    path.trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::HostSettings;

    fn mount(target: &str, source: MountSource) -> NewMount {
        NewMount { source, target: target.to_owned(), read_only: None }
    }

    #[test]
    fn only_volumes_that_are_anonymous_in_spec_or_image_are_inherited() {
        let named = mount("/named", MountSource::volume("data".to_owned()));
        let file_systems = FileSystems {
            mounts: Some(vec![mount("/asked", MountSource::Anonymous), named.clone()]),
            binds: Some(vec!["/srv:/bound:rw".to_owned()]),
            tmpfs: [("/memory".to_owned(), String::new())].into(),
            ..Default::default()
        };
        let host = HostSettings { file_systems, ..Default::default() };
        let mut body = NewContainer { host, ..Default::default() };
        let paths = ["/asked", "/named", "/bound", "/memory", "/declared", "/gone"];
        let before: BTreeMap<String, String> =
            paths.map(|path| (path.to_owned(), format!("{:0>64}", path.len()))).into();
        let declared = ["/named", "/bound", "/memory", "/declared/"].map(str::to_owned);
        let unmounted = inherit(&mut body, &declared, &before);
        track_unmounted(&mut body, unmounted);
        let inherited = |target: &str| mount(target, MountSource::Inherited { name: before[target].clone() });
        assert_eq!(body.host.file_systems.mounts.unwrap(), [inherited("/asked"), named, inherited("/declared")]);
        let left = unmounted_volumes(&body.labels);
        assert_eq!(left.keys().collect::<Vec<_>>(), ["/bound", "/gone", "/memory", "/named"]);
        assert_eq!(left["/gone"], before["/gone"]);
    }

    #[test]
    fn a_path_cannot_add_a_foreign_volume_to_the_label() {
        let mut body = NewContainer::default();
        track_unmounted(&mut body, [(&format!("/x\n{} /loot", "a".repeat(64)), &"b".repeat(64))].into());
        assert!(body.labels.is_empty());
    }
}
