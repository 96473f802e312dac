//! Creates the two files that store a copy, and opens them as loop devices. Either may instead be a link to a logical
//! volume (see `lvm.rs`).
//!
//! Both files are preallocated, so that the volume does not depend on free space on the host's disk. Every write to the
//! data is synchronous, because the volume's file system must not send flushes (see `mount.rs`).

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use jaco_fs::{create_directory, if_present, sync_directory};
use rustix::fs::{FallocateFlags, FsWord, IFlags, fallocate, fstatfs, ioctl_getflags, ioctl_setflags};

use super::command::run;
use super::lvm;
use crate::driver::DATA_DIRECTORY;

const DATA: &str = "data";
const METADATA: &str = "metadata";
const MIB: u64 = 1 << 20;
const EXT4_MAGIC: FsWord = 0xEF53;
const XFS_MAGIC: FsWord = 0x5846_5342;
const MIN_KERNEL: [u32; 2] = [6, 1];

pub(super) struct Files {
    pub(super) directory: PathBuf,
    /// `drbdmeta` locks this minor, and refuses to work on an attached one.
    pub(super) minor: u32,
    pub(super) size: u64,
    /// The LVM volume group for files that do not exist yet.
    pub(super) volume_group: Option<String>,
}

impl Files {
    /// An I/O error does not count, because the files may be intact when the disk works again.
    pub(super) fn are_missing(&self) -> bool {
        let is_missing = |file| matches!(if_present(self.directory.join(file).symlink_metadata()), Ok(None));
        [DATA, METADATA].into_iter().any(is_missing)
    }

    /// Creates a copy with an empty file system. It appears atomically, and never replaces existing files.
    pub(super) async fn create(&self) -> io::Result<()> {
        // The final rename would fail too, but a logical volume would have been formatted by then.
        if if_present(self.directory.join(DATA).symlink_metadata())?.is_some() {
            return Err(io::Error::other(format!("{} already has data; move it away", self.directory.display())));
        }
        let temporary = self.directory.with_added_extension("new");
        // Only an interrupted creation is known to have left nothing of value in the logical volume.
        match self.logical_volume(Path::new(DATA)).filter(|device| device.exists()) {
            Some(_) if temporary.join(DATA).is_symlink() => {}
            Some(device) => {
                let text = format!("{} may have data; rename it with `lvrename`", device.display());
                return Err(io::Error::other(text));
            }
            None => _ = if_present(fs::remove_dir_all(&temporary))?,
        }
        create_directory(&temporary, 0o700)?;
        let (data, metadata, content) = (temporary.join(DATA), temporary.join(METADATA), temporary.join("content"));
        fs::create_dir_all(content.join(DATA_DIRECTORY))?;
        self.allocate(&data, self.size).await?;
        // Lazy initialization and discards would punch holes into the file later.
        let options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0";
        run("mkfs.ext4", &["-q", "-b", "4096", "-m", "0", "-E", options, "-d", text(&content)?, text(&data)?]).await?;
        fs::remove_dir_all(content)?;
        self.allocate(&data, self.size).await?;

        self.write_blank_metadata(&metadata).await?;
        // A generation UUID and the flags "consistent" and "was up to date" make `primary --force` unnecessary. The
        // lowest bit of the UUID is the role.
        let uuid = getrandom::u64().map_err(io::Error::other)? & !1;
        self.drbdmeta(&metadata, &["set-gi", &format!("{uuid:016X}:0:0:0:1:1")]).await?;
        File::open(&metadata)?.sync_all()?;
        sync_directory(&temporary)?;
        fs::rename(&temporary, &self.directory)?;
        self.directory.parent().map_or(Ok(()), sync_directory)
    }

    /// Replaces the metadata with a blank one, and creates missing files. The data stays until a resync overwrites it.
    pub(super) async fn reset(&self) -> io::Result<()> {
        create_directory(&self.directory, 0o700)?;
        let temporary = self.directory.join(METADATA).with_added_extension("new");
        self.write_blank_metadata(&temporary).await?;
        File::open(&temporary)?.sync_all()?;
        fs::rename(temporary, self.directory.join(METADATA))?;
        // Old metadata must never describe a new data file.
        sync_directory(&self.directory)?;
        self.allocate(&self.directory.join(DATA), self.size).await?;
        sync_directory(&self.directory)
    }

