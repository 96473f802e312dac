//! Builds a small web server image from the machine's static busybox, without a registry.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

/// The image reference.
pub const WEB_IMAGE: &str = "jaco.test/web:1";

/// Runs the busybox web server and exits immediately on SIGTERM, which the server itself would ignore as PID 1.
const START: &str = "#!/bin/sh\ntrap 'kill $child; exit 0' TERM\nhttpd -f -p 8080 -h /www &\nchild=$!\nwait $child\n";
/// Responds with the container's hostname and the environment variable VALUE.
const SHOW: &str = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n%s %s\\n' \"$(hostname)\" \"$VALUE\"\n";
/// Responds after two seconds.
const SLOW: &str = "#!/bin/sh\nsleep 2\nprintf 'Content-Type: text/plain\\r\\n\\r\\nslow %s\\n' \"$VALUE\"\n";

/// Dockerfile instructions that turn the web server's root file system into an image.
pub const WEB_IMAGE_CHANGES: &[&str] = &["CMD [\"/bin/start\"]", "ENV PATH=/bin"];

/// Packs the root file system of [`WEB_IMAGE`] into a tar archive in this directory, for `docker import`.
pub fn pack_web_image(dir: &Path) -> anyhow::Result<PathBuf> {
    let root = dir.join("root");
    for name in ["bin", "tmp", "etc", "www/cgi-bin", "data"] {
        std::fs::create_dir_all(root.join(name))?;
    }
    std::fs::copy("/bin/busybox", root.join("bin/busybox"))?;
    for applet in [
        "sh", "httpd", "sleep", "cat", "hostname", "wget", "true", "false", "kill", "printf", "nc", "env", "nslookup",
        "touch", "grep", "test", "rm", "usleep", "timeout",
    ] {
        std::os::unix::fs::symlink("busybox", root.join("bin").join(applet))?;
    }
    std::fs::write(root.join("www/index.html"), "hello from jaco\n")?;
    for (name, text) in [("bin/start", START), ("www/cgi-bin/show", SHOW), ("www/cgi-bin/slow", SLOW)] {
        let path = root.join(name);
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    }
    let tar = dir.join("root.tar");
    pack(&root, &tar)?;
    Ok(tar)
}

fn pack(root: &Path, tar: &Path) -> anyhow::Result<()> {
    let output = Command::new("tar").arg("-C").arg(root).arg("-cf").arg(tar).arg(".").output()?;
    ensure!(output.status.success(), "tar: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
