//! Replaces files atomically: writes and syncs a temporary file, renames it, and syncs the directory.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use jaco_fs::{AtomicFile, Durability, Owner, create_directory};

/// Creates a directory if it is missing, and always sets its mode and owner.
pub(crate) fn directory(path: &Path, mode: u32, owner: Owner) -> io::Result<()> {
    create_directory(path, mode)?;
    let directory = File::open(path)?;
    owner.apply_to(&directory)?;
    if directory.metadata()?.permissions().mode() & 0o7777 != mode {
        directory.set_permissions(fs::Permissions::from_mode(mode))?;
    }
    Ok(())
}

/// Replaces a file atomically. After a crash it has either the complete old content or the complete new content.
pub(crate) fn file(path: &Path, content: &[u8], mode: u32, owner: Owner) -> io::Result<()> {
    let temporary = AtomicFile::create(&path.with_added_extension("tmp"), mode & 0o600)?;
    owner.apply_to(temporary.as_file())?;
    // Set the mode last, so that group permissions never apply to the wrong group.
    temporary.as_file().set_permissions(fs::Permissions::from_mode(mode))?;
    temporary.commit_with(content, path, Durability::Full)
}
