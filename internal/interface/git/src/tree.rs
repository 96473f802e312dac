//! Checks a commit's files, and adds the secret files to its checkout.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};

use jaco_types::size_text;

use crate::process::one_line;

/// The limits on one commit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Applies to the download and to the checkout.
    pub(crate) bytes: u64,
    pub(crate) entries: usize,
}

impl Limits {
    pub(crate) const DEFAULT: Limits = Limits { bytes: 512 << 20, entries: 100_000 };

    pub(crate) fn exceeded(self) -> String {
        format!(
            "the commit is larger than the limit of {} or {} files; deploy it with `jaco apply` instead",
            size_text(self.bytes),
            self.entries
        )
    }

    /// Checks the output of `git ls-tree -r -t -z --long`, and returns the paths of the submodules. Returns
    /// `None` if the commit is too large.
    pub(crate) fn check(self, listing: &[u8]) -> Option<Vec<String>> {
        let (mut bytes, mut submodules) = (0u64, Vec::new());
        for (index, entry) in String::from_utf8_lossy(listing).split_terminator('\0').enumerate() {
            let (attributes, path) = entry.split_once('\t').unwrap_or_default();
            let size = attributes.rsplit(' ').next().and_then(|size| size.parse().ok());
            bytes = bytes.saturating_add(size.unwrap_or(0));
            if index >= self.entries || bytes > self.bytes {
                return None;
            }
            submodules.extend(attributes.starts_with("160000").then(|| one_line(path)));
        }
        Some(submodules)
    }
}

/// Returns whether a link that is `depth` directories below the root stays inside, whatever other such links it leads
/// through. A `..` after a name could climb from the target of another link.
pub(crate) fn stays_inside(target: &Path, depth: usize) -> bool {
    let parts = Vec::from_iter(target.components().filter(|part| *part != Component::CurDir));
    let levels = parts.iter().take_while(|part| **part == Component::ParentDir).count();
    let descends = |part: &Component<'_>| matches!(part, Component::Normal(name) if *name != ".git");
    levels <= depth && parts.iter().skip(levels).all(descends)
}

/// Rejects a checkout with a link through which a project could read the node's files.
pub(crate) fn check_links(root: &Path) -> io::Result<()> {
    let mut directories = vec![(root.to_owned(), 0)];
    while let Some((directory, depth)) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, kind) = (entry.path(), entry.file_type()?);
            if kind.is_dir() {
                directories.push((path, depth + 1));
            } else if kind.is_symlink() && !stays_inside(&fs::read_link(&path)?, depth) {
                let name = one_line(&path.strip_prefix(root).unwrap_or(&path).to_string_lossy());
                let text = format!("the symbolic link {name} may point outside the repository; remove it");
                return Err(io::Error::other(text));
            }
        }
    }
    Ok(())
}

/// Writes a secret file, in place of a tracked one. It gets the usual mode, because a container may mount it; the
/// directory above the checkout is private.
pub(crate) fn write_secret(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let path = directory.join(name);
    let missing = Vec::from_iter(path.ancestors().skip(1).take_while(|parent| !parent.exists()));
    for parent in missing.into_iter().rev() {
        fs::create_dir(parent)?;
        fs::set_permissions(parent, Permissions::from_mode(0o755))?;
    }
    // Do not write through a link, which could make the secret part of another file.
    if path.is_symlink() {
        fs::remove_file(&path)?;
    }
    fs::write(&path, content)?;
    fs::set_permissions(&path, Permissions::from_mode(0o644))
}
