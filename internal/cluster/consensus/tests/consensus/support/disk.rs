//! Creates test disks: an ext4 image that can simulate a power failure, and a small tmpfs.
//!
//! Both are unmounted and removed when dropped.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// Returns whether this process may mount file systems. If not, prints the name of the skipped test.
pub(crate) fn can_mount(test: &str) -> bool {
    // Root in a container usually lacks the capability.
    let is_permitted =
        Command::new("unshare").args(["--net", "true"]).output().is_ok_and(|output| output.status.success());
    if !is_permitted {
        println!("SKIPPED {test}: it mounts a file system, which needs CAP_SYS_ADMIN");
    }
    is_permitted && jaco_testkit::has_executables(&["mkfs.ext4"])
}

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// An ext4 file system in a file.
pub(crate) struct LoopDisk {
    scratch: TempDir,
    image: PathBuf,
    journal: bool,
    mounted: bool,
}

impl LoopDisk {
    /// Creates and mounts a disk of this size.
    pub(crate) fn new(megabytes: u64) -> LoopDisk {
        let scratch = tempfile::Builder::new().prefix("jaco-controlplane-test-").tempdir().unwrap();
        let image = scratch.path().join("image");
        LoopDisk::create(scratch, image, megabytes, true)
    }

    /// Creates and mounts a disk whose image is in this directory. It has no journal, so that only file writes can
    /// fail.
    pub(crate) fn within(directory: &Path, megabytes: u64) -> LoopDisk {
        let scratch = tempfile::Builder::new().prefix("jaco-controlplane-test-").tempdir().unwrap();
        LoopDisk::create(scratch, directory.join("image"), megabytes, false)
    }

    fn create(scratch: TempDir, image: PathBuf, megabytes: u64, journal: bool) -> LoopDisk {
        File::create(&image).unwrap().set_len(megabytes << 20).unwrap();
        let features = if journal { "has_journal" } else { "^has_journal" };
        run("mkfs.ext4", &["-q", "-F", "-O", features, "-E", "nodiscard,lazy_itable_init=0", text(&image)]);
        std::fs::create_dir(scratch.path().join("mount")).unwrap();
        let mut disk = LoopDisk { scratch, image, journal, mounted: false };
        disk.mount();
        disk
    }

    /// Deallocates all zero blocks of the image in the underlying file system. Later writes to them need space there,
    /// and fail without it.
    pub(crate) fn dig_holes(&self) {
        run("fallocate", &["--dig-holes", text(&self.image)]);
    }

    /// Returns the mount point.
    pub(crate) fn path(&self) -> PathBuf {
        self.scratch.path().join("mount")
    }

    pub(crate) fn mount(&mut self) {
        run("mount", &["-o", "loop", text(&self.image), text(&self.path())]);
        self.mounted = true;
    }

    /// Unmounts the disk. Retries for a while, because a process that was just killed may still be using it.
    pub(crate) fn unmount(&mut self) {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        loop {
            let output = Command::new("umount").arg(self.path()).output().unwrap();
            if output.status.success() {
                break;
            }
            let reason = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(std::time::Instant::now() < deadline, "umount {}: {reason}", self.path().display());
            std::thread::yield_now();
        }
        self.mounted = false;
    }

    /// Simulates a power failure: nothing more reaches the disk, the in-memory part of the journal is lost, and every
    /// call fails.
    #[allow(unsafe_code)] // There is no safe wrapper for this ext4 ioctl.
    pub(crate) fn power_off(&self) {
        /// `EXT4_IOC_SHUTDOWN`, `_IOR('X', 125, __u32)`.
        const SHUTDOWN: libc::c_ulong = 0x8004_587d;
        /// `EXT4_GOING_FLAGS_NOLOGFLUSH`: do not write out the journal first.
        const NO_LOG_FLUSH: u32 = 2;
        use std::os::fd::AsRawFd;
        let directory = File::open(self.path()).unwrap();
        let flags = NO_LOG_FLUSH;
        // SAFETY: the request reads one u32 through a pointer that is valid for the call.
        let result = unsafe { libc::ioctl(directory.as_raw_fd(), SHUTDOWN, &raw const flags) };
        assert_eq!(result, 0, "EXT4_IOC_SHUTDOWN: {}", std::io::Error::last_os_error());
    }

    /// Unmounts the disk and mounts it again, which replays the journal. A disk without a journal is repaired in between.
    pub(crate) fn restore_power(&mut self) {
        self.unmount();
        if !self.journal {
            // e2fsck exits with code 1 if it has repaired something.
            let _repaired = Command::new("e2fsck").args(["-f", "-y", text(&self.image)]).output().unwrap();
        }
        self.mount();
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if self.mounted {
            let _ = Command::new("umount").arg("-l").arg(self.path()).output();
        }
    }
}

/// A fixed-size in-memory file system.
pub(crate) struct Tmpfs {
    scratch: TempDir,
}

impl Tmpfs {
    pub(crate) fn new(megabytes: u64) -> Tmpfs {
        let scratch = tempfile::Builder::new().prefix("jaco-controlplane-test-").tempdir().unwrap();
        run("mount", &["-t", "tmpfs", "-o", &format!("size={megabytes}m"), "none", text(scratch.path())]);
        Tmpfs { scratch }
    }

    pub(crate) fn path(&self) -> &Path {
        self.scratch.path()
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).output();
    }
}
