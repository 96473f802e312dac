//! Implements `backup`. Most subcommands operate on a backup repository; `export` writes the cluster state to a file,
//! or the state and the volumes to a directory.
//!
//! The file is renamed to its final name only after it is complete and its checksum is verified.

pub mod credentials;
mod events;
mod images;
pub mod repository;
pub mod restore;
mod schedule;
mod set;
mod settings;
mod verify;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use jaco_client::{Client, Deadline};
use jaco_fs::{AtomicFile, Durability, Hashing};
use jaco_proto::v1::backup_response::Part;
use jaco_types::{ErrorCode, UserError};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Format;
use crate::view::backup::Backup;

/// Default timeout for writing the entire file.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(300);

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
#[command(mut_args(|flag| flag.hide(true)))]
pub struct Arguments {
    // Released scripts and installed timers pass these flags without `export`.
    #[command(flatten)]
    export: Export,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Args)]
struct Export {
    /// Write the cluster state, without volumes, to this file (or pass the path to --output).
    #[arg(long, value_name = "PATH", required_unless_present = "dir", conflicts_with_all = ["dir", "keep", "no_volumes", "freeze"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    sets: set::Settings,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Set up a restic repository and start nightly backups.
    Init(repository::Init),
    /// Change the backup schedule, contents and retention.
    #[command(alias = "set")]
    Configure(settings::Arguments),
    /// Show schedules, failures and each volume's backup age.
    Status,
    /// Back up to the repository now.
    Now {
        /// Deployments to back up [default: all].
        deployments: Vec<String>,
    },
    /// List the backups in the repository.
    #[command(visible_alias = "ls")]
    List {
        /// Only list backups of this deployment.
        deployment: Option<String>,
    },
    /// Restore volumes to an earlier state, or from a dead node.
    Restore(restore::Arguments),
    /// Test a restore in a temporary location; list the contents.
    Verify(verify::Arguments),
    /// Delete backups past their retention (also runs daily).
    Prune,
    /// Stop writing to the repository until `resume`.
    Pause,
    /// Resume backups after `pause` or a cluster restore.
    Resume {
        /// Do not prompt for confirmation.
        #[arg(long)]
        yes: bool,
    },
    /// Export the cluster to a file or directory, without restic.
    Export(Export),
    /// Schedule backups to a local directory, without a repository.
    Schedule(schedule::Arguments),
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match &arguments.command {
        Some(Command::Schedule(arguments)) => schedule::run(arguments, invocation).await,
        Some(Command::Verify(arguments)) => verify::run(arguments, invocation).await,
        Some(Command::Init(arguments)) => repository::init(arguments, invocation).await,
        Some(Command::Configure(arguments)) => settings::set(arguments, invocation).await,
        Some(Command::Status) => settings::status(invocation).await,
        Some(Command::Now { deployments }) => repository::now(deployments, invocation).await,
        Some(Command::List { deployment }) => repository::list(deployment.as_deref(), invocation).await,
        Some(Command::Restore(arguments)) => restore::run(arguments, invocation).await,
        Some(Command::Prune) => repository::prune(invocation).await,
        Some(Command::Pause) => settings::pause(invocation).await,
        Some(Command::Resume { yes }) => settings::resume(*yes, invocation).await,
        Some(Command::Export(arguments)) => export(arguments, invocation).await,
        None => export(&arguments.export, invocation).await,
    }
}

async fn export(arguments: &Export, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Some(file) = &arguments.file else {
        schedule::check_directory(arguments.sets.directory())?;
        return set::run(&arguments.sets, invocation).await;
    };
    let deadline = invocation.deadline(BACKUP_TIMEOUT);
    let (backup, images) = write(&invocation.connect().await?, file, deadline).await?;
    for image in images.values() {
        invocation
            .warn(&format!("the backup omits image {image}, which is not in any registry; use --dir to include it"));
    }
    invocation.printer().show(&backup)
}

