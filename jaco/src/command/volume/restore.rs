//! Implements `volume restore`, which replaces a volume's content, creates a missing volume, or undoes an earlier
//! restore.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use jaco_client::Client;
use jaco_file_copy::at_path;
use jaco_proto::v1::{ChooseCopyRequest, GetDeploymentsRequest, ListRequest, ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, UserError};

use super::backup::back_up;
use super::selector::{Replacement, VolumeSelector};
use super::{NORMAL_TIMEOUT, find_copy, print_result};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Transfer, VolumeCommand, local_error};
use crate::view::volume::name;
use crate::volume_archive;

/// Arguments of `volume restore`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    volume: VolumeSelector,
    /// Tar file, optionally gzipped; - is standard input.
    #[arg(required_unless_present = "undo")]
    file: Option<PathBuf>,
    /// Undo the last restore by bringing back the content that it replaced.
    #[arg(long, conflicts_with_all = ["file", "instead_of"])]
    undo: bool,
    /// Discard the current content instead of keeping it for 7 days.
    #[arg(long)]
    discard: bool,
    /// If the volume is missing from several nodes, the node whose data this restore replaces.
    #[arg(long, value_name = "NODE")]
    instead_of: Option<String>,
}

pub(super) async fn run(
    arguments: &Arguments,
    client: &Client,
    listing: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let restore = Restore { arguments, client, listing, invocation };
    let Some(file) = &arguments.file else { return restore.undo().await };
    let archive = open(file)?;
    if let Some(volume) = arguments.volume.not_yet_created(listing)? {
        restore.create(&volume, archive).await?;
        return print_result(
            format!("Created {} on {}.", name(&volume), volume.host),
            &name(&volume),
            &volume.host,
            invocation,
        );
    }
    if let Some(volume) = arguments.volume.for_first_apply(listing)
        && !deployment_exists(client, &volume.deployment, invocation).await?
    {
        restore.create(&volume, archive).await?;
        let Volume { deployment, source, host, .. } = &volume;
        let text = format!(
            "Created {deployment}/{source} on {host}. Deployment {deployment} does not exist yet.\nIts first apply \
             will use this data if its compose file has a volume `{source}` without `name:`."
        );
        return print_result(text, &name(&volume), host, invocation);
    }
    match arguments.volume.replacement_for_missing(listing, arguments.instead_of.as_deref())? {
        Some(replacement) => restore.replace_missing(replacement, archive).await,
        None => restore.replace_content(archive).await,
    }
}

type Archive = Box<dyn io::Read + Send>;

fn open(file: &Path) -> Result<Archive, UserError> {
    volume_archive::open(file).map_err(at_path(file)).map_err(local_error)
}

/// The state of one `volume restore` invocation.
struct Restore<'a> {
    arguments: &'a Arguments,
    client: &'a Client,
    /// The volumes before the restore.
    listing: &'a ListVolumesResponse,
    invocation: &'a Invocation<'a>,
}