    /// Extends the files of an attached copy and their loop devices to the current size.
    pub(super) async fn grow(&self) -> io::Result<()> {
        for (file, size) in [(METADATA, metadata_size(self.size)), (DATA, self.size)] {
            let path = self.directory.join(file);
            self.allocate(&path, size).await?;
            if path.is_symlink() {
                continue;
            }
            let device = run("losetup", &["--noheadings", "--output=NAME", "--associated", text(&path)?]).await?;
            run("losetup", &["--set-capacity", &device]).await?;
        }
        Ok(())
    }

    pub(super) async fn delete(&self) -> io::Result<()> {
        for directory in [self.directory.with_added_extension("new"), self.directory.clone()] {
            for device in [DATA, METADATA].into_iter().filter_map(|file| directory.join(file).read_link().ok()) {
                lvm::delete(&device).await?;
            }
            if_present(tokio::fs::remove_dir_all(directory).await)?;
        }
        Ok(())
    }

    /// Marks the blocks that were being written during a crash for the next resync.
    pub(super) async fn replay_activity_log(&self) -> io::Result<()> {
        self.drbdmeta(&self.directory.join(METADATA), &["apply-al"]).await
    }

    /// Returns the block devices for the data and the metadata.
    pub(super) async fn open_devices(&self) -> io::Result<[String; 2]> {
        Ok([self.open_device(DATA).await?, self.open_device(METADATA).await?])
    }

    /// Direct I/O avoids a second page cache, whose writeback would need memory in order to free memory.
    async fn open_device(&self, file: &str) -> io::Result<String> {
        let path = self.directory.join(file);
        if let Ok(device) = path.read_link() {
            return lvm::open(&device);
        }
        if file == DATA {
            make_synchronous(&path)?;
        }
        let device = run("losetup", &["--find", "--show", "--nooverlap", "--direct-io=on", text(&path)?]).await?;
        // Otherwise `fstrim` would undo the preallocation. Blocks that ext4 zeroes can still become holes.
        fs::write(format!("/sys/block/{}/queue/discard_max_bytes", device.trim_start_matches("/dev/")), "0")?;
        Ok(device)
    }

    async fn write_blank_metadata(&self, path: &Path) -> io::Result<()> {
        if_present(fs::remove_file(path))?;
        self.allocate(path, metadata_size(self.size)).await?;
        self.drbdmeta(path, &["create-md"]).await
    }

    /// Returns the device that a new file would link to.
    fn logical_volume(&self, path: &Path) -> Option<PathBuf> {
        // The volume's own name may be too long for LVM. The rest of the copy's name is unique with the minor.
        let copy = self.directory.file_name().unwrap_or_default().to_string_lossy();
        let unique = Vec::from_iter(copy.rsplit('.').take(2)).join("-");
        let name = format!("jaco-{unique}-{}-{}", self.minor, path.file_stem().unwrap_or_default().display());
        Some(lvm::device(self.volume_group.as_ref()?, &name))
    }

    /// Creates or extends a file. The link comes before its logical volume, so that a crash leaks none.
    async fn allocate(&self, path: &Path, size: u64) -> io::Result<()> {
        if let Some(device) = self.logical_volume(path).filter(|_| !path.is_symlink() && !path.exists()) {
            symlink(device, path)?;
            path.parent().map_or(Ok(()), sync_directory)?;
        }
        match path.read_link() {
            Ok(device) => lvm::allocate(&device, size).await,
            Err(_) => allocate(path, size),
        }
    }

    async fn drbdmeta(&self, path: &Path, command: &[&str]) -> io::Result<()> {
        let minor = self.minor.to_string();
        run("drbdmeta", &[&["--force", &minor, "v08", text(path)?, "flex-external"], command].concat()).await.map(drop)
    }
}

/// Does the same as `chattr +S`. The loop driver ignores `O_DSYNC` for direct I/O, but not this attribute.
fn make_synchronous(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    check_synchronous_writes(&rustix::system::uname().release().to_string_lossy(), fstatfs(&file)?.f_type)?;
    Ok(ioctl_setflags(&file, ioctl_getflags(&file)? | IFlags::SYNC)?)
}

