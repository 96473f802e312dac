//! `backup`: writes the whole state of the cluster to one file, or with the volumes to a directory. Its subcommands work
//! on a repository.
//!
//! The file appears under its name only when it is complete and its checksum is right.

mod events;
mod images;
pub mod login;
mod repository;
pub mod restore;
mod schedule;
mod set;
mod settings;
mod verify;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use jaco_client::{Client, Deadline};
use jaco_proto::v1::backup_response::Part;
use jaco_types::{ErrorCode, UserError};
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::printer::Format;
use crate::view::backup::Backup;

/// Default deadline, for the whole file.
const WHOLE: Duration = Duration::from_secs(300);

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Arguments {
    /// Where to write the backup; --output does the same when it names no format.
    #[arg(long, value_name = "PATH", required_unless_present = "dir", conflicts_with_all = ["dir", "keep", "no_volumes", "freeze"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    sets: set::Settings,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Give the cluster a restic repository, and begin nightly backups.
    Init(repository::Init),
    /// Change when backups are made, what they have, and how long they stay.
    Set(settings::Arguments),
    /// Show the schedules, failures, and the age of each volume's backup.
    Status,
    /// Make a backup in the repository now.
    Now {
        /// The deployments; by default all.
        deployments: Vec<String>,
    },
    /// List the backups in the repository.
    #[command(visible_alias = "ls")]
    List {
        /// Only those of this deployment.
        deployment: Option<String>,
    },
    /// Take volumes back in time, or bring back those of a dead server.
    Restore(restore::Arguments),
    /// Restore a backup to a throw-away place, and list its content.
    Verify(verify::Arguments),
    /// Delete the backups that need not stay; this also runs each day.
    Prune,
    /// Write nothing to the repository until `resume`.
    Pause,
    /// Go on with backups after `pause`, or after a restore of the cluster.
    Resume {
        /// Do not ask.
        #[arg(long)]
        yes: bool,
    },
    /// Without a repository: have this node write backup sets to a directory.
    Schedule(schedule::Arguments),
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    match (&arguments.command, &arguments.file) {
        (Some(Command::Schedule(arguments)), _) => schedule::run(arguments, invocation).await,
        (Some(Command::Verify(arguments)), _) => verify::run(arguments, invocation).await,
        (Some(Command::Init(arguments)), _) => repository::init(arguments, invocation).await,
        (Some(Command::Set(arguments)), _) => settings::set(arguments, invocation).await,
        (Some(Command::Status), _) => settings::status(invocation).await,
        (Some(Command::Now { deployments }), _) => repository::now(deployments, invocation).await,
        (Some(Command::List { deployment }), _) => repository::list(deployment.as_deref(), invocation).await,
        (Some(Command::Restore(arguments)), _) => restore::run(arguments, invocation).await,
        (Some(Command::Prune), _) => repository::prune(invocation).await,
        (Some(Command::Pause), _) => settings::pause(invocation).await,
        (Some(Command::Resume { yes }), _) => settings::resume(*yes, invocation).await,
        (None, Some(file)) => {
            let deadline = invocation.deadline(WHOLE);
            let (backup, images) = write(&invocation.connect().await?, file, deadline).await?;
            for image in images.values() {
                invocation
                    .warn(&format!("the backup leaves out the image {image}, which no registry has; --dir saves it"));
            }
            invocation.printer().show(&backup)
        }
        (None, None) => {
            schedule::check_directory(arguments.sets.directory())?;
            set::run(&arguments.sets, invocation).await
        }
    }
}

/// Also returns the names of the images that the state needs and no registry has, by their digests.
async fn write(
    client: &Client,
    file: &Path,
    deadline: Deadline,
) -> Result<(Backup, BTreeMap<String, String>), UserError> {
    let mut partial = Partial::begin(file)?;
    let mut pieces = client.backup(deadline).await?;
    let done = loop {
        let Some(next) = deadline.limit(pieces.next()).await else {
            let text = format!(
                "the backup was not complete within {}s; --timeout sets a longer deadline",
                deadline.length().as_secs()
            );
            return Err(UserError::new(ErrorCode::Unreachable, text));
        };
        match next?.and_then(|message| message.part) {
            Some(Part::Data(data)) => partial.write(&data)?,
            Some(Part::Done(done)) => break done,
            None => return Err(broken("the connection ended before the backup did")),
        }
    };
    let (bytes, sha256) = partial.size_and_digest();
    if (bytes, &sha256) != (done.bytes, &done.sha256) {
        return Err(broken("what arrived is not what was sent"));
    }
    partial.finish()?;
    let backup = Backup {
        path: file.display().to_string(),
        bytes,
        snapshot_index: done.snapshot_index,
        cluster_id: done.cluster_id,
        sha256,
    };
    Ok((backup, done.images.into_iter().collect()))
}

