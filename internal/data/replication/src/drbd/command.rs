//! Runs the system programs that the driver needs.

use std::io;
use std::process::Stdio;

use tokio::process::Command;

/// Runs a program, and returns its standard output. There is no timeout, because a command that is stuck in the kernel
/// could still take effect after the caller has moved on.
pub(super) async fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").stdin(Stdio::null());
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
    async fn a_failure_names_the_program_and_its_reason_in_one_line() {
        assert_eq!(run("echo", &["/dev/loop3"]).await.unwrap(), "/dev/loop3");
        let failed = run("sh", &["-c", "printf 'State change failed\\nin use\\n' >&2; exit 11"]).await.unwrap_err();
        assert_eq!(failed.to_string(), "sh failed (exit status: 11): State change failed in use");
        assert!(run("no-such-program", &[]).await.unwrap_err().to_string().starts_with("cannot run no-such-program"));
    }
}
