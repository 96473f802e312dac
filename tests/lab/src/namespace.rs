//! Runs code in another network namespace, and runs the commands that configure one.

use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::process::PidRecord;

/// Runs `work` on a thread in the network namespace of a process. Sockets opened by `work` stay in that namespace, and
/// child processes inherit it.
pub(crate) fn inside_network<T: Send>(process: PidRecord, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
    ensure!(process.is_alive(), "process {} of the namespace is gone", process.pid);
    inside_namespace(Path::new(&format!("/proc/{}/ns/net", process.pid)), work)
}

/// Like [`inside_network`], but takes the path of a namespace file.
pub(crate) fn inside_namespace<T: Send>(path: &Path, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
    let namespace = File::open(path).with_context(|| path.display().to_string())?;
    std::thread::scope(|scope| {
        let worker = std::thread::Builder::new().spawn_scoped(scope, || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                .context("entering the network namespace")?;
            Ok(work())
        })?;
        worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Runs a batch of `ip` commands in this thread's namespace, and stops at the first failure.
pub(crate) fn ip(lines: &str) -> anyhow::Result<()> {
    run_with_stdin(Command::new("ip").args(["-batch", "-"]), lines)
}

/// Runs an `nft` script atomically in this thread's namespace.
pub(crate) fn nft(script: &str) -> anyhow::Result<()> {
    run_with_stdin(Command::new("nft").args(["-f", "-"]), script)
}

/// Runs a command and returns its standard output. On failure, the error contains its standard error.
pub(crate) fn call(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output().context(program.to_owned())?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Sets sysctls in this thread's namespace. The names are paths relative to `/proc/sys/net`.
pub(crate) fn set_net_sysctls(settings: &[(&str, &str)]) {
    for (name, value) in settings {
        // Not every kernel has all of these, and a lab works without them.
        let _ = std::fs::write(format!("/proc/sys/net/{name}"), value);
    }
}

fn run_with_stdin(command: &mut Command, text: &str) -> anyhow::Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| name.clone())?;
    if let Some(mut stdin) = child.stdin.take() {
        // A command that exits early reports the reason on standard error.
        let _ = stdin.write_all(text.as_bytes());
    }
    let output = child.wait_with_output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name}: {}\nfor\n{text}", errors.trim());
    Ok(())
}
