//! Runs the system programs that the driver needs.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::process::Stdio;

use jaco_fs::if_present;
use tokio::process::Command;

/// Runs a program, and returns its standard output. There is no timeout, because a command that is stuck in the kernel
/// could still take effect after the caller has moved on.
pub(super) async fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    run_with_input(Stdio::null(), program, arguments).await
}

/// Like [`run`], but the program holds a lock on `directory` until it exits, even if this process is killed first. A
/// late `resume-io` or `connect` would otherwise undo what the next process has observed.
pub(super) async fn run_exclusively(directory: &Path, program: &str, arguments: &[&str]) -> io::Result<()> {
    let lock = File::open(directory)?;
    lock.try_lock().map_err(busy)?;
    run_with_input(lock.into(), program, arguments).await.map(drop)
}

/// Fails while a program from [`run_exclusively`] is running.
pub(super) fn check_idle(directory: &Path) -> io::Result<()> {
    let Some(lock) = if_present(File::open(directory))? else { return Ok(()) };
    lock.try_lock().map_err(busy)?;
    // A concurrent fork may hold a duplicate of the descriptor, so closing it is not enough.
    lock.unlock()
}

fn busy(error: TryLockError) -> io::Error {
    match error {
        TryLockError::WouldBlock => io::Error::other("an earlier DRBD command is still running"),
        TryLockError::Error(error) => error,
    }
}

async fn run_with_input(input: Stdio, program: &str, arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(input);
    let output = command.output().await.map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let reason =
        Vec::from_iter(String::from_utf8_lossy(&output.stderr).split_whitespace().map(str::to_owned)).join(" ");
    Err(io::Error::other(format!("{program} failed ({}): {reason}", output.status)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_command_that_outlives_its_caller_blocks_observations_until_it_exits() {
        let directory = tempfile::tempdir().unwrap();
        let (started, finish) = (directory.path().join("started"), directory.path().join("finish"));
        let script = format!("touch {started:?}; until [ -e {finish:?} ] || [ ! -e {started:?} ]; do sleep 0.01; done");
        let arguments = ["-c", &script];
        tokio::select! {
            result = run_exclusively(directory.path(), "sh", &arguments) => panic!("{result:?}"),
            () = jaco_testkit::eventually("the command starts", async || started.exists()) => {}
        }
        assert_eq!(check_idle(directory.path()).unwrap_err().to_string(), "an earlier DRBD command is still running");
        File::create(finish).unwrap();
        jaco_testkit::eventually("the lock is released", async || check_idle(directory.path()).is_ok()).await;
    }

    #[tokio::test]
    async fn a_failure_names_the_program_and_its_reason_in_one_line() {
        assert_eq!(run("echo", &["/dev/loop3"]).await.unwrap(), "/dev/loop3");
        let failed = run("sh", &["-c", "printf 'State change failed\\nin use\\n' >&2; exit 11"]).await.unwrap_err();
        assert_eq!(failed.to_string(), "sh failed (exit status: 11): State change failed in use");
        assert!(run("no-such-program", &[]).await.unwrap_err().to_string().starts_with("cannot run no-such-program"));
    }
}