impl Restore<'_> {
    /// Restores the content that the last restore replaced.
    async fn undo(&self) -> Result<(), Failure> {
        let volume = find_copy(&self.arguments.volume, self.listing, self.command(), self.invocation)?;
        let replaced = last_replaced(self.listing, volume)?;
        let dir = tempfile::tempdir().map_err(local_error)?;
        let file = dir.path().join("replaced.tar.gz");
        back_up(self.client, replaced, &file, self.invocation).await?;
        self.send(volume, open(&file)?).await?;
        let text = format!("Restored {} on {}.", name(replaced), volume.host);
        print_result(text, &name(volume), &volume.host, self.invocation)
    }

    /// Creates a volume that does not exist on any node yet.
    async fn create(&self, volume: &Volume, archive: Archive) -> Result<(), UserError> {
        self.send(volume, archive).await?;
        mark_valid(self.client, volume, self.invocation).await
    }

    /// Overwrites an existing copy (the volume on one node).
    async fn replace_content(&self, archive: Archive) -> Result<(), Failure> {
        let volume = find_copy(&self.arguments.volume, self.listing, self.command(), self.invocation)?;
        self.send(volume, archive).await?;
        let new_listing = self.client.volume_list(ListRequest {}, self.invocation.deadline(NORMAL_TIMEOUT)).await?;
        let name = name(volume);
        let mut text = format!("Restored {name} on {}.", volume.host);
        let is_old_content_kept = last_replaced(&new_listing, volume).ok() != last_replaced(self.listing, volume).ok();
        if is_old_content_kept {
            text += &format!(
                "\nThe previous content is kept for 7 days. To bring it back:\n  jaco volume restore {name} --undo"
            );
        }
        print_result(text, &name, &volume.host, self.invocation)
    }

    async fn replace_missing(
        &self,
        Replacement { missing, host }: Replacement<'_>,
        archive: Archive,
    ) -> Result<(), Failure> {
        self.send(&Volume { host: host.to_owned(), ..missing.clone() }, archive).await?;
        // If the volume was restored on the node where it was missing, replicas use it without a further step. If it
        // was restored on another node, switch the replicas to that copy.
        let new_listing = self.client.volume_list(ListRequest {}, self.invocation.deadline(NORMAL_TIMEOUT)).await?;
        if new_listing.missing.iter().any(|copy| copy.engine_name == missing.engine_name && copy.host == missing.host) {
            let request = ChooseCopyRequest {
                engine_name: missing.engine_name.clone(),
                take: host.to_owned(),
                instead_of: missing.host.clone(),
            };
            self.client.volume_choose(request, self.invocation.deadline(NORMAL_TIMEOUT)).await?;
        }
        let text = format!("Restored {} on {host}. Run `jaco status` to check that its replicas start.", name(missing));
        print_result(text, &name(missing), host, self.invocation)
    }

    fn command(&self) -> VolumeCommand<'static> {
        VolumeCommand::Restore { discards_content: self.arguments.discard }
    }

    async fn send(&self, volume: &Volume, mut archive: Archive) -> Result<(), UserError> {
        let write = move |output: &mut dyn Write| io::copy(&mut archive, output).map(drop);
        Transfer::of_volume(self.client, volume, self.command(), self.invocation).await?.send(write).await
    }
}

async fn deployment_exists(client: &Client, deployment: &str, invocation: &Invocation<'_>) -> Result<bool, UserError> {
    let response = client.get_deployments(GetDeploymentsRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    Ok(response.deployments.iter().any(|found| found.name == deployment))
}

/// Marks a newly created volume as the current copy (the one that replicas use). Without this, services that only read
/// the volume would not move to its node, nor would a replica that was scheduled elsewhere but has not started yet.
async fn mark_valid(client: &Client, volume: &Volume, invocation: &Invocation<'_>) -> Result<(), UserError> {
    let engine_name = volume.engine_name.clone();
    let take = volume.host.clone();
    let request = ChooseCopyRequest { engine_name, take, instead_of: String::new() };
    let rejection = match client.volume_choose(request, invocation.deadline(NORMAL_TIMEOUT)).await {
        Ok(chosen) if chosen.instead_of.is_empty() => return Ok(()),
        Ok(chosen) => {
            let name = name(volume);
            let old = chosen.instead_of;
            invocation.warn(&format!(
                "this volume is now used instead of the copy on {old}; to switch back, run `jaco volume use {name} \
                 --node {old}`"
            ));
            return Ok(());
        }
        Err(rejection) => rejection,
    };
    // The rejection is harmless if the scheduler has already assigned the volume to a replica.
    let new_listing = client.volume_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    let is_created =
        |copy: &&Volume| copy.engine_name == volume.engine_name && copy.host.eq_ignore_ascii_case(&volume.host);
    if new_listing.volumes.iter().find(is_created).is_some_and(|copy| !copy.services.is_empty()) {
        Ok(())
    } else {
        Err(rejection)
    }
}

/// Returns the content that the last restore of a copy replaced.
fn last_replaced<'a>(listing: &'a ListVolumesResponse, volume: &Volume) -> Result<&'a Volume, UserError> {
    let is_same_copy =
        |old: &&Volume| (&old.deployment, &old.source, &old.host) == (&volume.deployment, &volume.source, &volume.host);
    listing.replaced.iter().filter(is_same_copy).max_by_key(|old| old.replaced_at_ms).ok_or_else(|| {
        let text = format!(
            "nothing to undo: {} has no data of {} from before a restore; see `jaco volume list`",
            volume.host,
            name(volume)
        );
        UserError::new(ErrorCode::VolumeNotFound, text)
    })
}
