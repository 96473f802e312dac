//! Implements `volume backup`, which writes volume archives to files. A file appears only after it is complete.

use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use jaco_client::Client;
use jaco_file_copy::at_path;
use jaco_fs::{AtomicFile, Durability};
use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, MAX_FREEZE, UserError};

use super::selector::VolumeSelector;
use super::{find_copy, print_result};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::parse_duration;
use crate::transfer::{Transfer, VolumeCommand, local_error};
use crate::view::volume::name;

/// Arguments of `volume backup`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    volume: VolumeSelector,
    /// Output file, compressed if it ends in .gz; - is standard output.
    file: PathBuf,
    #[command(flatten)]
    freeze: Freeze,
}

/// Flags for a backup that does not stop services.
#[derive(Debug, Args)]
pub struct Freeze {
    /// Copy while services run, and freeze (pause) them only to copy the final changes.
    ///
    /// The backup is crash-consistent. The node needs disk space for one more copy.
    #[arg(long)]
    freeze: bool,
    /// Fail if the freeze would last longer than this; at most 50s.
    #[arg(long, value_name = "DURATION", default_value = "10s", requires = "freeze", value_parser = parse_limit)]
    freeze_limit: Duration,
}

impl Freeze {
    /// Returns the maximum time that `--freeze` may pause the containers, or `None` for a backup that stops the
    /// services.
    pub fn limit(&self) -> Option<Duration> {
        self.freeze.then_some(self.freeze_limit)
    }
}

/// Parses a freeze limit. The range is checked here, so that a schedule is not stored with a limit that every run would
/// reject.
pub fn parse_limit(text: &str) -> Result<Duration, String> {
    let limit = parse_duration(text)?;
    if !(Duration::from_millis(1)..=MAX_FREEZE).contains(&limit) {
        return Err(format!("the limit must be between 1ms and {}s", MAX_FREEZE.as_secs()));
    }
    // The daemon has millisecond precision.
    Ok(Duration::new(limit.as_secs(), limit.subsec_millis() * 1_000_000))
}

pub(super) async fn run(
    Arguments { volume, file, freeze }: &Arguments,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let is_piped = file == Path::new("-");
    if is_piped && io::stdout().is_terminal() {
        return Err(UserError::new(ErrorCode::Usage, "cannot write an archive to a terminal; specify a file").into());
    }
    let partial = (!is_piped).then(|| create_temp_file(file)).transpose()?;
    let volume = find_copy(volume, listing, VolumeCommand::Backup, invocation)?;
    let mut transfer = match freeze.limit() {
        Some(limit) => Transfer::of_frozen(client, &[volume], limit, invocation).await?,
        None => Transfer::of_volume(client, volume, VolumeCommand::Backup, invocation).await?,
    };
    let Some(partial) = partial else {
        return Ok(transfer.receive(|archive| write_archive(archive, io::stdout(), false)).await?);
    };
    receive_files(transfer, vec![(partial, file)]).await?;
    let name = name(volume);
    let host = &volume.host;
    print_result(format!("Wrote {name} from {host} to {}.", file.display()), &name, host, invocation)
}

/// Backs up a volume from the volume list, as `volume backup` does.
pub async fn back_up(
    client: &Client,
    volume: &Volume,
    file: &Path,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    let partial = create_temp_file(file)?;
    let transfer = Transfer::of_volume(client, volume, VolumeCommand::Backup, invocation).await?;
    receive_files(transfer, vec![(partial, file)]).await
}

/// Backs up several volumes of one node at the same point in time, each to its own file.
pub async fn back_up_frozen(
    client: &Client,
    volumes: &[&Volume],
    files: &[PathBuf],
    limit: Duration,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    let partials =
        files.iter().map(|file| Ok((create_temp_file(file)?, file.as_path()))).collect::<Result<_, UserError>>()?;
    receive_files(Transfer::of_frozen(client, volumes, limit, invocation).await?, partials).await
}

/// Creates a temporary file next to `file`. This happens first, so that an invalid path does not stop any service.
fn create_temp_file(file: &Path) -> Result<AtomicFile, UserError> {
    crate::transfer::check_replaceable(file)
        .and_then(|()| AtomicFile::unique_in(&file.with_file_name(""), ".jaco-backup"))
        .map_err(at_path(file))
        .map_err(local_error)
}

/// Receives the archives. No file is renamed into place until all archives are complete.
async fn receive_files(mut transfer: Transfer, files: Vec<(AtomicFile, &Path)>) -> Result<(), UserError> {
    for (partial, file) in &files {
        let output = partial.as_file().try_clone().map_err(at_path(file)).map_err(local_error)?;
        let is_compressed = file.extension().is_some_and(|extension| extension == "gz" || extension == "tgz");
        transfer
            .receive(move |archive| write_archive(archive, &output, is_compressed).and_then(|()| output.sync_all()))
            .await?;
    }
    for (partial, file) in files {
        // No sync is needed here, because each archive was synced when it was received.
        partial.commit(file, Durability::Unsynced).map_err(at_path(file)).map_err(local_error)?;
    }
    Ok(())
}

fn write_archive(archive: &mut dyn Read, mut output: impl Write, is_compressed: bool) -> io::Result<()> {
    if !is_compressed {
        return io::copy(archive, &mut output).and_then(|_| output.flush());
    }
    let mut compressed = GzEncoder::new(output, Compression::fast());
    io::copy(archive, &mut compressed).and_then(|_| compressed.try_finish())
}
