//! Duplicates volumes on this node for `jaco volume open`.
//!
//! A move, restore or scale-down can leave a volume behind on a node, with data that its deployment no longer uses. To
//! recover that data, `jaco volume open` starts a separate deployment on a duplicate of the volume.

use jaco_proto::v1::PartAnswer;
use jaco_proto::v1::part_answer::Reached;
use jaco_proto::v1::part_order::Fetch;
use jaco_types::{DeploymentName, UserError};
use jaco_volumes::Output;

use super::fetch::check_disk_space;
use super::progress;
use crate::Backups;

/// Copies each left-behind volume (`saved_name`) into the new deployment's volume (`engine_name`, its name in Docker).
///
/// The command has the same type as a download from a backup ([`Fetch`]), but its source is a local volume. The result
/// is an empty acknowledgment for the node that coordinates the operation.
pub(super) async fn duplicate(
    backups: &Backups,
    command: &Fetch,
    output: &Output<PartAnswer>,
) -> Result<Reached, UserError> {
    let volumes = &backups.parts().volumes;
    let report = |activity: &str| progress(output, activity, 0);
    for requested in &command.volumes {
        let mut source = volumes.disk().open(&requested.saved_name).await?;
        let deployment = DeploymentName::new(&requested.deployment).ok();
        let mut target = volumes.open_for_restore(&requested.engine_name, deployment.as_ref(), &report).await?;
        check_disk_space(source.measure().await?.used_bytes, target.volume.measure().await?.free_bytes)?;
        // Lock the source volume too, because a node that just came back up may still be running a container on it.
        let locked = [requested.saved_name.clone(), target.name.clone()];
        let _lock = volumes.disk().lock_volumes(&locked, &report).await?;
        report("copying");
        target.volume.restore(source.pack().await?).await?;
    }
    Ok(Reached::default())
}
