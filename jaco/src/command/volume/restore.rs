//! `volume restore`: replaces the content of a volume, makes one that is missing, or brings back what an earlier restore has replaced.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use jaco_archive::at_path;
use jaco_client::Client;
use jaco_proto::v1::{ChooseCopyRequest, GetDeploymentsRequest, ListRequest, ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, UserError};

use super::backup::back_up;
use super::choice::Choice;
use super::{NORMAL, done, find_for};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::transfer::{Transfer, VolumeCommand, local};
use crate::view::volume::name;
use crate::volume_archive;

/// Arguments of `volume restore`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    volume: Choice,
    /// The file, plain or gzipped; - is standard input.
    #[arg(required_unless_present = "undo")]
    file: Option<PathBuf>,
    /// Bring back the content that the last restore has replaced.
    #[arg(long, conflicts_with_all = ["file", "instead_of"])]
    undo: bool,
    /// Do not keep the present content for 7 days.
    #[arg(long)]
    discard: bool,
    /// The node whose missing copy it replaces, if several are missing.
    #[arg(long, value_name = "NODE")]
    instead_of: Option<String>,
}

pub(super) async fn run(
    arguments: &Arguments,
    client: &Client,
    listed: &ListVolumesResponse,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let command = VolumeCommand::Restore { discards_content: arguments.discard };
    let send = async |volume: &Volume, mut archive: Box<dyn io::Read + Send>| {
        let write = move |output: &mut dyn Write| io::copy(&mut archive, output).map(drop);
        Transfer::of_volume(client, volume, command, invocation).await?.send(write).await
    };
    let open = |file: &PathBuf| volume_archive::open(file).map_err(at_path(file)).map_err(local);
    let Some(file) = &arguments.file else {
        let volume = find_for(&arguments.volume, listed, command, invocation)?;
        let (replaced, folder) = (last_replaced(listed, volume)?, tempfile::tempdir().map_err(local)?);
        let file = folder.path().join("replaced.tar.gz");
        back_up(client, replaced, &file, invocation).await?;
        send(volume, open(&file)?).await?;
        return done(
            format!("Brought back {} on {}.", name(replaced), volume.host),
            &name(volume),
            &volume.host,
            invocation,
        );
    };
    let archive = open(file)?;
    if let Some(volume) = arguments.volume.still_to_make(listed)? {
        send(&volume, archive).await?;
        make_valid(client, &volume, invocation).await?;
        return done(format!("Made {} on {}.", name(&volume), volume.host), &name(&volume), &volume.host, invocation);
    }
    if let Some(volume) = arguments.volume.of_coming_deployment(listed)
        && !exists(client, &volume.deployment, invocation).await?
    {
        send(&volume, archive).await?;
        make_valid(client, &volume, invocation).await?;
        let Volume { deployment, source, host, .. } = &volume;
        let text = format!(
            "Made {deployment}/{source} on {host}. There is no deployment {deployment} yet.\nIts first apply starts on this data if \
             its compose file has a volume `{source}` without `name:`."
        );
        return done(text, &name(&volume), host, invocation);
    }
    let Some((missing, host)) = arguments.volume.missing_one(listed, arguments.instead_of.as_deref())? else {
        let volume = find_for(&arguments.volume, listed, command, invocation)?;
        send(volume, archive).await?;
        let now = client.volume_list(ListRequest {}, invocation.deadline(NORMAL)).await?;
        let is_kept = last_replaced(&now, volume).ok() != last_replaced(listed, volume).ok();
        let way_back = format!(
            "\nFor 7 days this brings back what it has replaced:\n  jaco volume restore {} --undo",
            name(volume)
        );
        let text = format!("Restored {} on {}.{}", name(volume), volume.host, if is_kept { &way_back } else { "" });
        return done(text, &name(volume), &volume.host, invocation);
    };
    let target = Volume { host: host.to_owned(), ..missing.clone() };
    send(&target, archive).await?;
    // A copy that was gone from a node of the cluster is back now. Any other needs its successor named.
    let now = client.volume_list(ListRequest {}, invocation.deadline(NORMAL)).await?;
    if now.missing.iter().any(|still| still.engine_name == missing.engine_name && still.host == missing.host) {
        let (engine_name, instead_of) = (missing.engine_name.clone(), missing.host.clone());
        let request = ChooseCopyRequest { engine_name, take: host.to_owned(), instead_of };
        client.volume_choose(request, invocation.deadline(NORMAL)).await?;
    }
    done(
        format!("Restored {} on {host}. `jaco status` shows whether its replicas start.", name(missing)),
        &name(missing),
        host,
        invocation,
    )
}

async fn exists(client: &Client, deployment: &str, invocation: &Invocation<'_>) -> Result<bool, UserError> {
    let all = client.get_deployments(GetDeploymentsRequest {}, invocation.deadline(NORMAL)).await?;
    Ok(all.deployments.iter().any(|found| found.name == deployment))
}

/// Chooses a volume that a restore has made. Only that draws the services which only read it, and a replica that was placed elsewhere
/// and has not started yet.
async fn make_valid(client: &Client, volume: &Volume, invocation: &Invocation<'_>) -> Result<(), UserError> {
    let (engine_name, take) = (volume.engine_name.clone(), volume.host.clone());
    let request = ChooseCopyRequest { engine_name, take, instead_of: String::new() };
    let refusal = match client.volume_choose(request, invocation.deadline(NORMAL)).await {
        Ok(chosen) if chosen.instead_of.is_empty() => return Ok(()),
        Ok(chosen) => {
            let (name, old) = (name(volume), chosen.instead_of);
            invocation.warn(&format!(
                "it replaces the copy of {old}; `jaco volume use {name} --node {old}` goes back to that"
            ));
            return Ok(());
        }
        Err(refusal) => refusal,
    };
    // The scheduler may have given it to a replica first.
    let now = client.volume_list(ListRequest {}, invocation.deadline(NORMAL)).await?;
    let is_made =
        |copy: &&Volume| copy.engine_name == volume.engine_name && copy.host.eq_ignore_ascii_case(&volume.host);
    if now.volumes.iter().find(is_made).is_some_and(|copy| !copy.services.is_empty()) { Ok(()) } else { Err(refusal) }
}

/// The content that the last restore of a copy has replaced.
fn last_replaced<'a>(listed: &'a ListVolumesResponse, volume: &Volume) -> Result<&'a Volume, UserError> {
    let of_volume =
        |old: &&Volume| (&old.deployment, &old.source, &old.host) == (&volume.deployment, &volume.source, &volume.host);
    listed.replaced.iter().filter(of_volume).max_by_key(|old| old.replaced_at_ms).ok_or_else(|| {
        let text = format!(
            "{} has no replaced content of {}; `jaco volume list` shows what there is",
            volume.host,
            name(volume)
        );
        UserError::new(ErrorCode::VolumeNotFound, text)
    })
}