fn broken(reason: &str) -> UserError {
    UserError::new(ErrorCode::Unreachable, format!("the backup was not written: {reason}; try again"))
}

/// An incomplete backup under a temporary name. The file is deleted if this is dropped before `finish`.
struct Partial<'a> {
    destination: &'a Path,
    temporary: PathBuf,
    file: BufWriter<File>,
    hash: Sha256,
    bytes: u64,
    finished: bool,
}

impl<'a> Partial<'a> {
    fn begin(destination: &'a Path) -> Result<Self, UserError> {
        let failed = |error: &io::Error| cannot_write(destination, error);
        let name = destination.file_name().ok_or_else(|| failed(&io::ErrorKind::InvalidInput.into()))?;
        let mut hidden = OsString::from(".");
        hidden.push(name);
        hidden.push(format!(".{}", std::process::id()));
        let temporary = destination.with_file_name(hidden);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary);
        let file = BufWriter::new(file.map_err(|error| failed(&error))?);
        Ok(Partial { destination, temporary, file, hash: Sha256::new(), bytes: 0, finished: false })
    }

    fn write(&mut self, data: &[u8]) -> Result<(), UserError> {
        self.hash.update(data);
        self.bytes += data.len() as u64;
        self.file.write_all(data).map_err(|error| cannot_write(self.destination, &error))
    }

    /// Bytes and SHA-256 so far.
    fn size_and_digest(&self) -> (u64, String) {
        (self.bytes, crate::text::hex(&self.hash.clone().finalize()))
    }

    fn finish(mut self) -> Result<(), UserError> {
        self.move_into_place().map_err(|error| cannot_write(self.destination, &error))?;
        self.finished = true;
        Ok(())
    }

    fn move_into_place(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        fs::rename(&self.temporary, self.destination)?;
        let directory = self.destination.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        if !self.finished {
            // An error is ignored: the user must see the one that ended the command. At worst a hidden file is left.
            fs::remove_file(&self.temporary).ok();
        }
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> UserError {
    let reason = match path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        Some(folder) if error.kind() == io::ErrorKind::NotFound && !folder.exists() => {
            format!("there is no folder {}; make it, mount its disk, or choose another path", folder.display())
        }
        Some(_) | None => error.to_string(),
    };
    UserError::new(ErrorCode::Usage, format!("{} cannot be written: {reason}", path.display()))
        .with("path", path.display())
}

/// Turns `backup --output <path>` into `backup --file <path>`, unless the value is an output format.
pub fn destination_as_file(arguments: &[OsString]) -> Vec<OsString> {
    if !arguments.iter().any(|word| word == "backup") {
        return arguments.to_vec();
    }
    let mut words = Vec::with_capacity(arguments.len());
    let mut rest = arguments.iter().peekable();
    while let Some(word) = rest.next() {
        let names_path = |value: &OsStr| value != "backup" && !value.to_str().is_some_and(is_format);
        if (word == "--output" || word == "-o") && rest.peek().is_some_and(|value| names_path(value)) {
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
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn rewritten(line: &str) -> String {
        let words: Vec<OsString> = line.split_whitespace().map(Into::into).collect();
        let words: Vec<String> =
            destination_as_file(&words).into_iter().map(|word| word.into_string().unwrap()).collect();
        words.join(" ")
    }

    #[test]
    fn an_output_that_is_no_format_is_the_destination_of_a_backup() {
        for (given, meant) in [
            ("jaco backup --output /b", "jaco backup --file /b"),
            ("jaco --output b.tar.gz backup", "jaco --file b.tar.gz backup"),
            ("jaco backup --output=/b -o json", "jaco backup --file=/b -o json"),
            ("jaco backup -o /b --format yaml", "jaco backup --file /b --format yaml"),
            ("jaco backup --file b --output json", "jaco backup --file b --output json"),
            ("jaco backup --output=table", "jaco backup --output=table"),
            ("jaco status --output /b", "jaco status --output /b"),
        ] {
            assert_eq!(rewritten(given), meant);
        }
    }

    fn names(folder: &Path) -> Vec<String> {
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_backup_appears_only_when_it_is_complete_and_only_its_owner_can_read_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("b.tar.gz");
        fs::write(&path, "old").unwrap();
        let mut partial = Partial::begin(&path).unwrap();
        partial.write(b"half").unwrap();
        drop(partial);
        assert_eq!(names(folder.path()), ["b.tar.gz"]);
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        let mut partial = Partial::begin(&path).unwrap();
        partial.write(b"new").unwrap();
        assert_eq!(partial.size_and_digest().0, 3);
        partial.finish().unwrap();
        assert_eq!(names(folder.path()), ["b.tar.gz"]);
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(Partial::begin(&folder.path().join("none/b")).is_err());
    }
}
