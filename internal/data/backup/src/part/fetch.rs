//! Downloads volumes from the repository to this node.
//!
//! Data that replaces existing content is first downloaded to a scratch volume. Services therefore keep running during
//! the download, and a repository failure changes nothing. An empty volume is written directly, and no container starts
//! on it until it is complete.
//!
//! The node that coordinates a restore sends three commands ([`Order`]), and this node acknowledges each with
//! [`Reached`]. `Fetch` downloads the data, `Hold` stops the services and unpacks the data next to the current content,
//! and `Replace` commits it.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, stream};
use jaco_proto::v1::PartAnswer;
use jaco_proto::v1::part_answer::{Answer, Reached};
use jaco_proto::v1::part_order::{Fetch, Order, fetch};
use jaco_types::{DeploymentName, UserError};
use jaco_volumes::{DiskUsage, Output, RestoreTarget, Staged, Staging};
use tokio::sync::Barrier;
use tokio_util::sync::CancellationToken;

use super::{CommandStream, progress};
use crate::Backups;
use crate::error::PartError;
use crate::restic::{Access, Command, volume_path};

struct Target {
    open: RestoreTarget,
    /// `None` if restic writes directly to the volume.
    scratch: Option<Box<dyn Staged>>,
}

pub(super) async fn restore(
    backups: &Backups,
    access: Option<&Access>,
    request: &Fetch,
    commands: CommandStream<'_>,
) -> Result<Reached, UserError> {
    let mut targets = Vec::new();
    let result = fetch_and_replace(backups, access, request, commands, &mut targets).await;
    for scratch in targets.into_iter().filter_map(|target| target.scratch) {
        // The node retries a failed cleanup on its own.
        drop(scratch.discard().await);
    }
    result.map(|()| Reached::default())
}

async fn fetch_and_replace(
    backups: &Backups,
    access: Option<&Access>,
    request: &Fetch,
    mut commands: CommandStream<'_>,
    targets: &mut Vec<Target>,
) -> Result<(), UserError> {
    let output = commands.output;
    let report = |activity: &str| progress(output, activity, 0);
    let fetch_and_lock = async {
        fetch(backups, access, request, &mut commands, targets).await?;
        let Order::Hold(_) = commands.acknowledge(Reached::default()).await? else {
            return Err(PartError::Aborted.into());
        };
        let names = Vec::from_iter(targets.iter().map(|target| target.open.name.clone()));
        let lock = backups.parts().volumes.disk().lock_volumes(&names, &report).await?;
        for target in targets.iter_mut() {
            let replaces_content = target.scratch.is_some();
            if replaces_content && !request.discards_content {
                report("saving the current content while services are stopped");
                target.open.volume.save_content().await?;
            }
        }
        Ok(lock)
    };
    let _lock = output.until_disconnected(fetch_and_lock).await?;
    report("replacing the content while services are stopped");
    replace(targets, commands).await
}

/// Unpacks all volumes next to their current content, and commits them only on the `replace` command. After that
/// command, it finishes even if the caller disconnects, because services must not start on a mix of old and new
/// volumes.
async fn replace(targets: &mut [Target], mut commands: CommandStream<'_>) -> Result<(), UserError> {
    let output = commands.output;
    let unpacked = Barrier::new(targets.len() + 1);
    let decided = CancellationToken::new();
    let wait_for_decision = || async {
        unpacked.wait().await;
        decided.cancelled().await;
        Ok(Bytes::new())
    };
    let mut replacements = Vec::new();
    for Target { open: RestoreTarget { volume, .. }, scratch } in targets {
        let decision = wait_for_decision();
        replacements.push(async move {
            match scratch {
                // A restore replaces nothing until its archive stream ends.
                Some(scratch) => volume.restore(scratch.pack().await?.chain(stream::once(decision)).boxed()).await,
                None => {
                    decision.await?;
                    volume.end_fill().await
                }
            }
        });
    }
    let decide = async {
        unpacked.wait().await;
        let Order::Replace(_) = commands.acknowledge(Reached::default()).await? else {
            return Err(PartError::Aborted.into());
        };
        decided.cancel();
        Ok(())
    };
    tokio::try_join!(try_join_all(replacements), output.until_disconnected(decide)).map(drop)
}

