//! Reboots the host through systemd, and detects whether it needs a reboot.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use jaco_controlplane::RebootHost;

use crate::config::Config;

/// Debian and Ubuntu create the first of these after an update, and SUSE the second.
const FLAG_FILES: [&str; 2] = ["run/reboot-required", "run/reboot-needed"];

/// The daemon is not permitted to reboot the host. Connecting to this socket makes systemd do so.
pub(crate) struct RebootSocket(PathBuf);

impl RebootSocket {
    pub(crate) fn of(config: &Config) -> RebootSocket {
        RebootSocket(config.unix_socket.with_file_name("reboot.sock"))
    }

    /// Returns why the host needs a reboot. A host that `jaco node reboot` cannot reboot is managed some other way.
    pub(crate) fn pending_reason(&self) -> Option<String> {
        let kernel = rustix::system::uname().release().to_string_lossy().into_owned();
        let booted_at = jaco_text::now_ms() as i64 / 1000 - rustix::system::sysinfo().uptime;
        self.0.exists().then(|| pending_reason(Path::new("/"), &kernel, booted_at))?
    }
}

impl RebootHost for RebootSocket {
    /// systemd creates the socket once per boot. The kernel's boot ID would not change when a host that is itself a
    /// container reboots, and that host would then reboot forever.
    fn boot_id(&self) -> Option<String> {
        self.0.metadata().ok().map(|socket| format!("{}.{:09}", socket.mtime(), socket.mtime_nsec()))
    }

    fn reboot(&self) -> io::Result<()> {
        UnixStream::connect(&self.0)?;
        tracing::info!("rebooting the host, as requested with `jaco node reboot`");
        Ok(())
    }
}

/// Not every distribution creates a flag file for a new kernel. `booted_at` is in seconds since the Unix epoch.
fn pending_reason(root: &Path, running_kernel: &str, booted_at: i64) -> Option<String> {
    // A container does not run the kernels in its own /boot.
    let boots_own_kernel = root.join(format!("boot/vmlinuz-{running_kernel}")).exists();
    let images = std::fs::read_dir(root.join("boot")).into_iter().flatten().flatten().filter(|_| boots_own_kernel);
    // A package keeps the modification time from its build, so the inode's change time tells when it was installed.
    let installed = images.filter(|image| image.metadata().is_ok_and(|file| file.ctime() > booted_at));
    let versions = installed.filter_map(|image| Some(image.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()));
    let kernel = versions.max_by(|left, right| jaco_text::natural(left, right));
    let flag =
        || FLAG_FILES.iter().find(|file| root.join(file).exists()).map(|file| format!("an update has created /{file}"));
    kernel.map(|version| format!("kernel {version} was installed after it booted")).or_else(flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_kernel_or_a_flag_file_requires_a_reboot() {
        let root = tempfile::tempdir().unwrap();
        let create = |file: &str| {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).and_then(|()| std::fs::write(path, "")).unwrap();
        };
        ["boot/vmlinuz-6.1.0-9", "boot/vmlinuz-6.1.0-10", "boot/initrd.img-6.2"].into_iter().for_each(create);
        let reason = |kernel, booted_at| pending_reason(root.path(), kernel, booted_at);
        assert_eq!(reason("6.1.0-9", 0).unwrap(), "kernel 6.1.0-10 was installed after it booted");
        assert_eq!((reason("6.1.0-9", i64::MAX), reason("6.8.0-host", 0)), (None, None));
        create("run/reboot-required");
        assert_eq!(reason("6.1.0-9", i64::MAX).unwrap(), "an update has created /run/reboot-required");
    }
}
