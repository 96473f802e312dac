//! Grows an attached copy, applies its mount options, compares it with the other one, and reports on it.

use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use jaco_fs::{Durability, disk_space, if_present, write_atomic};
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::Drbd;
use super::status::{self, PROC_DRBD};
use crate::driver::Resource;
use crate::local::{Connection, Device, Disk, LocalCopy};
use crate::storage::{Report, Verification};

const VERIFICATION_INTERVAL: Duration = Duration::from_hours(7 * 24);
/// Marks a copy whose next comparison is expected to find differences, because new logical extents are not zeroed.
const GROWN: &str = "grown";
/// The kernel's unit for the size of a block device.
const SECTOR_BYTES: u64 = 512;

impl Drbd {
    pub(super) async fn maintain_copy(&self, resource: &Resource) -> io::Result<Report> {
        let device = match self.local_copy(resource)? {
            LocalCopy::Attached(device) if device.disk != Disk::Failed => device,
            copy => return Ok(Report { exists: copy != LocalCopy::Missing, ..Report::default() }),
        };
        let text = fs::read_to_string(PROC_DRBD)?;
        let progress = status::progress(&text, resource.minor).filter(|_| device.connection == Connection::Connected);
        // A resync or a comparison is not running, and a change of the size or the connection would interrupt none.
        let is_idle = progress.is_some_and(|(state, _)| state == "Connected") && device.peer_disk == Disk::UpToDate;
        let out_of_sync_bytes = progress.map(|(_, bytes)| bytes);
        let is_inconsistent = matches!(device.disk, Disk::Inconsistent | Disk::Outdated);
        let mut report = Report { exists: true, is_inconsistent, out_of_sync_bytes, ..Report::default() };
        self.grow(resource, device, is_idle).await?;
        if device.is_mounted && !device.is_suspended {
            report.free_bytes = Some(disk_space(&resource.mount_point())?.0);
            let flags = statvfs(resource.mount_point())?.f_flag;
            // A remount would make a file system writable again that an error has made read-only.
            let is_writable = !flags.contains(StatVfsMountFlags::RDONLY);
            if is_writable && flags.contains(StatVfsMountFlags::SYNCHRONOUS) != resource.is_sync {
                self.mounter.remount(resource).await?;
            }
            report.verification = self.verify(resource, out_of_sync_bytes.filter(|_| is_idle)).await?;
        }
        Ok(report)
    }

    /// The device grows only once both nodes have extended their files, so the primary keeps trying.
    async fn grow(&self, resource: &Resource, device: Device, is_idle: bool) -> io::Result<()> {
        let sectors = fs::read_to_string(format!("/sys/block/drbd{}/size", resource.minor))?;
        if sectors.trim().parse::<u64>().map_err(io::Error::other)? * SECTOR_BYTES < resource.size {
            self.files(resource).grow().await?;
            if device.is_mounted && is_idle {
                fs::write(self.files(resource).directory.join(GROWN), "")?;
                // A resync of the new blocks would make the standby unusable until it has finished.
                self.drbdsetup(resource, &["resize", &resource.minor.to_string(), "--assume-clean"]).await?;
            }
        } else if device.is_mounted && !device.is_suspended {
            let marker = self.state_directory(resource).join(format!("size-{}", resource.size));
            if !marker.exists() {
                self.mounter.grow(resource, marker).await?;
            }
        }
        Ok(())
    }

    /// `mismatched_bytes` is `None` unless the copies are connected and idle.
    async fn verify(&self, resource: &Resource, mismatched_bytes: Option<u64>) -> io::Result<Verification> {
        let path = self.files(resource).directory.join("verification");
        let stored = if_present(fs::read(&path))?.and_then(|json| serde_json::from_slice::<Verification>(&json).ok());
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let begun = Verification { started_at_ms: now.as_secs() * 1000, ..Verification::default() };
        let is_due =
            |last: Verification| now.abs_diff(Duration::from_millis(last.started_at_ms)) >= VERIFICATION_INTERVAL;
        let next = match (stored, mismatched_bytes) {
            (None, _) => begun,
            (Some(last), Some(mismatched_bytes)) if last.is_running => {
                if mismatched_bytes > 0 {
                    // DRBD copies the marked blocks when it connects again.
                    self.disconnect(resource).await?;
                }
                let has_grown = if_present(fs::remove_file(path.with_file_name(GROWN)))?.is_some();
                Verification {
                    is_running: false,
                    mismatched_bytes: if has_grown { 0 } else { mismatched_bytes },
                    ..last
                }
            }
            (Some(last), Some(_)) if is_due(last) => {
                self.drbdsetup(resource, &["verify", &resource.minor.to_string(), "--start=0"]).await?;
                Verification { is_running: true, ..begun }
            }
            (Some(last), _) => return Ok(last),
        };
        write_atomic(&path, &serde_json::to_vec(&next)?, 0o600, Durability::Unsynced).map(|()| next)
    }
}
