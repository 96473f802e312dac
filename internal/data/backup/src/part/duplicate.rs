//! Fills new volumes from old copies on this node that other copies have replaced, for `jaco volume open`.

use jaco_proto::v1::PartAnswer;
use jaco_proto::v1::part_answer::Reached;
use jaco_proto::v1::part_order::Fetch;
use jaco_types::{DeploymentName, UserError};
use jaco_volumes::Output;

use super::fetch::check_disk_space;
use super::progress;
use crate::Backups;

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