/// Opens the volumes and downloads their data. A worker has no `access`, and receives the data from the manager.
async fn fetch(
    backups: &Backups,
    access: Option<&Access>,
    request: &Fetch,
    commands: &mut CommandStream<'_>,
    targets: &mut Vec<Target>,
) -> Result<(), UserError> {
    let (volumes, output) = (&backups.parts().volumes, commands.output);
    if request.volumes.len() > Staging::MAX_VOLUMES {
        return Err(PartError::TooManyVolumes { max: Staging::MAX_VOLUMES }.into());
    }
    let report = |activity: &str| progress(output, activity, 0);
    let mut needed_bytes = 0;
    let mut free_bytes = u64::MAX;
    for requested in &request.volumes {
        let deployment = DeploymentName::new(&requested.deployment).ok();
        let mut open = volumes.open_for_restore(&requested.engine_name, deployment.as_ref(), &report).await?;
        let is_direct = access.is_some() && open.volume.begin_fill().await?;
        let usage = open.volume.measure().await?;
        let saved_bytes = if request.discards_content { 0 } else { usage.used_bytes };
        // A restore unpacks next to the current content, so the data is briefly on disk twice.
        needed_bytes += if is_direct { requested.bytes } else { 2 * requested.bytes + saved_bytes };
        free_bytes = free_bytes.min(usage.free_bytes);
        let scratch = if is_direct { None } else { Some(volumes.disk().scratch(&open.name).await?) };
        targets.push(Target { open, scratch });
    }
    check_disk_space(needed_bytes, free_bytes)?;
    let Some(access) = access else {
        output.send(PartAnswer { answer: Some(Answer::Reached(Reached::default())) }).await;
        for scratch in targets.iter_mut().filter_map(|target| target.scratch.as_mut()) {
            scratch.unpack(commands.archive()).await?;
        }
        return Ok(());
    };
    let names =
        targets.iter().map(|target| target.scratch.as_ref().map_or(target.open.name.clone(), |scratch| scratch.name()));
    download(backups, access, request.volumes.iter().zip(Vec::from_iter(names)), output).await
}

/// Downloads and discards each volume, one at a time, so that a restore test needs no more disk space than a backup.
pub(super) async fn test_restore(
    backups: &Backups,
    access: &Access,
    request: &Fetch,
    output: &Output<PartAnswer>,
) -> Result<Reached, UserError> {
    let mut reached = Reached::default();
    for requested in &request.volumes {
        let mut scratch = output.until_disconnected(backups.parts().volumes.disk().scratch("/drill")).await?;
        let fetched = async {
            check_disk_space(requested.bytes, scratch.measure().await?.free_bytes)?;
            download(backups, access, [(requested, scratch.name())].into_iter(), output).await?;
            scratch.measure().await
        };
        let fetched = output.until_disconnected(fetched).await;
        drop(scratch.discard().await);
        reached.bytes.insert(requested.saved_name.clone(), fetched?.used_bytes);
    }
    Ok(reached)
}

/// Downloads each backed-up volume into the empty volume that it is paired with.
async fn download(
    backups: &Backups,
    access: &Access,
    requested: impl Iterator<Item = (&fetch::Volume, String)>,
    output: &Output<PartAnswer>,
) -> Result<(), UserError> {
    let mut by_snapshot: BTreeMap<&String, Vec<_>> = BTreeMap::new();
    for (saved, volume) in requested {
        by_snapshot.entry(&saved.snapshot).or_default().push((volume, volume_path(&saved.saved_name)));
    }
    progress(output, "fetching", 0);
    for (snapshot, volumes) in by_snapshot {
        let command = Command::Fetch(snapshot.clone(), volumes);
        backups
            .parts()
            .restic
            .run(access, &command, &|counters| progress(output, "fetching", counters.written))
            .await?;
    }
    Ok(())
}

/// Checks the free disk space, because a full disk would break the node's other services.
pub(super) fn check_disk_space(bytes: u64, free_bytes: u64) -> Result<(), PartError> {
    let needed_bytes = DiskUsage::needed_for(bytes);
    if needed_bytes > free_bytes {
        return Err(PartError::InsufficientSpace { needed_bytes, free_bytes });
    }
    Ok(())
}
