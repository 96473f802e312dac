//! Installs the program that the kernel calls for DRBD events, such as the loss of a peer.
//!
//! Its path is one module parameter for the whole host. `modprobe` cannot set it, because Debian loads the module at
//! boot. The handler passes the events of other devices to the program that it replaced.

use std::path::{Path, PathBuf};
use std::{fs, io};

use jaco_fs::{Durability, create_private_directory, write_atomic};

/// The file in a device's state directory that makes the handler confirm a fence.
pub(super) const PERMIT: &str = "promoting";
const PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";

/// Returns the handler's path. Does not write to `storage` if the handler is current, so that a full disk does not prevent
/// a takeover.
pub(super) fn install(storage: &Path, runtime: &Path) -> io::Result<PathBuf> {
    install_as(Path::new(PARAMETER), storage, runtime)
}

fn install_as(parameter: &Path, storage: &Path, runtime: &Path) -> io::Result<PathBuf> {
    // The runtime directory is usually mounted with `noexec`.
    let path = storage.join("handler");
    let script = include_str!("handler.sh").replace("@RUNTIME@", &runtime.to_string_lossy());
    if fs::read_to_string(&path).ok().as_ref() != Some(&script) {
        create_private_directory(storage)?;
        write_atomic(&path, script.as_bytes(), 0o700, Durability::Full)?;
    }
    let current = fs::read_to_string(parameter)?;
    if Path::new(current.trim_end()) != path {
        create_private_directory(runtime)?;
        write_atomic(&runtime.join("previous-handler"), current.as_bytes(), 0o600, Durability::Unsynced)?;
        fs::write(parameter, path.as_os_str().as_encoded_bytes())?;
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    struct Host(tempfile::TempDir);

    impl Host {
        /// Has the device 7, and `echo` as the previous handler.
        fn new() -> Host {
            let host = Host(tempfile::tempdir().unwrap());
            fs::create_dir_all(host.0.path().join("run/7")).unwrap();
            fs::write(host.0.path().join("parameter"), "/bin/echo\n").unwrap();
            host.install();
            host
        }

        fn install(&self) {
            let root = self.0.path();
            install_as(&root.join("parameter"), &root.join("storage"), &root.join("run")).unwrap();
        }

        /// Returns the exit code and the output.
        fn call(&self, event: &str, subject: &str) -> (i32, String) {
            let handler = fs::read_to_string(self.0.path().join("parameter")).unwrap();
            let output = Command::new("sh").args([&handler, event, subject]).output().unwrap();
            (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
        }
    }

    #[test]
    fn a_fence_is_confirmed_only_during_a_promotion() {
        let host = Host::new();
        assert_eq!(host.call("fence-peer", "jaco-7"), (1, String::new()));
        assert_eq!(host.call("before-resync-target", "minor-7"), (0, String::new()));
        fs::write(host.0.path().join("run/7").join(PERMIT), "").unwrap();
        assert_eq!(host.call("fence-peer", "jaco-7"), (4, String::new()));
    }

    #[test]
    fn events_of_other_devices_go_to_the_previous_handler() {
        let host = Host::new();
        host.install();
        for subject in ["web-7", "minor-8", "jaco-8", "7"] {
            assert_eq!(host.call("fence-peer", subject), (0, format!("fence-peer {subject}\n")));
        }
    }
}
