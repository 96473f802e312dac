//! `volume`: lists, backs up, restores, moves, removes and prunes the volumes of deployments, and chooses their valid copies.

pub(super) mod backup;
mod choice;
mod losses;
mod prune;
mod restore;

use clap::Subcommand;
use jaco_client::Client;
use jaco_proto::v1::{ChooseCopyRequest, ListRequest, ListVolumesResponse, RestoreBackupRequest, Volume};
use jaco_types::{ErrorCode, UserError};

use self::choice::Choice;
use super::NORMAL;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::question::Countdown;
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
    /// Run a diverged, older or unused copy as a second deployment, to copy data back from it.
    ///
    /// The second deployment has no routes, ports or jobs, but the same secrets. The copy itself stays.
    Open {
        #[command(flatten)]
        volume: Choice,
        /// The name of the second deployment.
        #[arg(long = "as", value_name = "NAME")]
        second: String,
    },
    /// Give up the valid copy, so that its replicas start on an empty volume. Nothing is deleted.
    StartEmpty {
        #[command(flatten)]
        volume: Choice,
        #[command(flatten)]
        countdown: Countdown,
    },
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
    Remove {
        #[command(flatten)]
        volume: Choice,
        #[command(flatten)]
        countdown: Countdown,
    },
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
    let is_removal = command == VolumeCommand::Remove;
    let takes_replaced = is_removal || command == VolumeCommand::Backup;
    if takes_replaced && let Ok(replaced) = choice.find(&listed.replaced) {
        return Ok(replaced);
    }
    // A removal must not take the copy in use when the user may mean one that a move has left behind.
    let found = if is_removal { choice.find(&listed.volumes) } else { choice.find_preferring_used(&listed.volumes) };
    let volume = match found {
        Ok(volume) => volume,
        Err(error) if error.code == ErrorCode::VolumeNotFound => {
            return Err(choice.as_missing(listed).unwrap_or(error));
        }
        Err(error) => return Err(error),
    };
    let is_used = !volume.services.is_empty();
    if !is_used && matches!(command, VolumeCommand::Backup | VolumeCommand::Restore { .. }) {
        invocation.warn(&format!(
            "no service uses {} of {}; `jaco volume list` shows the volumes in use",
            name(volume),
            volume.host
        ));
    }
    let may_mean_unlisted_copy = choice.node.is_none() && !listed.unanswered.is_empty();
    let must_be_sure = is_removal || !is_used;
    if may_mean_unlisted_copy && must_be_sure {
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
    match command {
        Command::List => invocation.printer().show(&volume::list(&listed)),
        Command::Inspect(choice) => {
            let found = choice.find(&listed.replaced).or_else(|_| choice.find_preferring_used(&listed.volumes))?;
            let others = listed.volumes.iter().filter(|other| *other != found && name(other) == name(found));
            others.filter_map(volume::diverged_note).for_each(|note| invocation.warn(&note));
            invocation.printer().show(&volume::detail(found))
        }
        Command::Backup(arguments) => backup::run(arguments, &client, &listed, invocation).await,
        Command::Restore(arguments) => restore::run(arguments, &client, &listed, invocation).await,
        Command::Use { volume, instead_of } => {
            use_copy(volume, instead_of.as_deref(), &client, &listed, invocation).await
        }
        Command::Open { volume, second } => open(volume, second, &client, &listed, invocation).await,
        Command::StartEmpty { volume, countdown } => {
            start_empty(volume, *countdown, &client, &listed, invocation).await
        }
        Command::Move { volume, to } => move_to(volume, to, &client, &listed, invocation).await,
        Command::Prune(arguments) => prune::run(arguments, &client, &listed, invocation).await,
        Command::Remove { volume, countdown } => remove(volume, *countdown, &client, &listed, invocation).await,
    }
}

async fn use_copy(
    choice: &Choice,
    instead_of: Option<&str>,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = choice.copy_to_use(listed)?;
    let request = ChooseCopyRequest {
        engine_name: copy.engine_name.clone(),
        take: copy.host.clone(),
        instead_of: instead_of.unwrap_or_default().to_owned(),
    };
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL)).await?.instead_of;
    let replaced = if old_host.is_empty() { String::new() } else { format!(", in place of that of {old_host}") };
    let name = name(&copy);
    done(format!("The copy of {name} on {} is the valid one now{replaced}.", copy.host), &name, &copy.host, invocation)
}

async fn open(
    choice: &Choice,
    second: &str,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = choice.find_superseded(listed)?;
    let request = RestoreBackupRequest {
        name: copy.deployment.clone(),
        node: copy.host.clone(),
        second: second.to_owned(),
        from_copies: true,
        ..Default::default()
    };
    invocation.printer().show(&super::backup::restore::call(client, request, invocation).await?)
}

async fn start_empty(
    choice: &Choice,
    countdown: Countdown,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = choice.any_copy(listed)?;
    countdown.after(&[losses::of_start_empty(copy)], invocation).await;
    let request = ChooseCopyRequest {
        engine_name: copy.engine_name.clone(),
        take: String::new(),
        instead_of: choice.node.clone().unwrap_or_default(),
    };
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL)).await?.instead_of;
    let next = if listed.paths.contains(copy) {
        "on another node, with whatever that has at the path"
    } else if copy.has_unknown_path {
        "on the volumes that `jaco volume list` shows for them, or else on empty ones"
    } else {
        "on an empty volume, on a node without an older copy"
    };
    let is_used_elsewhere =
        |other: &Volume| other.host != old_host && other.engine_name == copy.engine_name && !other.services.is_empty();
    let has_other_users = listed.volumes.iter().chain(&listed.paths).any(is_used_elsewhere);
    let shares = if has_other_users { "\nOn a node where another replica has it, they share that copy." } else { "" };
    let name = name(copy);
    done(format!("Gave up {name} of {old_host}. Its replicas start {next}.{shares}"), &name, &old_host, invocation)
}

async fn move_to(
    choice: &Choice,
    to: &str,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let command = VolumeCommand::MoveTo(to);
    let volume = find_for(choice, listed, command, invocation)?;
    Transfer::of_volume(client, volume, command, invocation).await?.next().await?;
    let name = name(volume);
    let text = format!(
        "Moved {name} to {to}, with all other volumes of its services.\n\
         They start there now; a service that had completed runs again.\n\
         `jaco volume list` shows the older copies. Remove each, for example:\n  \
         jaco volume remove {name} --node {}",
        volume.host
    );
    done(text, &name, to, invocation)
}

async fn remove(
    choice: &Choice,
    countdown: Countdown,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let volume = find_for(choice, listed, VolumeCommand::Remove, invocation)?;
    countdown.after(&[losses::of_removal(volume, listed)], invocation).await;
    Transfer::of_volume(client, volume, VolumeCommand::Remove, invocation).await?.next().await?;
    let name = name(volume);
    done(format!("Removed {name} from {}.", volume.host), &name, &volume.host, invocation)
}
