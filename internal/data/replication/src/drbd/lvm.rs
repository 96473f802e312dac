//! Stores a copy's data and metadata in logical volumes, which avoids loop devices. The copy's directory then has
//! symbolic links to them.
//!
//! The volume's file system sends no flushes (see `mount.rs`), and a block device has no equivalent of `chattr +S`. The
//! disks must therefore have no volatile write cache.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use jaco_fs::if_present;

use super::command::run;

/// Sizes are multiples of this. With larger extents, a logical volume would be larger than the other copy, which DRBD
/// rejects.
const MAX_EXTENT_BYTES: u64 = 4 << 20;

/// Returns the free bytes in the volume group.
pub(super) async fn probe(group: &str) -> io::Result<u64> {
    let arguments = ["--noheadings", "--units=b", "--nosuffix", "--options=vg_free,vg_extent_size,pv_name", group];
    let listing = run("vgs", &arguments).await.map_err(|error| {
        io::Error::other(format!("cannot use volume group {group} ({error}); install lvm2, or change `volume_group`"))
    })?;
    let mut free_bytes = 0;
    for line in listing.lines() {
        let [free, extent, device] = Vec::from_iter(line.split_whitespace())[..] else { continue };
        if !extent.parse().is_ok_and(|bytes| MAX_EXTENT_BYTES.is_multiple_of(bytes)) {
            return Err(io::Error::other(format!("volume group {group} must have extents of at most 4 MiB")));
        }
        check_write_through(Path::new("/sys/dev/block"), Path::new(device))?;
        free_bytes = free.parse().map_err(io::Error::other)?;
    }
    Ok(free_bytes)
}

/// Creates or extends a logical volume.
pub(super) async fn allocate(device: &Path, size: u64) -> io::Result<()> {
    let (option, [group, name]) = (format!("--size={size}b"), names(device)?);
    match if_present(File::open(device))?.map(|mut file| file.seek(SeekFrom::End(0))).transpose()? {
        None => run("lvcreate", &["--yes", &option, "--name", name, group]).await.map(drop),
        Some(current) if current < size => run("lvextend", &[&option, &format!("{group}/{name}")]).await.map(drop),
        Some(_) => Ok(()),
    }
}

/// Does nothing if the logical volume does not exist, but fails if its group is not available.
pub(super) async fn delete(device: &Path) -> io::Result<()> {
    let [group, name] = names(device)?;
    run("lvremove", &["--yes", "--select", &format!("lv_name={name}"), group]).await.map(drop)
}

/// Returns the path to attach.
pub(super) fn open(device: &Path) -> io::Result<String> {
    check_write_through(Path::new("/sys/dev/block"), device)?;
    Ok(device.display().to_string())
}

pub(super) fn device(group: &str, name: &str) -> PathBuf {
    Path::new("/dev").join(group).join(name)
}

fn names(device: &Path) -> io::Result<[&str; 2]> {
    let names = device.to_str().and_then(|path| path.strip_prefix("/dev/")?.split_once('/'));
    names.map(Into::into).ok_or_else(|| io::Error::other(format!("{} is not a logical volume", device.display())))
}

fn check_write_through(sysfs: &Path, device: &Path) -> io::Result<()> {
    let number = std::os::unix::fs::MetadataExt::rdev(&device.metadata()?);
    let directory = sysfs.join(format!("{}:{}", rustix::fs::major(number), rustix::fs::minor(number)));
    // A partition has no queue of its own.
    let mode = fs::read_to_string(directory.join("queue/write_cache"))
        .or_else(|_| fs::read_to_string(directory.join("../queue/write_cache")))?;
    if mode.trim() == "write through" {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} has a volatile write cache; turn it off in the disk, or remove `volume_group` from jacod.yaml",
        device.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_or_partition_with_a_volatile_write_cache_is_rejected() {
        let sysfs = tempfile::tempdir().unwrap();
        let check = |queue: &str, mode: &str| {
            fs::create_dir_all(sysfs.path().join(queue)).unwrap();
            fs::write(sysfs.path().join(queue).join("write_cache"), mode).unwrap();
            check_write_through(sysfs.path(), Path::new("/dev/null")).map_err(|error| error.to_string())
        };
        fs::create_dir(sysfs.path().join("1:3")).unwrap();
        assert_eq!(check("queue", "write through\n"), Ok(()));
        assert!(check("1:3/queue", "write back\n").unwrap_err().contains("/dev/null has a volatile write cache"));
    }
}
