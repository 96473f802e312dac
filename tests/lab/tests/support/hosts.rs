//! Runs scripts on hosts, creates projects, and upgrades a host to the newest Docker version.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Host, NEWEST_BIN_DIR, Project, WEB_IMAGE, announce, eventually};

/// Creates a project. In its compose file, `$` expands to the test image.
pub(crate) fn project(name: &str, jaco: &str, compose: &str) -> anyhow::Result<Project> {
    Project::new(
        &format!("deployment: {name}\n{jaco}"),
        &compose.replace('$', &format!("image: '{WEB_IMAGE}', pull_policy: never")),
    )
}

pub(crate) fn shell(host: &Host, script: &str) -> anyhow::Result<String> {
    host.run(&["sh", "-ec", script])?.ok().with_context(|| format!("{script} on {}", host.name()))
}

pub(crate) fn within<T>(seconds: u64, what: &str, mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually(Duration::from_secs(seconds), what, || check().map_err(|error| format!("{error:#}")))
}

/// Binds a Unix socket on a host, replacing any stale one. The daemon's unprivileged user may connect to it.
pub(crate) fn bind_socket<T>(host: &Host, path: &str, bind: fn(PathBuf) -> std::io::Result<T>) -> anyhow::Result<T> {
    let file = host.path(path)?;
    let _ = std::fs::remove_file(&file);
    let socket = bind(file.clone()).with_context(|| format!("binding {path}"))?;
    std::fs::set_permissions(file, PermissionsExt::from_mode(0o666))?;
    Ok(socket)
}

pub(crate) fn has_newest_engine() -> bool {
    Path::new(NEWEST_BIN_DIR).exists()
}

pub(crate) fn engine_version(host: &Host) -> anyhow::Result<String> {
    host.docker(&["version", "--format", "{{.Server.Version}}"])
}

/// Upgrades a host to the newest Docker version. If Debian sid currently has no Docker package, the host keeps its
/// version, and `network::the_hosts_have_the_oldest_and_the_newest_engine` is skipped to report that.
pub(crate) fn upgrade_engine(host: &Host) -> anyhow::Result<()> {
    if has_newest_engine() {
        let before = engine_version(host)?;
        host.upgrade_docker()?;
        announce(&format!("{} has engine {} in place of {before}", host.name(), engine_version(host)?));
    }
    Ok(())
}
