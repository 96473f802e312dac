//! Materializes a build context as a directory, from which Docker reads only what changed since its last build. All
//! code here is blocking.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use jaco_types::{ADDED_DOCKERFILE, ContextContent, ContextEntry};

use crate::cache::file_name;

/// Whether a context can be materialized as a directory. Otherwise it is sent to Docker as an archive.
///
/// `jacod` can neither read a file that denies access to its owner, nor set the special mode bits. In addition, no link
/// may resolve to the node's own files.
pub(crate) fn can_materialize(entries: &[ContextEntry]) -> bool {
    let has_mode = |entry: &ContextEntry, needed: u32| entry.mode <= 0o777 && entry.mode & needed == needed;
    entries.iter().all(|entry| match &entry.content {
        ContextContent::Directory => has_mode(entry, 0o700),
        ContextContent::File { .. } => has_mode(entry, 0o400),
        ContextContent::Link(target) => !target.starts_with('/') && target.split('/').all(|part| part != ".."),
    })
}

/// The paths of a materialized context.
pub(crate) struct Tree {
    pub(crate) context: PathBuf,
    pub(crate) dockerfile: PathBuf,
}

/// Removes what [`materialize`] created.
pub(crate) fn remove(root: &Path) -> io::Result<()> {
    if root.try_exists()? { fs::remove_dir_all(root) } else { Ok(()) }
}

/// Materializes the entries in a new directory under `root`, and returns that directory. `dir` contains the files,
/// named by digest.
///
/// Returns `None` on a file system without nanosecond timestamps, where Docker could miss a change.
pub(crate) fn materialize_files(root: &Path, dir: &Path, entries: &[ContextEntry]) -> io::Result<Option<PathBuf>> {
    // Docker identifies its cached copy of a context by the directory name.
    let context = root.join(dir.file_name().unwrap_or_default());
    DirBuilder::new().recursive(true).mode(0o700).create(&context)?;
    File::open(root)?.set_modified(UNIX_EPOCH + Duration::from_nanos(1))?;
    if root.metadata()?.mtime_nsec() != 1 {
        return Ok(None);
    }
    let mut linked = HashSet::new();
    let last_change = dir.metadata()?.mtime();
    for ContextEntry { path, mode, content } in entries {
        let destination = context.join(path);
        match content {
            ContextContent::Link(target) => {
                symlink(target, destination)?;
                continue;
            }
            ContextContent::Directory => fs::create_dir(&destination)?,
            ContextContent::File { bytes: 0, digest } => {
                File::create(&destination)?.set_modified(mtime_for(last_change, digest))?
            }
            ContextContent::File { digest, .. } => {
                let cached = dir.join(file_name(digest));
                // Two hard links to one file would also be hard links in the image.
                if linked.insert(digest) {
                    fs::hard_link(&cached, &destination)?;
                } else {
                    fs::copy(&cached, &destination)?;
                }
                File::open(&destination)?.set_modified(mtime_for(cached.metadata()?.mtime(), digest))?;
            }
        }
        fs::set_permissions(destination, Permissions::from_mode(*mode))?;
    }
    Ok(Some(context))
}

/// Like [`materialize_files`], for a context that contains the file `dockerfile`.
pub(crate) fn materialize(
    root: &Path,
    dir: &Path,
    entries: &[ContextEntry],
    dockerfile: &str,
) -> io::Result<Option<Tree>> {
    let Some(context) = materialize_files(root, dir, entries)? else { return Ok(None) };
    let dockerfile_dir = root.join("dockerfile");
    DirBuilder::new().mode(0o700).create(&dockerfile_dir)?;
    // The client has already applied `.dockerignore`. An empty ignore file next to the Dockerfile stops Docker from
    // applying it again.
    let copy = dockerfile_dir.join(Path::new(dockerfile).file_name().unwrap_or_default());
    fs::copy(context.join(dockerfile), &copy)?;
    if dockerfile == ADDED_DOCKERFILE {
        fs::remove_file(context.join(dockerfile))?;
    }
    fs::write(copy.with_added_extension("dockerignore"), "#\n")?;
    Ok(Some(Tree { context, dockerfile: copy }))
}

/// Returns a modification time whose nanoseconds are derived from the digest. Docker detects changes by size and
/// timestamp, and many files arrive within one clock tick.
fn mtime_for(seconds: i64, [a, b, c, d, ..]: &[u8; 32]) -> std::time::SystemTime {
    UNIX_EPOCH + Duration::new(seconds.unsigned_abs(), u32::from_le_bytes([*a, *b, *c, *d]) % 1_000_000_000)
}
