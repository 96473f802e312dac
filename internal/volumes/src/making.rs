//! Finds the spec by which a restore makes a volume that its node lacks. Pure.

use std::borrow::Cow;

use jaco_scheduler::intent::VolumeMove;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, DeploymentSpec, Placeholder, VolumeName, VolumeSpec};

/// `None` when no restore makes the volume with this name in the engine. `deployment` is the one that the operator has named.
pub(crate) fn spec_of<'v>(
    view: &'v View,
    volume: &str,
    deployment: Option<&DeploymentName>,
) -> Option<Cow<'v, DeploymentSpec>> {
    match VolumeMove::owner(view, volume) {
        Some(spec) => Some(with_name_filled(view, spec, volume)),
        None => before_first_apply(view, volume, deployment?).map(Cow::Owned),
    }
}

/// A name with placeholders stands for many volumes. Only one that has a record is made.
fn with_name_filled<'v>(view: &View, spec: &'v DeploymentSpec, volume: &str) -> Cow<'v, DeploymentSpec> {
    let is_pattern = |key: &&VolumeName| Placeholder::is_in(&spec.engine_volume(key)) && spec.is_volume_of(key, volume);
    let mut filled = Cow::Borrowed(spec);
    if let Some(key) = spec.volumes.keys().find(is_pattern).filter(|_| view.copies_of(volume).next().is_some()) {
        filled.to_mut().volumes.entry(key.clone()).or_default().literal_name = Some(volume.to_owned());
    }
    filled
}

fn before_first_apply(view: &View, volume: &str, deployment: &DeploymentName) -> Option<DeploymentSpec> {
    // Without a record no replica would go to the volume.
    if view.version::<Deployment>(deployment.as_str()).is_some() || !view.records_volumes() {
        return None;
    }
    let key = VolumeName::new(volume.strip_prefix(&format!("jaco_{deployment}_"))?).ok()?;
    Some(DeploymentSpec {
        name: deployment.clone(),
        services: Default::default(),
        networks: Default::default(),
        volumes: [(key, VolumeSpec::default())].into(),
        routes: Vec::new(),
        acme_email: None,
        secrets: Default::default(),
        paths_to_make: Default::default(),
    })
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_meta, cluster_store, deployed, deployment_name, deployment_spec, service};
    use jaco_types::{ClusterMeta, NodeId, VolumeCopy};

    use super::*;

    fn is_made(view: &View, volume: &str, deployment: &str) -> bool {
        let spec = spec_of(view, volume, Some(&deployment_name(deployment)));
        spec.is_some_and(|spec| spec.volumes.keys().any(|key| spec.engine_volume(key) == volume))
    }

    #[test]
    fn a_volume_that_no_spec_has_is_made_only_for_a_deployment_that_is_still_to_come() {
        let (cluster, shop) = (cluster_store(&["a"]), deployed(deployment_spec("shop", [("db", service("db:1", 1))])));
        cluster.write(|transaction| shop.put_into(transaction)).unwrap();
        assert!(!is_made(&cluster.store.view(), "jaco_new_db", "new"), "its feature level has no records");
        let newest = ClusterMeta { feature_level: ClusterMeta::ONE_SHOTS_LEVEL, ..cluster_meta() };
        cluster.write(|transaction| _ = transaction.put(newest)).unwrap();
        let cases = [("jaco_new_db", "new"), ("jaco_shop_db", "shop"), ("other", "new")];
        assert_eq!(cases.map(|(volume, name)| is_made(&cluster.store.view(), volume, name)), [true, false, false]);
    }

    #[test]
    fn the_lost_volume_of_one_replica_is_made_under_its_own_name() {
        let (cluster, mut spec) = (cluster_store(&["a"]), deployment_spec("shop", [("db", service("db:1", 1))]));
        let each_its_own = VolumeSpec { literal_name: Some("db-{{.Task.Slot}}".into()), ..VolumeSpec::default() };
        spec.volumes.insert(VolumeName::new("data").unwrap(), each_its_own);
        cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
        let lost = VolumeCopy::new("db-1".into(), NodeId(9), deployment_name("shop"), "db-1".into());
        cluster.write(|transaction| _ = transaction.put(lost)).unwrap();
        assert_eq!(["db-1", "db-2"].map(|volume| is_made(&cluster.store.view(), volume, "shop")), [true, false]);
    }
}
