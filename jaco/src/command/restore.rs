//! Implements `restore`, which runs `jacod restore` and prints its result.

mod repository;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use clap::Args;
use jaco_backup_sets::set::LocatedBackup;
use jaco_types::{ErrorCode, UserError};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Printable;
use crate::systemd;
use crate::view::backup::Restored;

/// Arguments of `restore`.
#[derive(Debug, Args)]
#[command(override_usage = "jaco restore --repository <ADDRESS> --recovery-key-file <PATH>\n       \
                            jaco restore --input <PATH> --name <HOSTNAME> --recovery-key-file <PATH>")]
pub struct Arguments {
    /// Backup file or directory written by `jaco backup export`; if a directory holds several backups, the newest is
    /// used.
    #[arg(long, value_name = "PATH", required_unless_present = "repository")]
    input: Option<PathBuf>,
    /// This node's name in the restored cluster [default with --repository: its own hostname].
    #[arg(long, value_name = "HOSTNAME", required_unless_present = "repository")]
    name: Option<OsString>,
    /// File with the recovery key that `jaco cluster init` printed.
    #[arg(long, value_name = "PATH")]
    recovery_key_file: PathBuf,
    /// Confirm that all other nodes are off and stay off until they rejoin. Services with `exclusive: true`, which must
    /// never run twice, can then start.
    #[arg(long)]
    old_nodes_are_off: bool,
    /// Do not enable jacod to start at boot.
    #[arg(long)]
    no_systemd_enable: bool,
    #[command(flatten)]
    from_repository: repository::Arguments,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("restore")?;
    let (Some(input), Some(hostname)) = (&arguments.input, &arguments.name) else {
        return repository::run(arguments, invocation).await;
    };
    let backup = LocatedBackup::at(input)?;
    let mut jacod_arguments: Vec<OsString> = vec!["restore".into(), "--input".into(), backup.state().into()];
    // Pass the flag and its value as one argument, so that a name that starts with a hyphen is not parsed as a flag.
    let mut name = OsString::from("--name=");
    name.push(hostname);
    jacod_arguments.push(name);
    jacod_arguments.extend(["--recovery-key-file".into(), arguments.recovery_key_file.clone().into()]);
    let images = backup.path.join(jaco_backup_sets::set::IMAGES);
    if backup.is_set && images.is_dir() {
        jacod_arguments.extend(["--images".into(), images.into()]);
    }
    if arguments.old_nodes_are_off {
        jacod_arguments.push("--old-nodes-are-off".into());
    }
    let restored: Restored = run_jacod(jacod_arguments).await?;
    let unit = if arguments.no_systemd_enable { systemd::Enabled::skipped() } else { systemd::enable().await };
    if backup.path != *input {
        invocation.note(&format!("Used the newest backup in the directory: {}.", backup.path.display()));
    }
    invocation.note(&unit.text);
    invocation.printer().show(&restored)
}

/// The output of `jacod` with `--json`.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Output<T> {
    Result(T),
    Error(OutputError),
}

#[derive(Deserialize)]
struct OutputError {
    code: String,
    message: String,
    #[serde(default)]
    details: std::collections::BTreeMap<String, String>,
}

/// Runs `jacod` with these arguments and prints its result. `jacod` inherits standard error.
pub(super) async fn show_jacod_result<T: Printable + DeserializeOwned>(
    jacod_arguments: Vec<OsString>,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    invocation.printer().show(&run_jacod::<T>(jacod_arguments).await?)
}

/// Runs `jacod` with these arguments and returns its result.
pub(super) async fn run_jacod<T: DeserializeOwned>(jacod_arguments: Vec<OsString>) -> Result<T, UserError> {
    run_jacod_with_input(jacod_arguments, None).await
}

/// Like [`run_jacod`], but also writes `input` to standard input.
async fn run_jacod_with_input<T: DeserializeOwned>(
    mut jacod_arguments: Vec<OsString>,
    input: Option<&[u8]>,
) -> Result<T, UserError> {
    jacod_arguments.push("--json".into());
    let executable = crate::subprocess::daemon_path();
    let mut command = tokio::process::Command::new(&executable);
    command
        .args(&jacod_arguments)
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped());
    let spawn_error = |error| UserError::internal(format!("cannot start {}", executable.display()), error);
    let mut child = command.spawn().map_err(spawn_error)?;
    if let Some((mut stdin, input)) = child.stdin.take().zip(input) {
        // If `jacod` does not read its input, it has failed and reports the reason itself.
        stdin.write_all(input).await.ok();
    }
    let output = child.wait_with_output().await.map_err(spawn_error)?;
    parse_output(&output.stdout).unwrap_or_else(|| {
        Err(UserError::internal(format!("{} exited without a result", executable.display()), output.status))
    })
}

/// Parses the output of `jacod`. Returns `None` if it is invalid, in which case `jacod` has written the reason to
/// standard error.
fn parse_output<T: DeserializeOwned>(output: &[u8]) -> Option<Result<T, UserError>> {
    match serde_json::from_slice(output).ok()? {
        Output::Result(result) => Some(Ok(result)),
        Output::Error(OutputError { code, message, details }) => {
            let code = ErrorCode::parse(&code).unwrap_or(ErrorCode::Internal);
            Some(Err(UserError { code, message, details }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_and_errors_are_read() {
        let error = parse_output::<Restored>(
            br#"{"error":{"code":"restore_not_empty","message":"m","details":{"data_dir":"/d"}}}"#,
        );
        let error = error.unwrap().unwrap_err();
        assert_eq!((error.code, error.details["data_dir"].as_str()), (ErrorCode::RestoreNotEmpty, "/d"));
        let result = parse_output::<Restored>(
            br#"{"result":{"data_dir":"/d","cluster_id":"c","snapshot_index":1,"hostname":"a"}}"#,
        );
        assert_eq!(result.unwrap().unwrap().hostname, "a");
        assert!(parse_output::<Restored>(b"Killed").is_none());
    }
}
