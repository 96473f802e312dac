//! Implements `volume`, which lists, backs up, restores, moves, removes and prunes deployment volumes, and selects the
//! valid copy (the one that replicas use) of a volume that exists on several nodes.

pub(super) mod backup;
mod data_loss;
mod prune;
mod restore;
mod selector;

use clap::Subcommand;
use jaco_client::Client;
use jaco_proto::v1::{ChooseCopyRequest, ListRequest, ListVolumesResponse, RestoreBackupRequest, Volume};
use jaco_types::{ErrorCode, UserError};

use self::selector::VolumeSelector;
use super::NORMAL_TIMEOUT;
use crate::confirmation::Countdown;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Transfer, VolumeCommand};
use crate::view::facts::VolumeDone;
use crate::view::simple::Sentence;
use crate::view::volume::{self, name};

/// Subcommands of `volume`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List volumes on all nodes, also of deleted deployments.
    #[command(alias = "ls")]
    List,
    /// Show details of a volume.
    Inspect(VolumeSelector),
    /// Back up a volume to a tar file. Its services stop during the backup, unless one has `pre_backup` or you pass
    /// --freeze.
    Backup(backup::Arguments),
    /// Restore a volume from a tar file, creating it if it is missing. Its services stop during the restore.
    ///
    /// With --node, it can also create a volume before its deployment's first apply.
    Restore(restore::Arguments),
    /// Make a node's copy the valid one. Nothing is deleted.
    Use {
        #[command(flatten)]
        volume: VolumeSelector,
        /// Node whose copy to replace, if the replicas use several.
        #[arg(long, value_name = "NODE")]
        instead_of: Option<String>,
    },
    /// Run a diverged, outdated or unused copy as a second deployment, to recover data from it.
    ///
    /// The second deployment has the same secrets, but no routes, ports or jobs. The copy itself is kept.
    Open {
        #[command(flatten)]
        volume: VolumeSelector,
        /// Name of the second deployment.
        #[arg(long = "as", value_name = "NAME")]
        second: String,
    },
    /// Abandon the valid copy and start its replicas with an empty volume. Nothing is deleted.
    StartEmpty {
        #[command(flatten)]
        volume: VolumeSelector,
        #[command(flatten)]
        countdown: Countdown,
    },
    /// Move a volume and its services to another node. They stop only for the final sync.
    #[command(alias = "mv")]
    Move {
        #[command(flatten)]
        volume: VolumeSelector,
        /// Destination node.
        #[arg(value_name = "NODE")]
        to: String,
    },
    /// Delete a volume that no replica mounts, including its data.
    #[command(alias = "rm")]
    Remove {
        #[command(flatten)]
        volume: VolumeSelector,
        #[command(flatten)]
        countdown: Countdown,
    },
    /// Delete unused anonymous volumes, including those of jobs and runs, and content that restores replaced.
    Prune(prune::Arguments),
}

/// Returns the copy that a command refers to, and prints any warnings about it.
fn find_for<'a>(
    choice: &VolumeSelector,
    listed: &'a ListVolumesResponse,
    command: VolumeCommand<'_>,
    invocation: &Invocation<'_>,
) -> Result<&'a Volume, UserError> {
    let is_removal = command == VolumeCommand::Remove;
    let takes_replaced = is_removal || command == VolumeCommand::Backup;
    if takes_replaced && let Ok(replaced) = choice.find(&listed.replaced) {
        return Ok(replaced);
    }
    // A removal must not default to the copy in use, because the user may mean one that a move left behind.
    let found = if is_removal { choice.find(&listed.volumes) } else { choice.find_preferring_used(&listed.volumes) };
    let volume = match found {
        Ok(volume) => volume,
        Err(error) if error.code == ErrorCode::VolumeNotFound => {
            return Err(choice.missing_error(listed).unwrap_or(error));
        }
        Err(error) => return Err(error),
    };
    let is_used = !volume.services.is_empty();
    if !is_used && matches!(command, VolumeCommand::Backup | VolumeCommand::Restore { .. }) {
        invocation.warn(&format!(
            "no service uses {} on {}; run `jaco volume list` to see the volumes in use",
            name(volume),
            volume.host
        ));
    }
    let may_mean_unlisted_copy = choice.node.is_none() && !listed.unanswered.is_empty();
    let must_be_sure = is_removal || !is_used;
    if may_mean_unlisted_copy && must_be_sure {
        let text = format!(
            "an unresponsive node may also have a copy of this volume; pass `--node {}` to confirm which copy you \
             mean",
            volume.host
        );
        return Err(UserError::new(ErrorCode::Usage, text));
    }
    Ok(volume)
}

fn print_result(text: String, name: &str, host: &str, invocation: &Invocation<'_>) -> Result<(), Failure> {
    invocation.printer().show(&Sentence::new(
        text,
        name,
        &VolumeDone { volume: name.to_owned(), host: host.to_owned() },
    ))
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let listed = client.volume_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    for (host, reason) in &listed.unanswered {
        invocation.warn(&format!("cannot list the volumes on {host}: {reason}"));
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
    choice: &VolumeSelector,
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
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL_TIMEOUT)).await?.instead_of;
    let replaced = if old_host.is_empty() { String::new() } else { format!(", replacing the copy on {old_host}") };
    let name = name(&copy);
    print_result(
        format!("The copy of {name} on {} is now the valid one{replaced}.", copy.host),
        &name,
        &copy.host,
        invocation,
    )
}

async fn open(
    choice: &VolumeSelector,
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
    choice: &VolumeSelector,
    countdown: Countdown,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = choice.any_copy(listed)?;
    countdown.warn_and_wait(&[data_loss::start_empty_warning(copy)], invocation).await;
    let request = ChooseCopyRequest {
        engine_name: copy.engine_name.clone(),
        take: String::new(),
        instead_of: choice.node.clone().unwrap_or_default(),
    };
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL_TIMEOUT)).await?.instead_of;
    let next = if listed.paths.contains(copy) {
        "on another node, with whatever data is at the same host path there"
    } else if copy.has_unknown_path {
        "with the volumes that `jaco volume list` shows for them, or else with empty ones"
    } else {
        "with an empty volume, on a node that has no outdated copy"
    };
    let is_used_elsewhere =
        |other: &Volume| other.host != old_host && other.engine_name == copy.engine_name && !other.services.is_empty();
    let has_other_users = listed.volumes.iter().chain(&listed.paths).any(is_used_elsewhere);
    let shares = if has_other_users {
        "\nIf they start on a node where another replica uses the volume, they share that replica's copy."
    } else {
        ""
    };
    let name = name(copy);
    print_result(
        format!("Abandoned {name} on {old_host}. Its replicas will start {next}.{shares}"),
        &name,
        &old_host,
        invocation,
    )
}

async fn move_to(
    choice: &VolumeSelector,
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
        "Moved {name} to {to}, along with all other volumes of its services.\nThe services are starting there; a \
         service that had completed runs again.\n`jaco volume list` shows the outdated copies. Remove each one, for \
         example:\n  jaco volume remove {name} --node {}",
        volume.host
    );
    print_result(text, &name, to, invocation)
}

async fn remove(
    choice: &VolumeSelector,
    countdown: Countdown,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let volume = find_for(choice, listed, VolumeCommand::Remove, invocation)?;
    countdown.warn_and_wait(&[data_loss::removal_warning(volume, listed)], invocation).await;
    Transfer::of_volume(client, volume, VolumeCommand::Remove, invocation).await?.next().await?;
    let name = name(volume);
    print_result(format!("Removed {name} from {}.", volume.host), &name, &volume.host, invocation)
}
