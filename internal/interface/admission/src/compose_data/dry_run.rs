//! Predicts the volume records that copying the Compose volumes will create, for the plan of a dry run. Does no I/O.

use jaco_controlplane::find_node;
use jaco_proto::v1::ComposeVolume;
use jaco_state::{Transaction, View};
use jaco_types::{Actor, DataOwner, DeploymentSpec, Hostname, ReplicaIndex, ServiceName, UserError, VolumeCopy};

/// Returns the record for a volume's copy, or `None` if it already has one.
fn record(view: &View, spec: &DeploymentSpec, volume: &ComposeVolume) -> Option<VolumeCopy> {
    let name = volume.copy.as_ref()?.engine_name.clone();
    let node = find_node(view, &Hostname::new(volume.host()).ok()?).ok()?.id;
    if view.copy_on(&name, node).is_some() {
        return None;
    }
    let record = if volume.key.is_empty() {
        let service = ServiceName::new(&volume.service).ok()?;
        let index = ReplicaIndex::Index(volume.number);
        let owner = DataOwner::of_volume(service, index, &volume.path);
        VolumeCopy::unnamed(name, node, spec.name.clone(), owner).attached()
    } else {
        let key = spec.volumes.keys().find(|key| spec.engine_volume(key) == name)?;
        VolumeCopy { generation: VolumeCopy::COMPOSE_IMPORT_GENERATION, ..VolumeCopy::of_spec(spec, key, node) }
    };
    Some(VolumeCopy { is_written: true, ..record })
}

/// Returns the view with a copy of each of these volumes added, or `None` if it already has them all.
pub(super) fn after_copies(
    view: &View,
    spec: &DeploymentSpec,
    volumes: &[ComposeVolume],
) -> Result<Option<View>, UserError> {
    let mut transaction = Transaction::new(Actor::Runtime);
    for record in volumes.iter().filter_map(|volume| record(view, spec, volume)) {
        transaction.put(record);
    }
    if transaction.writes.is_empty() {
        return Ok(None);
    }
    view.with(transaction).map(Some).map_err(|error| error.user_error())
}
