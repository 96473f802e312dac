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

/// The file that fills the data disk. It lies beside the data.
const BALLAST: &str = "/run/lab/disk/ballast";

impl Host {
    /// Fills the disk of `/var/lib/jaco` until `leave` bytes are free. Replaces an earlier filling. Needs a data disk with a limit.
    pub fn fill_disk(&self, leave: u64) -> anyhow::Result<()> {
        let path = self.ballast()?;
        let mut file = File::create(&path).context("the ballast")?;
        let status = fstatvfs(&file)?;
        let mut wanted = (status.f_bavail * status.f_frsize).saturating_sub(leave);
        let mut length = 0;
        // The file system needs an unknown part of the space for itself, such as for the file's extents, so this takes several steps.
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
            // A file system may still accept a little more from a writer.
            use std::io::Seek;
            file.seek(std::io::SeekFrom::End(0))?;
            while file.write(&[0; 4096]).is_ok_and(|written| written > 0) {}
        }
        Ok(())
    }

    /// Undoes [`Host::fill_disk`].
    pub fn free_disk(&self) -> anyhow::Result<()> {
        match std::fs::remove_file(self.ballast()?) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error).context("the ballast"),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn ballast(&self) -> anyhow::Result<PathBuf> {
        match self.spec.data_disk {
            DataDisk::Ext4 { .. } | DataDisk::WithEngine { .. } | DataDisk::Tmpfs { .. } => self.path(BALLAST),
            DataDisk::Folder => bail!("{} has no data disk that could be full: see LabOptions::data_disk", self.name()),
        }
    }

    /// Copies the image of the data disk, for [`Host::boot_from`].
    pub fn save_disk(&self, to: &Path) -> anyhow::Result<()> {
        self.run(&["fsfreeze", "--freeze", DATA_DISK])?.ok()?;
        let copied = copy_image(&self.folder.image(), to);
        self.run(&["fsfreeze", "--unfreeze", DATA_DISK])?.ok().and(copied)
    }

    /// Kills the host, and boots it with a copy of a saved data disk. That takes a tenth of the time in which an engine loads its images.
    pub fn boot_from(&self, saved: &Path) -> anyhow::Result<()> {
        self.kill()?;
        std::fs::remove_file(self.folder.image())?;
        copy_image(saved, &self.folder.image())?;
        self.boot()
    }

    /// Erases all disks of a host that is off. The next boot is that of a new machine with the same name and address.
    pub fn wipe_disk(&self) -> anyhow::Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name());
        let disks = self.folder.path().join("disk");
        std::fs::remove_dir_all(&disks).with_context(|| disks.display().to_string())?;
        self.folder.make()
    }
}

fn copy_image(from: &Path, to: &Path) -> anyhow::Result<()> {
    call("cp", &["--sparse=always", &from.display().to_string(), &to.display().to_string()]).map(drop)
}
