//! Fills, frees, copies and erases a host's disks.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

use super::Host;
use crate::namespace::call;
use crate::options::DataDisk;
use crate::state::DATA_DISK;

/// The file that fills the data disk. It is stored next to the data directory.
const BALLAST: &str = "/run/lab/disk/ballast";

impl Host {
    /// Fills the disk of `/var/lib/jaco` until `leave` bytes are free, replacing any earlier fill. Requires a
    /// size-limited data disk.
    pub fn fill_disk(&self, leave: u64) -> anyhow::Result<()> {
        let path = self.ballast()?;
        let mut file = File::create(&path).context("the ballast")?;
        let status = fstatvfs(&file)?;
        let mut wanted = (status.f_bavail * status.f_frsize).saturating_sub(leave);
        let mut length = 0;
        // This takes several steps, because the file system needs an unknown amount of space for metadata such as
        // extents.
        while wanted >= status.f_frsize {
            match fallocate(&file, FallocateFlags::empty(), length, wanted) {
                Ok(()) => {
                    length += wanted;
                    let free = fstatvfs(&file)?;
                    wanted = (free.f_bavail * free.f_frsize).saturating_sub(leave);
                }
                Err(rustix::io::Errno::NOSPC) => wanted /= 2,
                Err(error) => return Err(error).context("filling the disk"),
            }
        }
        if leave == 0 {
            // The file system may still accept a few more plain writes.
            use std::io::Seek;
            file.seek(std::io::SeekFrom::End(0))?;
            while file.write(&[0; 4096]).is_ok_and(|written| written > 0) {}
        }
        Ok(())
    }

    /// Reverts [`Host::fill_disk`].
    pub fn free_disk(&self) -> anyhow::Result<()> {
        match std::fs::remove_file(self.ballast()?) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).context("the ballast"),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn ballast(&self) -> anyhow::Result<PathBuf> {
        match self.spec.data_disk {
            DataDisk::Ext4 { .. } | DataDisk::WithEngine { .. } | DataDisk::Tmpfs { .. } => self.path(BALLAST),
            DataDisk::Folder => bail!("{} has no size-limited data disk; see LabOptions::data_disk", self.name()),
        }
    }

    /// Copies the data disk image, for use with [`Host::boot_from`].
    pub fn save_disk(&self, to: &Path) -> anyhow::Result<()> {
        self.run(&["fsfreeze", "--freeze", DATA_DISK])?.ok()?;
        let copied = copy_image(&self.dir.image(), to);
        self.run(&["fsfreeze", "--unfreeze", DATA_DISK])?.ok().and(copied)
    }

    /// Kills the host and boots it from a copy of a saved data disk. This takes a tenth of the time that Docker needs
    /// to load its images.
    pub fn boot_from(&self, saved: &Path) -> anyhow::Result<()> {
        self.kill()?;
        std::fs::remove_file(self.dir.image())?;
        copy_image(saved, &self.dir.image())?;
        self.boot()
    }

    /// Erases all disks of a stopped host. It next boots as a fresh machine with the same name and address.
    pub fn wipe_disk(&self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name());
        let disks = self.dir.path().join("disk");
        std::fs::remove_dir_all(&disks).with_context(|| disks.display().to_string())?;
        self.dir.create()
    }
}

fn copy_image(from: &Path, to: &Path) -> anyhow::Result<()> {
    call("cp", &["--sparse=always", &from.display().to_string(), &to.display().to_string()]).map(drop)
}
