//! Removes old backup sets from a directory. A partial set (one that lacks some data) never causes the removal of a
//! complete set, or of the last backup of a volume.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use jaco_file_copy::at_path;

use crate::set::{Index, set_dirs};

/// Returns the sets in a directory with their indexes, newest first. A set with an unreadable index is omitted, and
/// therefore never removed.
fn list(directory: &Path) -> io::Result<Vec<(PathBuf, Index)>> {
    Ok(set_dirs(directory)?.into_iter().filter_map(|set| Index::read(&set).ok().map(|index| (set, index))).collect())
}

/// Removes the sets that the new set has made obsolete, and returns how many there were.
///
/// Considers only the sets that match the new one in cluster ID and in `has_volumes`. Sets that appear newer come from
/// a wrong clock, and are left alone.
pub fn remove_old(directory: &Path, new: &Path, new_index: &Index, keep: usize) -> io::Result<usize> {
    let mut sets = list(directory)?;
    sets.retain(|(path, index)| {
        let seems_newer = **path > *new;
        let is_same_cluster = index.cluster_id == new_index.cluster_id;
        let is_same_kind = index.has_volumes == new_index.has_volumes;
        is_same_cluster && is_same_kind && !seems_newer
    });
    let expired = expired(&sets, keep);
    for set in &expired {
        fs::remove_dir_all(set).map_err(at_path(set))?;
    }
    Ok(expired.len())
}

/// Returns the sets to remove. Keeps the `keep` newest sets, the `keep` newest complete sets, and every set that has
/// the last copy of a volume whose later backups failed.
fn expired(newest_first: &[(PathBuf, Index)], keep: usize) -> Vec<&Path> {
    let mut newer_complete = 0;
    let mut saved_since = BTreeSet::new();
    let mut expired = Vec::new();
    for (position, (path, index)) in newest_first.iter().enumerate() {
        let is_complete = index.missing.is_empty();
        let is_recent = position < keep;
        let is_recent_complete = is_complete && newer_complete < keep;
        let has_last_copy =
            newer_complete == 0 && index.volumes.iter().any(|volume| !saved_since.contains(&volume.file));
        if !(is_recent || is_recent_complete || has_last_copy) {
            expired.push(path.as_path());
        }
        newer_complete += usize::from(is_complete);
        saved_since.extend(index.volumes.iter().map(|volume| &volume.file));
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::set::{INDEX, SavedVolume};

    fn add(directory: &Path, year: u32, index: &Index) {
        let set = directory.join(format!("jaco-{year}-01-01T000000Z"));
        fs::create_dir(&set).unwrap();
        fs::write(set.join(INDEX), serde_json::to_vec(index).unwrap()).unwrap();
        remove_old(directory, &set, index, 2).unwrap();
    }

    #[test]
    fn partial_sets_wrong_clocks_and_other_clusters_never_displace_a_good_backup() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let years = || {
            Vec::from_iter(
                list(directory)
                    .unwrap()
                    .iter()
                    .map(|(path, _)| path.file_name().unwrap().to_str().unwrap()[5..9].to_owned()),
            )
            .join(" ")
        };
        let complete = || Index { has_volumes: true, ..Index::default() };
        add(directory, 2001, &Index { cluster_id: "other".into(), ..complete() });
        add(directory, 2002, &Index::default());
        (2010..2020).for_each(|year| add(directory, year, &complete()));
        assert_eq!(years(), "2019 2018 2002 2001");
        let incomplete = || Index { missing: vec!["db".into()], ..complete() };
        let [volume, node, file, sha256] = Default::default();
        add(directory, 2020, &Index { volumes: vec![SavedVolume { volume, node, file, sha256 }], ..incomplete() });
        (2021..2030).for_each(|year| add(directory, year, &incomplete()));
        assert_eq!(years(), "2029 2028 2020 2019 2018 2002 2001", "2020 has the last copy of a volume");
        (1970..1975).for_each(|year| add(directory, year, &complete()));
        assert_eq!(years(), "2029 2028 2020 2019 2018 2002 2001 1974 1973");
    }
}
