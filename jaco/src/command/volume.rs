//! `volume`: lists, backs up, restores, moves, removes and prunes the volumes of deployments, and chooses their valid copies.

pub(super) mod backup;
mod choice;
mod prune;
mod restore;

use clap::Subcommand;
use jaco_proto::v1::{ChooseCopyRequest, ListRequest, ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, UserError};

use self::choice::Choice;
use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Transfer, VolumeCommand};
use crate::view::facts::VolumeDone;
use crate::view::simple::Sentence;
use crate::view::volume::{self, name};

/// The commands below `volume`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// The volumes on all nodes, also those of deleted deployments.
    #[command(alias = "ls")]
    List,
    /// One volume in detail.
    Inspect(Choice),
    /// Write a volume to a tar file. Its services stop meanwhile, unless one has `pre_backup` or you pass --freeze.
    Backup(backup::Arguments),
    /// Replace the content of a volume by a tar file, or make a missing one from it. Its services stop meanwhile.
    ///
    /// With --node it also makes a volume before the first apply of its deployment.
    Restore(restore::Arguments),
    /// Go on with the copy on a node, in place of the valid one. Nothing is deleted.
    Use {
        #[command(flatten)]
        volume: Choice,
        /// The node whose copy it replaces, if replicas have several.
        #[arg(long, value_name = "NODE")]
        instead_of: Option<String>,
    },
    /// Give up the valid copy, so that its replicas start on an empty volume. Nothing is deleted.
    StartEmpty(Choice),
    /// Move a volume and its services. They stop only for the last changes.
    #[command(alias = "mv")]
    Move {
        #[command(flatten)]
        volume: Choice,
        /// The new node.
        #[arg(value_name = "NODE")]
        to: String,
    },
    /// Delete a volume that no replica mounts, with its data.
    #[command(alias = "rm")]
    Remove(Choice),
    /// Delete the anonymous volumes that no replica has, also those of jobs and runs, and the content that restores have replaced.
    Prune(prune::Arguments),
}

/// The copy that a command means, after the warnings about it.
fn find_for<'a>(
    choice: &Choice,
    listed: &'a ListVolumesResponse,
    command: VolumeCommand<'_>,
    invocation: &Invocation<'_>,
) -> Result<&'a Volume, UserError> {
    let takes_replaced = matches!(command, VolumeCommand::Backup | VolumeCommand::Remove);
    if let Some(replaced) = choice.find(&listed.replaced, false).ok().filter(|_| takes_replaced) {
        return Ok(replaced);
    }
    let volume = choice.find(&listed.volumes, command != VolumeCommand::Remove).map_err(|error| {
        choice.as_missing(listed).filter(|_| error.code == ErrorCode::VolumeNotFound).unwrap_or(error)
    })?;
    if volume.services.is_empty() && matches!(command, VolumeCommand::Backup | VolumeCommand::Restore { .. }) {
        invocation.warn(&format!(
            "no service uses {} of {}; `jaco volume list` shows the volumes in use",
            name(volume),
            volume.host
        ));
    }
    if !volume.services.is_empty() && command == VolumeCommand::Remove {
        invocation.warn(&format!("this is the valid copy; without it {} starts empty", volume.services.join(", ")));
    }
    if choice.node.is_none()
        && !listed.unanswered.is_empty()
        && (volume.services.is_empty() || command == VolumeCommand::Remove)
    {
        let text =
            format!("a node that does not answer may have it too; pass `--node {}` if that copy is meant", volume.host);
        return Err(UserError::new(ErrorCode::Usage, text));
    }
    Ok(volume)
}

fn done(text: String, name: &str, host: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    invocation.printer().show(&Sentence::new(
        text,
        name,
        &VolumeDone { volume: name.to_owned(), host: host.to_owned() },
    ))
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let listed = client.volume_list(ListRequest {}, invocation.deadline(NORMAL)).await?;
    for (host, reason) in &listed.unanswered {
        invocation.warn(&format!("the volumes of {host} are missing: {reason}"));
    }
    let start = async |choice: &Choice, command: VolumeCommand<'_>| {
        let volume = find_for(choice, &listed, command, invocation)?;
        Ok::<_, UserError>((
            name(volume),
            &volume.host,
            Transfer::of_volume(&client, volume, command, invocation).await?,
        ))
    };
    let done = |text: String, name: &str, host: &str| done(text, name, host, invocation);
    let choose = async |volume: &Volume, take: &str, instead_of: Option<&String>| {
        let (engine_name, instead_of) = (volume.engine_name.clone(), instead_of.cloned().unwrap_or_default());
        let request = ChooseCopyRequest { engine_name, take: take.to_owned(), instead_of };
        client.volume_choose(request, invocation.deadline(NORMAL)).await.map(|answer| answer.instead_of)
    };
    match command {
        Command::List => invocation.printer().show(&volume::list(&listed)),
        Command::Inspect(choice) => {
            let found = choice.find(&listed.replaced, false).or_else(|_| choice.find(&listed.volumes, true))?;
            invocation.printer().show(&volume::detail(found))
        }
        Command::Backup(arguments) => backup::run(arguments, &client, &listed, invocation).await,
        Command::Restore(arguments) => restore::run(arguments, &client, &listed, invocation).await,
        Command::Use { volume, instead_of } => {
            let copy = &volume.copy_to_use(&listed)?;
            let (name, old) = (name(copy), choose(copy, &copy.host, instead_of.as_ref()).await?);
            let replaced = if old.is_empty() { String::new() } else { format!(", in place of that of {old}") };
            done(format!("The copy of {name} on {} is the valid one now{replaced}.", copy.host), &name, &copy.host)
        }
        Command::StartEmpty(volume) => {
            let copy = volume.any_copy(&listed)?;
            let (name, old) = (name(copy), choose(copy, "", volume.node.as_ref()).await?);
            let next = if listed.paths.contains(copy) {
                "on another node, with whatever that has at the path"
            } else if copy.source.ends_with(&format!(":{}", jaco_types::DataOwner::UNKNOWN_PATH)) {
                "on the volumes that `jaco volume list` shows for them, or else on empty ones"
            } else {
                "on an empty volume, on a node without an older copy"
            };
            let is_of_sibling = |other: &jaco_proto::v1::Volume| {
                other.host != old && other.engine_name == copy.engine_name && !other.services.is_empty()
            };
            let has_siblings = listed.volumes.iter().chain(&listed.paths).any(is_of_sibling);
            let shares =
                if has_siblings { "\nOn a node where another replica has it, they share that copy." } else { "" };
            done(format!("Gave up {name} of {old}. Its replicas start {next}.{shares}"), &name, &old)
        }
        Command::Move { volume, to } => {
            let (name, host, mut transfer) = start(volume, VolumeCommand::MoveTo(to)).await?;
            transfer.next().await?;
            done(
                format!(
                    "Moved {name} to {to}, with all other volumes of its services.\nThey start there now; a service that had completed runs again.\n`jaco volume list` shows the older copies. Remove each, for example:\n  jaco volume remove {name} --node {host}"
                ),
                &name,
                to,
            )
        }
        Command::Prune(arguments) => prune::run(arguments, &client, &listed, invocation).await,
        Command::Remove(volume) => {
            let (name, host, mut transfer) = start(volume, VolumeCommand::Remove).await?;
            transfer.next().await?;
            done(format!("Removed {name} from {host}."), &name, host)
        }
    }
}
