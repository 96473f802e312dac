//! Runs a command on a host, or in the switch's network namespace.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use nix::sched::{CloneFlags, setns};

use crate::binary::binary_path;
use crate::cgroup;
use crate::options::lab_name;
use crate::process::{PidRecord, exit_code};
use crate::state::{HostDir, HostSpec, current, read_json};

/// Environment variables of the machine that would misdirect commands on a host. The process that starts this helper
/// removes them, because it may then set one of them for the command.
pub(crate) const UNSET_ENV_VARS: [&str; 16] = [
    "DOCKER_HOST",
    "DOCKER_CONTEXT",
    "JACO_CONFIG",
    "JACO_CONTEXT",
    "JACO_LOG",
    "JACO_SERVER",
    "JACO_SOCKET",
    "JOURNAL_STREAM",
    "ALL_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "all_proxy",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];

/// Runs a command on the host with this directory, and returns its exit code as a shell would. If `detached` is set,
/// the command runs in its own process group, without a terminal, and with the unchanged environment of this process.
///
/// # Errors
/// Fails if the host is not running, or the command cannot be started.
pub fn enter(dir: &Path, detached: bool, command: &[OsString]) -> anyhow::Result<u8> {
    let path = join_host(dir, detached)?;
    run(command, detached, &path)
}

/// Moves this process into the namespaces and cgroups of the host with this directory, and returns the `PATH` to use
/// there.
pub(super) fn join_host(dir: &Path, detached: bool) -> anyhow::Result<OsString> {
    let dir = HostDir::at(dir);
    let spec: HostSpec = read_json(&dir.spec())?;
    let name = spec.name();
    let init = read_json::<PidRecord>(&dir.init()).ok().map(PidRecord::open).transpose()?.flatten();
    let init = init.with_context(|| format!("{name} is not running"))?;
    if detached {
        nix::unistd::setsid().context("cannot create a session")?;
    }
    cgroup::join(&spec.group())?;
    let kinds = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWCGROUP;
    let path = search_path();
    setns(&init, kinds).with_context(|| format!("cannot enter the namespaces of {name}"))?;
    Ok(path)
}

/// Runs a command in the switch's network namespace.
///
/// # Errors
/// Fails if no lab is running, or the command cannot be started.
pub fn enter_switch(command: &[OsString]) -> anyhow::Result<u8> {
    let keeper = current(&lab_name())?.context("no lab is up")?.keeper.open()?.context("the lab has stopped")?;
    let path = search_path();
    setns(&keeper, CloneFlags::CLONE_NEWNET).context("cannot enter the switch's namespace")?;
    run(command, false, &path)
}

/// Returns a `PATH` in which the binaries under test come before those installed on the machine.
fn search_path() -> OsString {
    let mut path = binary_path("jaco").parent().unwrap_or(Path::new("/")).as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path
}

pub(super) fn run(command: &[OsString], detached: bool, path: &OsString) -> anyhow::Result<u8> {
    let (name, arguments) = command.split_first().context("no command")?;
    let mut child = Command::new(name);
    child.args(arguments).env("PATH", path);
    if !detached {
        for variable in UNSET_ENV_VARS {
            child.env_remove(variable);
        }
    }
    if detached {
        child.process_group(0);
    }
    let mut child = child.spawn().with_context(|| name.display().to_string())?;
    Ok(u8::try_from(exit_code(child.wait()?)).unwrap_or(1))
}
