//! Writes files that contain secrets. They are written atomically, and only their owner can read them.

use std::io;
use std::path::Path;

use jaco_fs::{AtomicFile, Durability, create_private_directory};
use jaco_types::{ErrorCode, UserError};

/// Creates a directory and any missing parents with mode 0700. An existing directory is not changed.
pub fn create_directory(path: &Path) -> Result<(), UserError> {
    create_private_directory(path).map_err(|error| write_error(path, &error))
}

/// Writes a file with mode 0600 under a temporary name, and renames it into place. It then survives a power failure.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), UserError> {
    AtomicFile::unique_in(&path.with_file_name(""), ".jaco-")
        .and_then(|file| file.commit_with(content.as_ref(), path, Durability::Full))
        .map_err(|error| write_error(path, &error))
}

fn write_error(path: &Path, error: &io::Error) -> UserError {
    UserError::new(ErrorCode::Usage, format!("cannot write {}: {error}", path.display())).with("path", path.display())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_replaces_the_old_one_and_only_its_owner_can_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("a/b");
        create_directory(&inner).unwrap();
        let path = inner.join("secret");
        fs::write(&path, "old").unwrap();
        write(&path, "new").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(&inner).unwrap().permissions().mode() & 0o777, 0o700);
        assert_eq!(fs::read_dir(&inner).unwrap().count(), 1, "nothing else is left");
        let error = write(&directory.path().join("none/secret"), "x").unwrap_err();
        assert!(error.message.contains("none/secret"), "{error}");
    }
}
