//! Mounts, flushes and unmounts a volume in a background thread, because each blocks while I/O is suspended.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jaco_fs::{create_private_directory, if_present};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::driver::Resource;

/// DRBD 8.4 never completes a flush that finishes while I/O is suspended, because it releases only the requests in its
/// transfer log, and an empty flush is not added there. The database would hang until a reboot. The file system therefore
/// sends no flushes, which is safe because every write to the backing file is synchronous.
const OPTIONS: &CStr = c"errors=remount-ro,nobarrier";
/// After this time, the caller continues, and later observes whether the operation has finished.
const WAIT: Duration = Duration::from_secs(1);

/// Runs one operation at a time, so that a suspension blocks only one thread.
#[derive(Default)]
pub(super) struct Mounter(Arc<Mutex<()>>);

impl Mounter {
    pub(super) async fn mount(&self, resource: &Resource, target: PathBuf) -> io::Result<()> {
        let device = format!("/dev/drbd{}", resource.minor);
        let flags = if resource.is_sync { MountFlags::SYNCHRONOUS } else { MountFlags::empty() };
        let operation = self.run(move || {
            create_private_directory(&target)?;
            if is_mounted(&target)? { Ok(()) } else { Ok(mount(device, target, "ext4", flags, OPTIONS)?) }
        });
        timeout(WAIT, operation).await.unwrap_or(Ok(()))
    }

    pub(super) async fn unmount(&self, target: PathBuf) -> io::Result<()> {
        let operation = self.run(move || Ok(unmount(target, UnmountFlags::empty())?));
        timeout(WAIT, operation).await.unwrap_or(Ok(()))
    }

    pub(super) async fn flush(&self, target: PathBuf) -> io::Result<()> {
        if !is_mounted(&target)? {
            return Ok(());
        }
        self.run(move || Ok(rustix::fs::syncfs(File::open(target)?)?)).await
    }

    async fn run(&self, operation: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let guard = Arc::clone(&self.0).lock_owned().await;
        spawn_blocking(move || {
            let _guard = guard;
            operation()
        })
        .await?
    }
}

/// Does not block, because the kernel always caches the root inode of a mount.
pub(super) fn is_mounted(target: &Path) -> io::Result<bool> {
    let Some((metadata, parent)) = if_present(target.metadata())?.zip(target.parent()) else { return Ok(false) };
    Ok(metadata.dev() != parent.metadata()?.dev())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mount_point_counts_as_mounted() {
        let directory = tempfile::tempdir().unwrap();
        assert!(is_mounted(Path::new("/proc")).unwrap());
        assert!(!is_mounted(directory.path()).unwrap());
        assert!(!is_mounted(&directory.path().join("missing")).unwrap());
    }

    #[tokio::test]
    async fn a_blocked_flush_does_not_block_the_caller_of_an_unmount() {
        let mounter = Mounter::default();
        let _blocked = mounter.0.lock().await;
        tokio::time::pause();
        mounter.unmount(PathBuf::from("/no/such/mount")).await.unwrap();
    }
}
