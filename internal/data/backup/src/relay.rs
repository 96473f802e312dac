//! Passes a worker's volumes to and from the repository, because its password would open every deployment's data.
//!
//! The coordinating manager keeps the data in scratch volumes while restic runs. The snapshots are therefore the same as
//! if the worker had written them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1::part_answer::Reached;
use jaco_proto::v1::part_order::{Fetch, Order, Upload};
use jaco_types::UserError;
use jaco_volumes::{DiskUsage, Staged};

use crate::error::PartError;
use crate::lockstep::PartCall;
use crate::restic::{Command, SnapshotMetadata, volume_path};
use crate::{Backups, Report, added_bytes};

/// Sends commands to a node's part, and does the repository's share of them if that node is a worker.
pub(crate) struct RelayedPart {
    call: PartCall,
    /// `None` if the node is a manager.
    relay: Option<Backups>,
    /// The volumes that the worker has staged, in the order of its archives, each with its size.
    staged: Vec<(String, u64)>,
}

impl RelayedPart {
    pub(crate) async fn open(
        backups: &Backups,
        view: &jaco_state::View,
        node: jaco_types::NodeId,
        subject: &str,
    ) -> Result<RelayedPart, UserError> {
        let call = PartCall::open(backups, view, node, subject).await?;
        Ok(RelayedPart { call, relay: view.worker(node).map(|_| backups.clone()), staged: Vec::new() })
    }

    /// Sends a command and waits until it has been executed.
    pub(crate) async fn step(&mut self, command: Order, report: Report<'_>) -> Result<Reached, UserError> {
        let Some(backups) = self.relay.clone() else { return self.call.step(command, report).await };
        if let Order::Upload(upload) = &command {
            let mut scratches = Vec::new();
            let result = self.upload(&backups, upload, &mut scratches, report).await;
            for scratch in scratches {
                // The node retries a failed cleanup on its own.
                drop(scratch.discard().await);
            }
            return result;
        }
        let mut reached = self.call.step(command.clone(), report).await?;
        if let Order::Save(save) = &command {
            // The worker must not add a volume that it was not asked for.
            self.staged = save.engine_names.iter().filter_map(|name| reached.bytes.remove_entry(name)).collect();
            reached.bytes = BTreeMap::from_iter(self.staged.clone());
        }
        if let Order::Fetch(fetch) = &command {
            return self.download(&backups, fetch, report).await;
        }
        Ok(reached)
    }

    async fn upload(
        &mut self,
        backups: &Backups,
        upload: &Upload,
        scratches: &mut Vec<Box<dyn Staged>>,
        report: Report<'_>,
    ) -> Result<Reached, UserError> {
        let access = backups.access(&backups.current_view().await?)?;
        let (host, subject) = (self.call.host.clone(), self.call.subject.clone());
        self.call.send(Order::Upload(upload.clone())).await?;
        let mut volumes = Vec::new();
        for (name, bytes) in &self.staged {
            let scratch = scratches.push_mut(backups.parts().volumes.disk().scratch(&format!("/{host}/{name}")).await?);
            let free_bytes = check_space(&mut **scratch, *bytes).await?;
            // The size is only the worker's claim, and a full disk would break this node.
            let mut received = 0;
            let within_limit = |chunk: Result<Bytes, UserError>| {
                let chunk = chunk?;
                received += chunk.len() as u64;
                report(&subject, "copying to a manager", received);
                check_bytes(received, free_bytes).map(|()| chunk)
            };
            scratch.unpack(self.call.archive().map(within_limit).boxed()).await?;
            volumes.push((scratch.name(), volume_path(name)));
        }
        let Reached { frozen_ms, .. } = self.call.acknowledgment(report).await?;
        let metadata = SnapshotMetadata { host, time_ms: upload.time_ms, tags: upload.tags.clone() };
        let command = Command::SaveVolumes(volumes, metadata);
        let output = backups.write(&access, &command, &|counters| report(&subject, "sending", counters.read)).await?;
        Ok(Reached { added_bytes: added_bytes(&output), frozen_ms, ..Reached::default() })
    }

    /// Downloads and sends one volume at a time, so that this node needs disk space only for the largest.
    async fn download(&mut self, backups: &Backups, fetch: &Fetch, report: Report<'_>) -> Result<Reached, UserError> {
        let access = backups.access(&backups.current_view().await?)?;
        let (host, subject) = (self.call.host.clone(), self.call.subject.clone());
        for volume in &fetch.volumes {
            let mut scratch =
                backups.parts().volumes.disk().scratch(&format!("/{host}/{}", volume.engine_name)).await?;
            let send = async {
                check_space(&mut *scratch, volume.bytes).await?;
                let command =
                    Command::Fetch(volume.snapshot.clone(), vec![(scratch.name(), volume_path(&volume.saved_name))]);
                let progress = |counters: crate::restic::IoCounters| report(&subject, "fetching", counters.written);
                backups.parts().restic.run(&access, &command, &progress).await?;
                let mut archive = scratch.pack().await?.try_filter(|chunk| std::future::ready(!chunk.is_empty()));
                while let Some(chunk) = archive.try_next().await? {
                    self.call.send(Order::Archive(chunk.into())).await?;
                }
                self.call.send(Order::Archive(Vec::new())).await
            };
            let sent = send.await;
            drop(scratch.discard().await);
            sent?;
        }
        self.call.acknowledgment(report).await
    }
}

/// Checks that this many bytes fit on a scratch volume's disk, and returns its free space.
async fn check_space(scratch: &mut dyn Staged, bytes: u64) -> Result<u64, UserError> {
    let free_bytes = scratch.measure().await?.free_bytes;
    check_bytes(bytes, free_bytes).map(|()| free_bytes)
}

fn check_bytes(bytes: u64, free_bytes: u64) -> Result<(), UserError> {
    let needed_bytes = DiskUsage::needed_for(bytes.min(u64::MAX / 4));
    if needed_bytes > free_bytes {
        return Err(PartError::NoSpaceToRelay { needed_bytes, free_bytes }.into());
    }
    Ok(())
}
