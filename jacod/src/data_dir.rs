//! Locks the data directory, and defines how much of its disk must stay free.
//!
//! If locking fails under systemd, the unit's sandboxing is the usual cause.

use std::io::ErrorKind;
use std::path::Path;

use jaco_consensus::{DataDirLock, LockError};

/// The directories that the unit hides with `ProtectHome=`.
const HOME_DIRS: [&str; 3] = ["/home", "/root", "/run/user"];

/// Locks the data directory.
///
/// # Errors
/// Fails if the lock cannot be acquired. Under systemd, the error explains how to allow access to the directory.
pub(crate) fn lock(data_dir: &Path) -> anyhow::Result<DataDirLock> {
    DataDirLock::acquire(data_dir).map_err(|error| {
        let is_under_systemd = std::env::var_os("NOTIFY_SOCKET").is_some();
        match advice(&error, data_dir) {
            Some(advice) if is_under_systemd => anyhow::Error::from(error).context(advice),
            Some(_) | None => error.into(),
        }
    })
}

/// Returns the disk space that images and logs must leave free for the store's snapshots and log, on a disk of this
/// size.
pub(crate) fn reserve(disk_bytes: u64) -> u64 {
    (disk_bytes / 10).min(1 << 30)
}

fn advice(error: &LockError, data_dir: &Path) -> Option<String> {
    let LockError::Io { source, .. } = error else { return None };
    let shown = data_dir.display();
    match source.kind() {
        ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied | ErrorKind::NotFound
            if HOME_DIRS.iter().any(|home| data_dir.starts_with(home)) =>
        {
            Some(format!(
                "data_dir {shown}: jaco.service cannot access home directories; use another directory, such as \
                 /srv/jaco"
            ))
        }
        ErrorKind::ReadOnlyFilesystem => Some(format!(
            "data_dir {shown}: jaco.service can write only to /var/lib/jaco; to allow this directory, create it \
             (install -d -o jaco -g jaco -m 0750 {shown}), run `systemctl edit jaco`, and add the two lines \
             [Service] and ReadWritePaths={shown}"
        )),
        ErrorKind::PermissionDenied => {
            Some(format!("data_dir {shown}: must be owned by the user jaco; run `chown -R jaco:jaco {shown}`"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice_on(kind: ErrorKind, data_dir: &str) -> Option<String> {
        advice(&LockError::Io { path: data_dir.into(), source: kind.into() }, Path::new(data_dir))
    }

    #[test]
    fn the_reserve_is_a_tenth_of_the_disk_and_at_most_one_gib() {
        assert_eq!([0, 5 << 30, 10 << 30, u64::MAX].map(reserve), [0, 512 << 20, 1 << 30, 1 << 30]);
    }

    #[test]
    fn error_for_a_directory_blocked_by_the_unit_explains_how_to_allow_it() {
        let closed = advice_on(ErrorKind::ReadOnlyFilesystem, "/srv/jaco").unwrap();
        for part in ["systemctl edit jaco", "[Service]", "ReadWritePaths=/srv/jaco", "install -d -o jaco"] {
            assert!(closed.contains(part), "{part}: {closed}");
        }
        assert!(advice_on(ErrorKind::PermissionDenied, "/srv/jaco").unwrap().contains("chown -R jaco:jaco /srv/jaco"));
        assert!(advice_on(ErrorKind::PermissionDenied, "/home/a/jaco").unwrap().contains("home directories"));
        assert_eq!(advice_on(ErrorKind::StorageFull, "/srv/jaco"), None);
        assert_eq!(advice(&LockError::InUse { path: "/d".into(), holder: String::new() }, Path::new("/d")), None);
    }
}
