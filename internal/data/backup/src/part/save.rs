//! Backs up volumes on this node: copies them locally (staging copies), and uploads those copies with restic after the
//! services have resumed.
//!
//! A backup must capture the volumes of all nodes at the same moment, so the node that coordinates it sends one command
//! ([`Order`]) at a time. This node acknowledges each with [`Reached`], and waits for the next:
//!
//! 1. `Save` creates the staging copies while the services run, and then *settles* the volumes: it waits until no job
//!    (a container that runs to completion) uses them, and then prevents containers from starting or stopping on them.
//!    Running containers still write to a settled volume.
//! 2. `CatchUp` syncs the copies and settles the volumes again, and `Settle` only settles them again. The coordinator
//!    may repeat both, because volumes stay settled for at most [`SETTLED_TIMEOUT`] while this node waits for others.
//! 3. `Freeze` pauses the containers and copies the last changes.
//! 4. `Upload` sends the copies to the repository.

use std::time::Duration;

use jaco_proto::v1::part_answer::Reached;
use jaco_proto::v1::part_order::{Order, Save, Upload};
use jaco_types::UserError;
use jaco_volumes::{FrozenBackup, Settled, Staging};
use tokio::time::timeout;

use super::{CommandStream, SETTLED_TIMEOUT, progress};
use crate::error::{PartError, with_settings_hint};
use crate::restic::{Access, Command, SnapshotMetadata, volume_path};
use crate::{Backups, added_bytes, copies};

pub(super) async fn save(
    backups: &Backups,
    access: Option<&Access>,
    command: &Save,
    commands: CommandStream<'_>,
) -> Result<Reached, UserError> {
    let mut staging = Staging::default();
    let result = stage_and_upload(backups, access, command, commands, &mut staging).await;
    if result.is_ok() {
        staging.cache().await;
    } else {
        staging.discard().await;
    }
    result.map_err(with_settings_hint)
}

async fn stage_and_upload(
    backups: &Backups,
    access: Option<&Access>,
    order: &Save,
    mut commands: CommandStream<'_>,
    staging: &mut Staging,
) -> Result<Reached, UserError> {
    let output = commands.output;
    let disk = backups.parts().volumes.disk();
    let report = |activity: &str| progress(output, activity, 0);
    let other_volumes = order.engine_names.iter().skip(1).cloned().collect();
    let limit = FrozenBackup::new(other_volumes, Duration::from_millis(order.freeze_limit_ms))?.limit();
    let mut names = order.engine_names.clone();
    let copy_live = async {
        let present = disk.list().await?;
        names.retain(|name| present.iter().any(|volume| volume.engine_name == *name));
        let bytes = staging.begin(disk, &names, &report).await?;
        check_are_current(backups, &names).await?;
        let mut reached = Reached { bytes: names.iter().cloned().zip(bytes).collect(), ..Reached::default() };
        let mut settled = staging.catch_up(disk, &report).await?;
        loop {
            settled = match wait_settled(&mut commands, std::mem::take(&mut reached), settled).await? {
                (Order::CatchUp(_), settled) => {
                    drop(settled);
                    staging.catch_up(disk, &report).await?
                }
                (Order::Settle(_), settled) => {
                    drop(settled);
                    disk.settle(&names, &report).await?
                }
                (Order::Freeze(freeze), Some(settled)) => return Ok((freeze, settled)),
                // The volumes are no longer settled, so a job may have started on them. Fail instead of waiting for
                // that job, because the other nodes are already freezing their containers.
                (Order::Freeze(_), None) => {
                    return Err(PartError::NeverFreeOfJobs.into());
                }
                _ => return Err(PartError::Aborted.into()),
            };
        }
    };
    let (freeze, settled) = output.until_disconnected(copy_live).await?;

    let mut next = None;
    let wait_for_peers = async {
        if freeze.waits {
            next = Some(commands.acknowledge(Reached::default()).await?);
        }
        Ok(())
    };
    // The freeze is short and is not canceled if the caller disconnects, so that the node knows when the containers
    // resume.
    let frozen = staging.freeze(settled, limit, wait_for_peers, &report).await?;

    let upload = async {
        let next = if let Some(next) = next { next } else { commands.acknowledge(Reached::default()).await? };
        let Order::Upload(Upload { tags, time_ms }) = next else { return Err(PartError::Aborted.into()) };
        let Some(access) = access else {
            for copy in staging.copies() {
                commands.send_archive(copy.pack().await?).await?;
            }
            return Ok(Vec::new());
        };
        let volumes =
            staging.copies().iter().zip(&names).map(|(copy, name)| (copy.name(), volume_path(name))).collect();
        let command = Command::SaveVolumes(volumes, SnapshotMetadata { host: backups.local_hostname(), time_ms, tags });
        report("sending");
        backups.write(access, &command, &|counters| progress(output, "sending", counters.read)).await
    };
    let stdout = output.until_disconnected(upload).await?;
    let frozen_ms = u64::try_from(frozen.as_millis()).unwrap_or(u64::MAX);
    Ok(Reached { added_bytes: added_bytes(&stdout), frozen_ms, ..Reached::default() })
}

/// Returns the next command. Also returns `settled`, which keeps the volumes settled, unless the wait timed out.
async fn wait_settled(
    commands: &mut CommandStream<'_>,
    reached: Reached,
    settled: Box<dyn Settled>,
) -> Result<(Order, Option<Box<dyn Settled>>), UserError> {
    let mut next = std::pin::pin!(commands.acknowledge(reached));
    if let Ok(command) = timeout(SETTLED_TIMEOUT, &mut next).await {
        return Ok((command?, Some(settled)));
    }
    drop(settled);
    Ok((next.await?, None))
}

/// Fails if a volume was moved away, or if this node was restored from a disk snapshot and awaits
/// `jaco node accept-data`. Otherwise stale data would be backed up as current. A volume cannot move while its staging
/// copy is in use, so the result stays valid.
async fn check_are_current(backups: &Backups, names: &[String]) -> Result<(), UserError> {
    let view = backups.current_view().await?;
    let node = backups.parts().node;
    if view.awaits_data_acceptance(node) {
        return Err(PartError::DataAwaitsAcceptance { host: copies::host_of(&view, node) }.into());
    }
    match names.iter().filter_map(|name| view.copy_on(name, node)).find(|copy| copy.is_superseded()) {
        Some(moved) => Err(PartError::VolumeMoved { name: moved.name() }.into()),
        None => Ok(()),
    }
}