/// Elsewhere, the attribute may have no effect on a loop device, and a power failure would lose acknowledged writes.
pub(super) fn check_synchronous_writes(kernel: &str, file_system: FsWord) -> io::Result<()> {
    let version = kernel.split(['.', '-']).map_while(|part| part.parse::<u32>().ok());
    if version.lt(MIN_KERNEL) {
        return Err(io::Error::other(format!("replicated volumes require Linux 6.1 or later, not {kernel}")));
    }
    if ![EXT4_MAGIC, XFS_MAGIC].contains(&file_system) {
        return Err(io::Error::other("replicated volumes must be stored on ext4 or XFS"));
    }
    Ok(())
}

/// The bitmap has one bit for every 4 KiB. The header and the activity log take another 36 KiB.
fn metadata_size(size: u64) -> u64 {
    size.div_ceil(8 * 4096).next_multiple_of(MIB) + MIB
}

fn allocate(path: &Path, size: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, size)?;
    file.sync_all()
}

fn text(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| io::Error::other(format!("{} is not valid UTF-8", path.display())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_metadata_has_space_for_the_bitmap() {
        assert_eq!(metadata_size(256 * MIB), 2 * MIB);
        assert_eq!(metadata_size(1 << 40), 33 * MIB);
    }

    #[test]
    fn a_host_that_may_ignore_synchronous_writes_is_rejected() {
        const BTRFS_MAGIC: FsWord = 0x9123_683E;
        check_synchronous_writes("6.1.0-61-cloud-amd64", EXT4_MAGIC).unwrap();
        check_synchronous_writes("6.12.57+deb13-amd64", XFS_MAGIC).unwrap();
        assert!(check_synchronous_writes("5.15.0-91-generic", EXT4_MAGIC).unwrap_err().to_string().contains("6.1"));
        assert!(check_synchronous_writes("7.0.0", BTRFS_MAGIC).unwrap_err().to_string().contains("ext4 or XFS"));
    }

    #[tokio::test]
    async fn creating_a_copy_leaves_an_existing_logical_volume_alone() {
        let storage = tempfile::tempdir().unwrap();
        let files = Files { directory: storage.path().join("db"), minor: 0, size: MIB, volume_group: None };
        fs::create_dir(&files.directory).unwrap();
        symlink(storage.path().join("device"), files.directory.join(DATA)).unwrap();
        assert!(files.create().await.unwrap_err().to_string().contains("already has data"));

        // An absolute path replaces `/dev`.
        fs::remove_dir_all(&files.directory).unwrap();
        let files = Files { volume_group: Some(storage.path().display().to_string()), ..files };
        fs::write(files.logical_volume(Path::new(DATA)).unwrap(), "").unwrap();
        assert!(files.create().await.unwrap_err().to_string().contains("lvrename"));
        assert!(!storage.path().join("db.new").exists());

        // Each retry of an interrupted creation fails here, because the device is no logical volume.
        let link = storage.path().join("db.new").join(DATA);
        fs::create_dir(link.parent().unwrap()).unwrap();
        symlink(files.logical_volume(Path::new(DATA)).unwrap(), &link).unwrap();
        let original = storage.path().join("original");
        fs::hard_link(&link, &original).unwrap();
        assert!(!files.create().await.unwrap_err().to_string().contains("lvrename"));
        assert_eq!(original.symlink_metadata().unwrap().nlink(), 2, "a crash could have found the link missing");
    }

    #[test]
    fn a_copy_is_missing_without_either_file_but_not_because_of_an_error() {
        let storage = tempfile::tempdir().unwrap();
        let files = Files { directory: storage.path().join("db"), minor: 0, size: MIB, volume_group: None };
        assert!(files.are_missing());
        fs::write(&files.directory, "a lookup below a file fails with ENOTDIR").unwrap();
        assert!(!files.are_missing());

        let files = Files { directory: storage.path().to_owned(), ..files };
        allocate(&files.directory.join(DATA), MIB).unwrap();
        assert!(files.are_missing());
        allocate(&files.directory.join(METADATA), MIB).unwrap();
        assert!(!files.are_missing());
    }
}
