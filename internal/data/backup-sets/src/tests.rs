//! Tests which directories count as sets, which set a path resolves to, and which sets are removed.

use std::fs;
use std::path::{Path, PathBuf};

use jaco_types::{ErrorCode, UserError};

use crate::remove_old;
use crate::set::{INDEX, Index, LocatedBackup, STATE, SavedVolume, set_dirs};

fn set_of(directory: &Path, year: u32) -> PathBuf {
    directory.join(format!("jaco-{year}-01-01T000000Z"))
}

fn write(set: &Path, index: &Index) {
    fs::create_dir(set).unwrap();
    fs::write(set.join(STATE), "").unwrap();
    fs::write(set.join(INDEX), serde_json::to_vec(index).unwrap()).unwrap();
}

fn index(saved: &[&str], missing: &[&str]) -> Index {
    let volume = |name: &&str| SavedVolume {
        volume: name.to_string(),
        node: "a".into(),
        file: name.to_string(),
        sha256: String::new(),
    };
    Index {
        has_volumes: true,
        volumes: saved.iter().map(volume).collect(),
        missing: missing.iter().map(ToString::to_string).collect(),
        ..Index::default()
    }
}

/// Writes these sets for the years from 2001 on, and applies a retention of one. Returns the remaining years.
fn remaining_years(oldest_first: &[Index]) -> Vec<u32> {
    let directory = tempfile::tempdir().unwrap();
    let sets = Vec::from_iter((2001..).zip(oldest_first));
    for (year, index) in &sets {
        write(&set_of(directory.path(), *year), index);
    }
    let (year, newest) = sets.last().unwrap();
    let removed = remove_old(directory.path(), &set_of(directory.path(), *year), newest, 1).unwrap();
    let left =
        Vec::from_iter(sets.iter().map(|(year, _)| *year).filter(|year| set_of(directory.path(), *year).exists()));
    assert_eq!(removed + left.len(), sets.len());
    left
}

#[test]
fn the_last_copy_of_a_volume_stays_until_a_newer_set_has_it_or_is_complete() {
    let with_db = || index(&["db"], &["web"]);
    let with_web = || index(&["web"], &["db"]);
    assert_eq!(remaining_years(&[with_db(), with_db(), with_web(), with_web()]), [2002, 2004]);
    assert_eq!(remaining_years(&[with_db(), with_web(), index(&["web"], &[])]), [2003]);
}

#[test]
fn data_that_is_left_out_on_purpose_does_not_make_a_set_incomplete() {
    let without_path = Index { left_out: vec!["/srv/db".into()], ..index(&["db"], &[]) };
    assert_eq!(remaining_years(&[index(&["db"], &[]), without_path]), [2002]);
}

#[test]
fn a_renamed_set_a_link_and_a_set_without_a_readable_index_are_never_removed() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let renamed = directory.join("jaco-2001-01-01T000000Z-keep");
    let [link, damaged, old, new] = [2002, 2003, 2004, 2005].map(|year| set_of(directory, year));
    for set in [&renamed, &damaged, &old, &new] {
        write(set, &Index::default());
    }
    std::os::unix::fs::symlink(&renamed, &link).unwrap();
    fs::write(damaged.join(INDEX), "{").unwrap();
    assert_eq!(remove_old(directory, &new, &Index::default(), 1).unwrap(), 1);
    assert!(renamed.exists() && link.exists());
    assert_eq!(set_dirs(directory).unwrap(), [new, damaged]);
}

#[test]
fn path_resolves_to_a_file_a_set_or_the_newest_set_not_in_the_future() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let state_at = |path: &Path| LocatedBackup::at(path).unwrap().state();
    let [older, newer, future] = [2001, 2002, 9000].map(|year| set_of(directory, year));
    write(&future, &Index::default());
    assert_eq!(state_at(directory), future.join(STATE), "there is no other");
    write(&older, &Index::default());
    write(&newer, &Index::default());
    assert_eq!(state_at(directory), newer.join(STATE));
    assert_eq!(state_at(&older), older.join(STATE));
    assert_eq!(state_at(&older.join(STATE)), older.join(STATE));
}

#[test]
fn error_names_the_directory_that_has_no_backup() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let text = format!(
        "no backup found in {}: it contains neither cluster.tar.gz nor a jaco-<time> directory",
        path.display()
    );
    assert_eq!(LocatedBackup::at(path).err(), Some(UserError::new(ErrorCode::ValidationFailed, text)));
}
