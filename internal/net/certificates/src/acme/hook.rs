//! Runs the operator's DNS hook, which creates and removes the TXT records for DNS-01.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_no_new_privs};
use tokio::process::{Child, Command};

/// The hook returns only once its record is visible, which takes minutes with some providers.
const TIMEOUT: Duration = Duration::from_mins(5);

/// The path of the hook executable. It is invoked as `<path> present|cleanup <name> <value>`.
#[derive(Debug, Clone)]
pub struct DnsHook(pub PathBuf);

/// Kills the hook and its children on drop, if it is still running.
struct HookProcess(Child);

impl Drop for HookProcess {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _has_exited = kill_process_group(group, Signal::KILL);
        }
    }
}

impl DnsHook {
    pub(super) async fn run(&self, action: &str, name: &str, value: &str) -> io::Result<()> {
        let mut command = Command::new(&self.0);
        command.args([action, name, value]).env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin");
        command.current_dir("/").stdin(Stdio::null()).process_group(0);
        let mut process = HookProcess(spawn_without_capabilities(command)?);
        let status = tokio::time::timeout(TIMEOUT, process.0.wait()).await??;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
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
