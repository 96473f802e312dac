//! Implements `volume`, which lists, backs up, restores, moves, removes and prunes deployment volumes, and selects the
//! current copy (the one that replicas use) of a volume that exists on several nodes.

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
    /// List volumes on all nodes, including those of deleted deployments.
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
    /// If a volume exists on several nodes, choose which node's copy the replicas use. Nothing is deleted.
    Use {
        #[command(flatten)]
        volume: VolumeSelector,
        /// If the replicas use this volume on several nodes, the node whose copy they stop using.
        #[arg(long, value_name = "NODE")]
        instead_of: Option<String>,
        #[command(flatten)]
        countdown: Countdown,
    },
    /// Recover data that a move, restore or scale-down left behind on a node, by starting a separate deployment on a
    /// duplicate of that volume.
    ///
    /// Use it for a volume that `jaco volume list` shows as diverged, older or unused. The new deployment has the same
    /// secrets, but no routes, ports or jobs. The volume itself is kept.
    Open {
        #[command(flatten)]
        volume: VolumeSelector,
        /// Name of the new deployment.
        #[arg(long = "as", value_name = "NAME")]
        second: String,
    },
    /// Start a volume's replicas with a new, empty volume, for example after its node is lost. The old data is not
    /// deleted.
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
    /// Delete anonymous volumes that belong to no replica, including those of jobs and `jaco run`, and the old data
    /// that is kept after a restore.
    Prune(prune::Arguments),
}

/// Returns the copy (the volume on one node) that a command refers to, and prints any warnings about it.
fn find_copy<'a>(
    selector: &VolumeSelector,
    listing: &'a ListVolumesResponse,
    command: VolumeCommand<'_>,
    invocation: &Invocation<'_>,
) -> Result<&'a Volume, UserError> {
    let is_removal = command == VolumeCommand::Remove;
    let accepts_replaced = is_removal || command == VolumeCommand::Backup;
    if accepts_replaced && let Ok(replaced) = selector.find(&listing.replaced) {
        return Ok(replaced);
    }
    // A removal must not default to the copy in use, because the user may mean one that a move left behind.
    let found =
        if is_removal { selector.find(&listing.volumes) } else { selector.find_preferring_used(&listing.volumes) };
    let volume = match found {
        Ok(volume) => volume,
        Err(error) if error.code == ErrorCode::VolumeNotFound => {
            return Err(selector.missing_error(listing).unwrap_or(error));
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
    let may_mean_unlisted_copy = selector.node.is_none() && !listing.unanswered.is_empty();
    let needs_exact_copy = is_removal || !is_used;
    if may_mean_unlisted_copy && needs_exact_copy {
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
    let listing = client.volume_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    for (host, reason) in &listing.unanswered {
        invocation.warn(&format!("cannot list the volumes on {host}: {reason}"));
    }
    match command {
        Command::List => invocation.printer().show(&volume::list(&listing)),
        Command::Inspect(selector) => {
            let found =
                selector.find(&listing.replaced).or_else(|_| selector.find_preferring_used(&listing.volumes))?;
            let other_copies = listing.volumes.iter().filter(|other| *other != found && name(other) == name(found));
            other_copies.filter_map(volume::diverged_note).for_each(|note| invocation.warn(&note));
            invocation.printer().show(&volume::detail(found, &listing))
        }
        Command::Backup(arguments) => backup::run(arguments, &client, &listing, invocation).await,
        Command::Restore(arguments) => restore::run(arguments, &client, &listing, invocation).await,
        Command::Use { volume, instead_of, countdown } => {
            use_copy((volume, instead_of.as_deref()), *countdown, &client, &listing, invocation).await
        }
        Command::Open { volume, second: second_deployment } => {
            open(volume, second_deployment, &client, &listing, invocation).await
        }
        Command::StartEmpty { volume, countdown } => {
            start_empty(volume, *countdown, &client, &listing, invocation).await
        }
        Command::Move { volume, to } => move_to(volume, to, &client, &listing, invocation).await,
        Command::Prune(arguments) => prune::run(arguments, &client, &listing, invocation).await,
        Command::Remove { volume, countdown } => remove(volume, *countdown, &client, &listing, invocation).await,
    }
}

async fn use_copy(
    (selector, instead_of): (&VolumeSelector, Option<&str>),
    countdown: Countdown,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let replicated = selector.replicated_copy(listing).filter(|_| selector.node.is_some());
    countdown
        .warn_and_wait(&Vec::from_iter(replicated.iter().map(data_loss::replicated_use_warning)), invocation)
        .await;
    let copy = replicated.map_or_else(|| selector.copy_to_use(listing), Ok)?;
    let request = ChooseCopyRequest {
        engine_name: copy.engine_name.clone(),
        take: copy.host.clone(),
        instead_of: instead_of.unwrap_or_default().to_owned(),
    };
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL_TIMEOUT)).await?.instead_of;
    let replaced = if old_host.is_empty() { String::new() } else { format!(", replacing the copy on {old_host}") };
    let name = name(&copy);
    print_result(
        format!("The copy of {name} on {} is now the current one{replaced}.", copy.host),
        &name,
        &copy.host,
        invocation,
    )
}

