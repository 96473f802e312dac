//! Runs an operator's hook with an empty environment and without the daemon's capabilities.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use jaco_http_client::printable;
use jaco_types::DeploymentName;
use rustix::process::{Pid, Signal, kill_process_group};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_no_new_privs};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::error::FailoverError;

/// The timeout for a hook that calls a provider's API.
pub(crate) const PROVIDER_TIMEOUT: Duration = Duration::from_secs(45);
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

/// The path of a hook. Its standard error goes to the daemon's.
#[derive(Debug, Clone)]
pub struct Hook(pub PathBuf);

/// Kills the hook and its children on drop, if it is still running.
struct HookProcess(Child);

impl Drop for HookProcess {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _has_exited = kill_process_group(group, Signal::KILL);
        }
    }
}

impl Hook {
    /// API clients choose a hook by name, so that they can run only what root has installed in `directory`.
    pub(crate) fn named(directory: &Path, name: &str) -> Result<Hook, FailoverError> {
        DeploymentName::new(name).map(|_| Hook(directory.join(name))).map_err(|_| FailoverError::InvalidHookName)
    }

    pub(crate) fn is_installed(&self) -> bool {
        self.0.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    }

    /// Runs the hook with the daemon's standard output.
    pub async fn run(&self, arguments: &[&str], limit: Duration) -> io::Result<()> {
        let status = timeout(limit, self.spawn(arguments, Stdio::inherit())?.0.wait()).await??;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
    }

    /// Runs the hook, and returns its standard output. The error includes the last line of that output. It does not
    /// include standard error, where a trace of a script may reveal its credentials.
    pub(crate) async fn output(&self, arguments: &[&str]) -> Result<String, String> {
        let run = async {
            let mut process = self.spawn(arguments, Stdio::piped())?;
            let mut output = Vec::new();
            if let Some(pipe) = process.0.stdout.take() {
                pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
            }
            io::Result::Ok((process.0.wait().await?, String::from_utf8_lossy(&output).into_owned()))
        };
        let path = self.0.display();
        match timeout(PROVIDER_TIMEOUT, run).await {
            Ok(Ok((status, output))) if status.success() => Ok(output),
            Ok(Ok((status, output))) => Err(match output.trim_end().lines().next_back() {
                Some(reason) => format!("hook {path} failed: {}", printable(reason)),
                None => format!("hook {path} failed ({status}); its standard error is in the node's journal"),
            }),
            Ok(Err(error)) => Err(format!("cannot run hook {path}, which every node must have: {error}")),
            Err(_elapsed) => Err(format!("hook {path} timed out after {} s", PROVIDER_TIMEOUT.as_secs())),
        }
    }

    fn spawn(&self, arguments: &[&str], stdout: Stdio) -> io::Result<HookProcess> {
        let mut command = Command::new(&self.0);
        command.args(arguments).env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin");
        command.current_dir("/").stdin(Stdio::null()).stdout(stdout).process_group(0);
        spawn_without_capabilities(command).map(HookProcess)
    }
}

/// Spawns the command without capabilities. Capabilities are per thread, so a short-lived thread drops its own and
/// spawns the child, while the daemon keeps them.
fn spawn_without_capabilities(mut command: Command) -> io::Result<Child> {
    let runtime = tokio::runtime::Handle::current();
    let thread = std::thread::Builder::new().spawn(move || {
        let _context = runtime.enter();
        let none = CapabilitySet::empty();
        set_no_new_privs(true)?;
        set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
        command.spawn()
    })?;
    thread.join().map_err(|_| io::Error::other("the thread that starts the hook panicked"))?
}
