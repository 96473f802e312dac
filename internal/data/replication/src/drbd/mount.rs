//! Runs the operations on a volume's file system in a background thread, because each blocks while I/O is suspended.

use std::ffi::CStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_fs::{create_private_directory, if_present};
use jaco_task::KeyedLock;
use rustix::fs::syncfs;
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_remount, unmount};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::command::run;
use crate::driver::Resource;

/// DRBD 8.4 never completes a flush that finishes while I/O is suspended, because it releases only the requests in its
/// transfer log, and an empty flush is not added there. The database would hang until a reboot. The file system therefore
/// sends no flushes, which is safe because every write to the backing file is synchronous.
const OPTIONS: &CStr = c"errors=remount-ro,nobarrier";
/// After this time, the caller continues, and later observes whether the operation has finished.
const WAIT: Duration = Duration::from_secs(1);

/// Runs one operation at a time for each volume, so that a suspension blocks only one thread.
#[derive(Default)]
pub(super) struct Mounter(KeyedLock);

impl Mounter {
    pub(super) async fn mount(&self, resource: &Resource) -> io::Result<()> {
        let (device, flags) = (device(resource), flags(resource));
        // A page that changes while it is written reaches the two disks with different contents. Some kernels lose this
        // setting when the disk is attached, and ext4 reads it when it mounts.
        fs::write(format!("/sys/block/drbd{}/queue/stable_writes", resource.minor), "1")?;
        let operation = self.run(resource.mount_point(), move |target| {
            create_private_directory(target)?;
            if is_mounted(target)? { Ok(()) } else { Ok(mount(device, target, "ext4", flags, OPTIONS)?) }
        });
        timeout(WAIT, operation).await.unwrap_or(Ok(()))
    }

    /// Applies new mount options.
    pub(super) async fn remount(&self, resource: &Resource) -> io::Result<()> {
        let flags = flags(resource);
        let operation =
            self.while_mounted(resource.mount_point(), move |target| Ok(mount_remount(target, flags, OPTIONS)?));
        timeout(WAIT, operation).await.unwrap_or(Ok(()))
    }

    /// Grows the file system to the size of its device, unless it has that size, and then creates the file `marker`.
    pub(super) async fn grow(&self, resource: &Resource, marker: PathBuf) -> io::Result<()> {
        let (device, runtime) = (device(resource), tokio::runtime::Handle::current());
        let operation = self.while_mounted(resource.mount_point(), move |_| {
            runtime.block_on(run("resize2fs", &[&device]))?;
            fs::write(marker, "")
        });
        timeout(WAIT, operation).await.unwrap_or(Ok(()))
    }

    pub(super) async fn unmount(&self, target: PathBuf) -> io::Result<()> {
        self.unmount_within(target, WAIT).await
    }

    pub(super) async fn unmount_within(&self, target: PathBuf, wait: Duration) -> io::Result<()> {
        let operation = self.run(target, |target| {
            if is_mounted(target)? {
                unmount(target, UnmountFlags::empty())?;
            }
            // This also unmounts it in the containers that have a private copy of the host's mounts.
            if_present(fs::remove_dir(target)).map(drop)
        });
        timeout(wait, operation).await.unwrap_or(Ok(()))
    }

    pub(super) async fn flush(&self, target: PathBuf) -> io::Result<()> {
        self.run(target, |target| if is_mounted(target)? { Ok(syncfs(File::open(target)?)?) } else { Ok(()) }).await
    }

    pub(super) async fn while_mounted<T: Send + 'static>(
        &self,
        target: PathBuf,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let not_mounted = || Err(io::Error::other("the volume is not mounted"));
        self.run(target, move |target| if is_mounted(target)? { operation(target) } else { not_mounted() }).await
    }

    async fn run<T: Send + 'static>(
        &self,
        target: PathBuf,
        operation: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let guard = self.0.lock(&target.to_string_lossy()).await;
        spawn_blocking(move || {
            let _guard = guard;
            operation(&target)
        })
        .await?
    }
}

fn device(resource: &Resource) -> String {
    format!("/dev/drbd{}", resource.minor)
}

fn flags(resource: &Resource) -> MountFlags {
    if resource.is_sync { MountFlags::SYNCHRONOUS } else { MountFlags::empty() }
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
        let _blocked = mounter.0.lock("/no/such/mount").await;
        tokio::time::pause();
        mounter.unmount(PathBuf::from("/no/such/mount")).await.unwrap();
    }
}