/// Writes the backup file. Also returns the names, keyed by digest, of the referenced images that are not in any
/// registry.
async fn write(
    client: &Client,
    file: &Path,
    deadline: Deadline,
) -> Result<(Backup, BTreeMap<String, String>), UserError> {
    let write_error = |error: io::Error| cannot_write(file, &error);
    file.file_name().ok_or_else(|| write_error(io::ErrorKind::InvalidInput.into()))?;
    let mut partial =
        Hashing::new(AtomicFile::unique_in(&file.with_file_name(""), ".jaco-backup").map_err(write_error)?);
    let mut chunks = client.backup(deadline).await?;
    let done = loop {
        let Some(next) = deadline.limit(chunks.next()).await else {
            let text =
                format!("the backup timed out after {}s; use --timeout to wait longer", deadline.timeout().as_secs());
            return Err(UserError::new(ErrorCode::Unreachable, text));
        };
        match next?.and_then(|message| message.part) {
            Some(Part::Data(data)) => partial.write_all(&data).map_err(write_error)?,
            Some(Part::Done(done)) => break done,
            None => return Err(transfer_error("the connection closed before the backup was complete")),
        }
    };
    let (bytes, sha256) = (partial.bytes, partial.hex());
    if (bytes, &sha256) != (done.bytes, &done.sha256) {
        return Err(transfer_error("the received data does not match its checksum"));
    }
    partial.inner.commit(file, Durability::Full).map_err(write_error)?;
    let backup = Backup {
        path: file.display().to_string(),
        bytes,
        snapshot_index: done.snapshot_index,
        cluster_id: done.cluster_id,
        sha256,
    };
    Ok((backup, done.images.into_iter().collect()))
}

fn transfer_error(reason: &str) -> UserError {
    UserError::new(ErrorCode::Unreachable, format!("cannot write the backup: {reason}; try again"))
}

fn cannot_write(path: &Path, error: &io::Error) -> UserError {
    let reason = match path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        Some(dir) if error.kind() == io::ErrorKind::NotFound && !dir.exists() => {
            format!("directory {} does not exist; create it, mount its disk, or choose another path", dir.display())
        }
        Some(_) | None => error.to_string(),
    };
    UserError::new(ErrorCode::Usage, format!("cannot write {}: {reason}", path.display())).with("path", path.display())
}

/// Rewrites `backup --output <path>` as `backup --file <path>`, unless the value is an output format.
pub fn destination_as_file(arguments: &[OsString]) -> Vec<OsString> {
    if !arguments.iter().any(|word| word == "backup") {
        return arguments.to_vec();
    }
    let mut words = Vec::with_capacity(arguments.len());
    let mut rest = arguments.iter().peekable();
    while let Some(word) = rest.next() {
        let is_path = |value: &OsStr| value != "backup" && !value.to_str().is_some_and(is_format);
        if (word == "--output" || word == "-o") && rest.peek().is_some_and(|value| is_path(value)) {
            words.push("--file".into());
            continue;
        }
        match word.to_str().and_then(|text| text.strip_prefix("--output=")) {
            Some(value) if !is_format(value) => words.push(format!("--file={value}").into()),
            Some(_) | None => words.push(word.clone()),
        }
    }
    words
}

fn is_format(text: &str) -> bool {
    Format::from_str(text, false).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> String {
        let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
        let words: Vec<String> =
            destination_as_file(&words).into_iter().map(|word| word.into_string().unwrap()).collect();
        words.join(" ")
    }

    #[test]
    fn output_value_that_is_not_a_format_is_the_backup_path() {
        for (given, expected) in [
            ("jaco backup --output /b", "jaco backup --file /b"),
            ("jaco --output b.tar.gz backup", "jaco --file b.tar.gz backup"),
            ("jaco backup --output=/b -o json", "jaco backup --file=/b -o json"),
            ("jaco backup -o /b --format yaml", "jaco backup --file /b --format yaml"),
            ("jaco backup --file b --output json", "jaco backup --file b --output json"),
            ("jaco backup --output=table", "jaco backup --output=table"),
            ("jaco status --output /b", "jaco status --output /b"),
        ] {
            assert_eq!(rewritten(given), expected);
        }
    }
}
