//! Updates a directory from project files (which `jaco apply` uploads), preserving changes that a container made.
//!
//! This is called *seeding*. It is a three-way merge, as package managers do for configuration files. It compares three
//! versions of each path: the one last shipped, the one on disk, and the new one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::directory::{Directory, clear, remove};
use crate::entry::{Entry, EntryKind, if_present, invalid, open};
use crate::tarball;

/// The project files that a directory was seeded with.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Seeded {
    shipped: BTreeMap<String, Shipped>,
    /// The paths that a container changed or deleted, and that were left untouched.
    pub kept: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Shipped {
    content: Content,
    /// Mode, owner and group.
    access: [u32; 3],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Content {
    Absent,
    Directory,
    /// A regular file with its SHA-256.
    File(String),
    Link(String),
    /// A file type that projects never contain.
    Other,
}

/// Seeds a directory. If `previous` is `None`, the directory is new, and anything in it is left over from an interrupted
/// attempt.
pub(crate) fn seed(root: &Path, archive: impl Read, previous: Option<Seeded>) -> io::Result<Seeded> {
    let is_new = previous.is_none();
    if is_new {
        clear(root)?;
    }
    let mut directory = Directory::new(root);
    let mut previous = previous.unwrap_or_default().shipped;
    let mut after = Seeded::default();
    tarball::read(archive, |entry, content| {
        let path = entry.path.to_string_lossy().into_owned();
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        let old = previous.remove(&path);
        let new = shipped(entry, &bytes)?;
        let present = on_disk(&directory, &path)?;
        let has_changed_in_project = old.as_ref() != Some(&new);
        if is_new {
            directory.put(entry, &mut &bytes[..])?;
        } else if !may_replace(old.as_ref(), &present, &new.content) {
            after.shipped.extend(old.map(|old| (path.clone(), old)));
            after.kept.insert(path);
            return Ok(());
        } else if has_changed_in_project && present != Content::Directory {
            directory.replace(entry, &mut &bytes[..])?;
        }
        after.shipped.insert(path, new);
        Ok(())
    })?;
    // These paths were removed from the project. Reverse order visits children before their directory.
    for (path, old) in previous.into_iter().rev().filter(|(path, _)| !path.is_empty()) {
        match on_disk(&directory, &path)? {
            Content::Absent => {}
            // This fails if the container created files in the directory, which is then kept.
            Content::Directory => drop(std::fs::remove_dir(directory.locate(&path)?)),
            present if present == old.content => remove(&directory.locate(&path)?)?,
            Content::File(_) | Content::Link(_) | Content::Other => drop(after.kept.insert(path)),
        }
    }
    directory.finish().map(|()| after)
}

/// Returns the paths that merging the archive `new` could change in a directory seeded with `old`. Ownership is
/// ignored, because it differs between checkouts.
pub fn changed_paths(old: Option<impl Read>, new: impl Read) -> io::Result<Vec<String>> {
    let old = old.map(index).transpose()?.unwrap_or_default();
    let new = index(new)?;
    let paths: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    Ok(paths.into_iter().filter(|path| old.get(*path) != new.get(*path)).cloned().collect())
}

/// Returns the content and mode of each path under the root.
fn index(archive: impl Read) -> io::Result<BTreeMap<String, (Content, u32)>> {
    let mut paths = BTreeMap::new();
    tarball::read(archive, |entry, content| {
        let content = match &entry.kind {
            EntryKind::File => digest(content)?,
            EntryKind::Directory => Content::Directory,
            EntryKind::Link(target) => Content::Link(target.to_string_lossy().into_owned()),
            EntryKind::HardLink(_) | EntryKind::Fifo => Content::Other,
        };
        paths.insert(entry.path.to_string_lossy().into_owned(), (content, entry.mode));
        Ok(())
    })?;
    paths.remove("");
    Ok(paths)
}

/// Whether the path can be replaced without losing a container's changes. A directory may contain such changes, so it
/// is never replaced with a file.
fn may_replace(old: Option<&Shipped>, present: &Content, new: &Content) -> bool {
    let is_up_to_date = present == new;
    let is_unmodified = present == old.map_or(&Content::Absent, |old| &old.content);
    let is_directory = *present == Content::Directory;
    is_up_to_date || (is_unmodified && !is_directory)
}

fn shipped(entry: &Entry, bytes: &[u8]) -> io::Result<Shipped> {
    let content = match &entry.kind {
        EntryKind::File => digest(bytes)?,
        EntryKind::Directory => Content::Directory,
        EntryKind::Link(target) => Content::Link(target.to_string_lossy().into_owned()),
        EntryKind::HardLink(_) | EntryKind::Fifo => {
            return Err(invalid("a project can contain only files, directories and symbolic links"));
        }
    };
    Ok(Shipped { content, access: [entry.mode, entry.uid, entry.gid] })
}

fn on_disk(directory: &Directory<'_>, path: &str) -> io::Result<Content> {
    let Ok(path) = directory.locate(path) else { return Ok(Content::Other) };
    Ok(match if_present(path.symlink_metadata())? {
        None => Content::Absent,
        Some(found) if found.is_dir() => Content::Directory,
        Some(found) if found.is_file() => digest(open(&path)?)?,
        Some(found) if found.is_symlink() => Content::Link(path.read_link()?.to_string_lossy().into_owned()),
        Some(_) => Content::Other,
    })
}

fn digest(content: impl Read) -> io::Result<Content> {
    Ok(Content::File(jaco_fs::sha256(content)?.hex()))
}
