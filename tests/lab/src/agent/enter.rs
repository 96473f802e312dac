//! Runs a command in a host, or in the network of the switch.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use nix::sched::{CloneFlags, setns};

use crate::cgroup;
use crate::options::lab_name;
use crate::process::{PidRecord, exit_code};
use crate::program::program;
use crate::state::{HostFolder, HostSpec, current, read_json};

/// Variables of the machine's environment that would mislead programs in a host. The process that starts this helper removes them, as it
/// may then set one of them for the program.
pub(crate) const FOREIGN: [&str; 16] = [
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

/// Runs a command in the host of this folder, and returns its exit code as a shell would. With `apart` the command has a process group of
/// its own, no terminal, and the unchanged environment of this process.
///
/// # Errors
/// When the host does not run, or the command cannot be started.
pub fn enter(folder: &Path, apart: bool, command: &[OsString]) -> anyhow::Result<u8> {
    let path = move_into(folder, apart)?;
    run(command, apart, &path)
}

/// Moves this process into the host of this folder, and returns the search path for programs there.
pub(super) fn move_into(folder: &Path, apart: bool) -> anyhow::Result<OsString> {
    let folder = HostFolder::at(folder);
    let spec: HostSpec = read_json(&folder.spec())?;
    let name = spec.name();
    let init = read_json::<PidRecord>(&folder.init()).ok().map(PidRecord::open).transpose()?.flatten();
    let init = init.with_context(|| format!("{name} is not running"))?;
    if apart {
        nix::unistd::setsid().context("a session of its own")?;
    }
    cgroup::join(&spec.group())?;
    let kinds = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWCGROUP;
    let path = search_path();
    setns(&init, kinds).with_context(|| format!("the namespaces of {name}"))?;
    Ok(path)
}

/// Runs a command in the network namespace of the switch.
///
/// # Errors
/// When no lab is up, or the command cannot be started.
pub fn enter_switch(command: &[OsString]) -> anyhow::Result<u8> {
    let keeper = current(&lab_name())?.context("no lab is up")?.keeper.open()?.context("the lab ended")?;
    let path = search_path();
    setns(&keeper, CloneFlags::CLONE_NEWNET).context("the switch's namespace")?;
    run(command, false, &path)
}

/// The search path. The programs under test come before those that the machine has installed.
fn search_path() -> OsString {
    let mut path = program("jaco").parent().unwrap_or(Path::new("/")).as_os_str().to_owned();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    path
}

pub(super) fn run(command: &[OsString], apart: bool, path: &OsString) -> anyhow::Result<u8> {
    let (name, arguments) = command.split_first().context("no command")?;
    let mut child = Command::new(name);
    child.args(arguments).env("PATH", path);
    if !apart {
        for variable in FOREIGN {
            child.env_remove(variable);
        }
    }
    if apart {
        child.process_group(0);
    }
    let mut child = child.spawn().with_context(|| name.display().to_string())?;
    Ok(u8::try_from(exit_code(child.wait()?)).unwrap_or(1))
}
