//! Takes a point-in-time backup of volumes without stopping their services (docs/adr/0028).
//!
//! Each volume is first copied to a local *staging copy*, and its containers are frozen (paused) only while the last
//! changes are copied. The archives are read from the staging copies, so the freeze never waits for the client.
//!
//! Invariant: nothing is sent unless the final sync pass of every volume finished within a single freeze.

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{MAX_FREEZE, UserError};

use crate::error::FreezeError;
use crate::node::Disk;
use crate::output::Output;
use crate::staging::Staging;

/// The options of `jaco volume backup --freeze`.
#[derive(Debug, Clone, PartialEq)]
pub struct FrozenBackup {
    other_volumes: Vec<String>,
    limit: Duration,
}

impl FrozenBackup {
    /// Errors: `validation_failed` if the limit is 0 or above 50 s, and `request_too_large` for more than 64 volumes.
    pub fn new(other_volumes: Vec<String>, limit: Duration) -> Result<Self, UserError> {
        if limit.is_zero() || limit > MAX_FREEZE {
            return Err(FreezeError::LimitOutOfRange { max_seconds: MAX_FREEZE.as_secs() }.into());
        }
        if other_volumes.len() >= Staging::MAX_VOLUMES {
            return Err(FreezeError::TooManyVolumes { max: Staging::MAX_VOLUMES }.into());
        }
        Ok(FrozenBackup { other_volumes, limit })
    }

    /// Returns the volumes that are copied together with the command's own volume.
    pub fn other_volumes(&self) -> &[String] {
        &self.other_volumes
    }

    /// Returns the maximum duration of the freeze.
    pub fn limit(&self) -> Duration {
        self.limit
    }
}

pub(crate) async fn back_up(
    disk: &dyn Disk,
    names: &[String],
    limit: Duration,
    output: &Output<v1::VolumeEvent>,
) -> Result<(), UserError> {
    let mut staging = Staging::default();
    let report = |activity: &str| output.progress(activity, 0);
    let result = async {
        let copy_live = async {
            staging.begin(disk, names, &report).await?;
            staging.catch_up(disk, &report).await
        };
        let settled = output.until_disconnected(copy_live).await?;
        // The freeze is short and is not canceled if the client disconnects, so that the node knows when the containers
        // resume.
        let duration = staging.freeze(settled, limit, async { Ok(()) }, &report).await?;
        report(&format!("sending the copy after a freeze of {:.1} s", duration.as_secs_f32()));
        output.until_disconnected(send(&mut staging, output)).await
    };
    let result = result.await;
    staging.discard().await;
    result
}

async fn send(staging: &mut Staging, output: &Output<v1::VolumeEvent>) -> Result<(), UserError> {
    for (position, copy) in staging.copies().iter_mut().enumerate() {
        if position > 0 {
            output.send_with_timeout(v1::volume_event::Event::NextArchive(v1::DataEnd {})).await?;
        }
        output.send_archive(copy.pack().await?).await?;
    }
    Ok(())
}
