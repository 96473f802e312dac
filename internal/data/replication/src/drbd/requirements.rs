//! Checks whether this host can store copies, without loading or creating anything.

use std::path::Path;
use std::{fs, io};

use jaco_fs::{disk_space, if_present};

use super::command::run;
use super::files::check_synchronous_writes;
use super::status::{PROC_DRBD, check_version};

/// Left for the host, and for DRBD's metadata.
const RESERVED_BYTES: u64 = 512 << 20;

/// Each program, with the package that has it.
const PROGRAMS: [(&str, &str); 5] = [
    ("drbdsetup", "drbd-utils"),
    ("drbdmeta", "drbd-utils"),
    ("mkfs.ext4", "e2fsprogs"),
    ("resize2fs", "e2fsprogs"),
    ("losetup", "mount"),
];

/// Returns the bytes that are available for new copies.
pub(super) async fn probe(storage: &Path, volume_group: Option<&str>) -> io::Result<u64> {
    let kernel = rustix::system::uname().release().to_string_lossy().into_owned();
    check_host(Path::new("/"))?;
    match if_present(fs::read_to_string(PROC_DRBD))? {
        Some(status) => check_version(&status)?,
        None if run("modprobe", &["--dry-run", "drbd"]).await.is_ok() => {}
        None => {
            let advice = format!("use Debian's kernel, or on Ubuntu, install linux-modules-extra-{kernel}");
            return Err(io::Error::other(format!("the kernel has no DRBD module; {advice}")));
        }
    }
    let disk = storage.ancestors().find(|path| path.exists()).unwrap_or(storage);
    if rustix::fs::statvfs(disk)?.f_flag.contains(rustix::fs::StatVfsMountFlags::NOEXEC) {
        let path = storage.display();
        return Err(io::Error::other(format!("DRBD's handler cannot run from {path}; mount it without `noexec`")));
    }
    if let Some(group) = volume_group {
        return Ok(super::lvm::probe(group).await?.saturating_sub(RESERVED_BYTES));
    }
    check_synchronous_writes(&kernel, rustix::fs::statfs(disk)?.f_type)?;
    Ok(disk_space(disk)?.0.saturating_sub(RESERVED_BYTES))
}

fn check_host(root: &Path) -> io::Result<()> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let is_installed =
        |program: &str| ["usr/sbin", "usr/bin", "sbin", "bin"].iter().any(|dir| root.join(dir).join(program).exists());
    let problem = if let Some((program, package)) = PROGRAMS.iter().find(|(program, _)| !is_installed(program)) {
        format!("{program} is missing; install the package {package}")
    } else if !read("sys/class/net/jaco0/uevent").contains("DEVTYPE=wireguard") {
        // The userspace mesh runs in the daemon, so each restart of that would suspend all writes.
        "the mesh does not use kernel WireGuard; load the module `wireguard`, and restart JACO".to_owned()
    } else if read("proc/sys/kernel/panic_on_warn").trim() == "1" {
        "kernel.panic_on_warn is set, and DRBD logs a warning during a failover; set it to 0".to_owned()
    } else {
        return Ok(());
    };
    Err(io::Error::other(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missing_requirement_is_named_with_its_remedy() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        };
        let problem = || check_host(root.path()).unwrap_err().to_string();
        assert_eq!(problem(), "drbdsetup is missing; install the package drbd-utils");
        for (program, _) in PROGRAMS {
            write(&format!("usr/sbin/{program}"), "");
        }
        write("sys/class/net/jaco0/uevent", "INTERFACE=jaco0\n");
        assert!(problem().contains("kernel WireGuard"));
        write("sys/class/net/jaco0/uevent", "DEVTYPE=wireguard\nINTERFACE=jaco0\n");
        write("proc/sys/kernel/panic_on_warn", "1\n");
        assert!(problem().contains("panic_on_warn"));
        write("proc/sys/kernel/panic_on_warn", "0\n");
        check_host(root.path()).unwrap();
    }
}