async fn open(
    selector: &VolumeSelector,
    second_deployment: &str,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = selector.find_superseded(listing)?;
    let request = RestoreBackupRequest {
        name: copy.deployment.clone(),
        node: copy.host.clone(),
        second: second_deployment.to_owned(),
        from_copies: true,
        ..Default::default()
    };
    invocation.printer().show(&super::backup::restore::request_restore(client, request, invocation).await?)
}

async fn start_empty(
    selector: &VolumeSelector,
    countdown: Countdown,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let copy = selector.any_copy(listing)?;
    countdown.warn_and_wait(&[data_loss::start_empty_warning(copy)], invocation).await;
    let request = ChooseCopyRequest {
        engine_name: copy.engine_name.clone(),
        take: String::new(),
        instead_of: selector.node.clone().unwrap_or_default(),
    };
    let old_host = client.volume_choose(request, invocation.deadline(NORMAL_TIMEOUT)).await?.instead_of;
    let next = if listing.paths.contains(copy) {
        "on another node, with whatever data is at the same host path there"
    } else if copy.has_unknown_path {
        "with the volumes that `jaco volume list` shows for them, or else with empty ones"
    } else {
        "with an empty volume, on a node that has no outdated copy"
    };
    let is_used_elsewhere =
        |other: &Volume| other.host != old_host && other.engine_name == copy.engine_name && !other.services.is_empty();
    let has_other_users = listing.volumes.iter().chain(&listing.paths).any(is_used_elsewhere);
    let sharing_note = if has_other_users {
        "\nIf they start on a node where another replica uses the volume, they share that replica's copy."
    } else {
        ""
    };
    let name = name(copy);
    print_result(
        format!("Abandoned {name} on {old_host}. Its replicas will start {next}.{sharing_note}"),
        &name,
        &old_host,
        invocation,
    )
}

async fn move_to(
    selector: &VolumeSelector,
    to: &str,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let command = VolumeCommand::MoveTo(to);
    let volume = find_copy(selector, listing, command, invocation)?;
    Transfer::of_volume(client, volume, command, invocation).await?.next().await?;
    let name = name(volume);
    if listing.replicated.iter().any(|replicated| replicated.engine_name == volume.engine_name) {
        let text =
            format!("Moved {name} to {to}, along with all other volumes of its services. They are starting there.");
        return print_result(text, &name, to, invocation);
    }
    let text = format!(
        "Moved {name} to {to}, along with all other volumes of its services.\nThe services are starting there; a \
         service that had completed runs again.\n`jaco volume list` shows the outdated copies. Remove each one, for \
         example:\n  jaco volume remove {name} --node {}",
        volume.host
    );
    print_result(text, &name, to, invocation)
}

async fn remove(
    selector: &VolumeSelector,
    countdown: Countdown,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let replicated = selector.replicated_copy(listing);
    let (volume, warning) = match &replicated {
        Some(copy) => (copy, data_loss::replicated_removal_warning(copy, listing)),
        None => find_copy(selector, listing, VolumeCommand::Remove, invocation)
            .map(|copy| (copy, Some(data_loss::removal_warning(copy, listing))))?,
    };
    countdown.warn_and_wait(warning.as_slice(), invocation).await;
    Transfer::of_volume(client, volume, VolumeCommand::Remove, invocation).await?.next().await?;
    let name = name(volume);
    print_result(format!("Removed {name} from {}.", volume.host), &name, &volume.host, invocation)
}
