//! Finds the volume that a restore writes to on a node, and the spec to create it from if it is missing. Does no I/O.

use std::borrow::Cow;
use std::collections::BTreeSet;

use jaco_scheduler::intent::VolumeMove;
use jaco_scheduler::{node_name, renamed_copy_on};
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, NodeId, NodeState, NodeStatus, Placeholder, VolumeCopy, VolumeName,
    VolumeSpec,
};

use crate::error::TargetError;

/// The volume that a restore writes to.
pub(crate) struct Target<'v> {
    /// The Docker volume name on this node.
    pub(crate) volume: String,
    /// `None` if a restore cannot create the volume.
    pub(crate) spec: Option<Cow<'v, DeploymentSpec>>,
}

/// Resolves the target for the `requested` volume and the `deployment` that the operator or the restore plan specified.
/// Rejects a restore that would replace data that the operator did not specify.
pub(crate) fn target<'v>(
    view: &'v View,
    requested: &str,
    node: NodeId,
    deployment: Option<&DeploymentName>,
) -> Result<Target<'v>, TargetError> {
    let volume = renamed_copy_on(view, requested, node).map_or_else(|| requested.to_owned(), |copy| copy.volume);
    if let Some(copy) = view.copy_on(&volume, node)
        && let Some(writes) = copy.divergence()
    {
        return Err(TargetError::Diverged { name: copy.name(), host: node_name(view, node), writes });
    }
    let is_renamed = volume != requested;
    if is_renamed
        && let Some(copy) = view.copy_on(&volume, node)
        && (copy.is_written || !copy.writers.is_empty())
    {
        return Err(TargetError::RenamedVolumeHasData { name: copy.name() });
    }
    if let Some(copy) = view.anonymous_copy(requested)
        && copy.has_unknown_path()
    {
        return Err(TargetError::UnknownPath { name: copy.name(), advice: copy.recovery_options() });
    }
    if let Some(spec) = owning_spec(view, requested, node, deployment)?.or_else(|| VolumeMove::owner(view, requested)) {
        return Ok(Target { spec: Some(with_expanded_name(view, spec, requested, &volume)), volume });
    }
    // Do not create a volume that already exists on another live node. The client takes it for a new volume if that
    // node did not respond to the list request.
    let is_valid_elsewhere = |copy: &&VolumeCopy| copy.is_written && !copy.is_superseded() && is_up(view, copy.node);
    let is_new_here = view.copy_on(requested, node).is_none();
    if is_new_here && let Some(copy) = view.copies_of(requested).find(is_valid_elsewhere) {
        return Err(TargetError::OnOtherNode { name: copy.name(), host: node_name(view, copy.node) });
    }
    let spec = deployment.and_then(|deployment| before_first_apply(view, requested, deployment));
    Ok(Target { volume, spec: spec.map(Cow::Owned) })
}

fn is_up(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| status.state != NodeState::Down)
}

/// Selects the spec that determines a new volume's label, since placeholders (template expressions in a volume's
/// `name`) can give two specs the same volume name. The specified deployment takes priority. If none is specified, as
/// by an older coordinating node, the record of the replaced copy decides: this node's record, or else that of a lost
/// copy.
fn owning_spec<'v>(
    view: &'v View,
    volume: &str,
    node: NodeId,
    requested: Option<&DeploymentName>,
) -> Result<Option<&'v DeploymentSpec>, TargetError> {
    if view.anonymous_copy(volume).is_some() {
        return Ok(None);
    }
    let spec_declaring_volume = |deployment: &DeploymentName| {
        let spec = view.active_spec(deployment)?;
        spec.volumes
            .iter()
            .any(|(key, volume_spec)| !volume_spec.external && spec.is_volume_of(key, volume))
            .then_some(spec)
    };
    if let Some(spec) = requested.and_then(spec_declaring_volume) {
        return Ok(Some(spec));
    }
    let mut records = Vec::from_iter(view.copies_of(volume).filter(|copy| !copy.is_superseded()));
    if records.iter().any(|copy| copy.node == node) {
        records.retain(|copy| copy.node == node);
    } else if records.iter().any(|copy| !is_up(view, copy.node)) {
        records.retain(|copy| !is_up(view, copy.node));
    }
    let creators = BTreeSet::from_iter(records.iter().map(|copy| &copy.deployment));
    let specs = Vec::from_iter(creators.into_iter().filter_map(spec_declaring_volume));
    if let [first, second, ..] = specs[..] {
        let volume = volume.to_owned();
        return Err(TargetError::AmbiguousOwner { volume, first: first.name.clone(), second: second.name.clone() });
    }
    Ok(specs.first().copied())
}

/// Expands a volume name that contains placeholders to `local_name`, its name on this node. Such a pattern stands for
/// many volumes, so only one that has a record is expanded and created.
fn with_expanded_name<'v>(
    view: &View,
    spec: &'v DeploymentSpec,
    requested: &str,
    local_name: &str,
) -> Cow<'v, DeploymentSpec> {
    let is_pattern =
        |key: &&VolumeName| Placeholder::is_in(&spec.engine_volume(key)) && spec.is_volume_of(key, requested);
    let mut expanded = Cow::Borrowed(spec);
    let has_record = view.copies_of(requested).next().is_some();
    if has_record && let Some(key) = spec.volumes.keys().find(is_pattern) {
        expanded.to_mut().volumes.entry(key.clone()).or_default().literal_name = Some(local_name.to_owned());
    }
    expanded
}

fn before_first_apply(view: &View, volume: &str, deployment: &DeploymentName) -> Option<DeploymentSpec> {
    // Require that the cluster records volumes. Without a record, the first apply would not schedule the replica on the
    // volume's node.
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
        preview_rules: None,
        replication: Default::default(),
        is_compose_up: false,
        preview: None,
    })
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{
        cluster_meta, cluster_store, deployed, deployment_name, deployment_spec, service, service_name,
    };
    use jaco_types::{ClusterMeta, CopyState, Divergence, ErrorCode, Mount, UserError, Writer};

    use super::*;

    fn is_created(view: &View, volume: &str, deployment: &str) -> bool {
        let spec = target(view, volume, NodeId(1), Some(&deployment_name(deployment))).unwrap().spec;
        spec.is_some_and(|spec| spec.volumes.keys().any(|key| spec.engine_volume(key) == volume))
    }

    #[test]
    fn undeclared_volume_is_created_only_for_a_deployment_not_yet_applied() {
        let (cluster, shop) = (cluster_store(&["a"]), deployed(deployment_spec("shop", [("db", service("db:1", 1))])));
        cluster.write(|transaction| shop.put_into(transaction)).unwrap();
        assert!(!is_created(&cluster.store.view(), "jaco_new_db", "new"), "its feature level has no records");
        let newest = ClusterMeta { feature_level: ClusterMeta::ONE_SHOTS_LEVEL, ..cluster_meta() };
        cluster.write(|transaction| _ = transaction.put(newest)).unwrap();
        let cases = [("jaco_new_db", "new"), ("jaco_shop_db", "shop"), ("other", "new")];
        assert_eq!(cases.map(|(volume, name)| is_created(&cluster.store.view(), volume, name)), [true, false, false]);
    }

    #[test]
    fn restore_replaces_an_outdated_copy_but_not_a_diverged_one() {
        let cluster = cluster_store(&["a"]);
        let is_rejected = |state| {
            let copy = VolumeCopy::new("jaco_shop_db".into(), NodeId(1), deployment_name("shop"), "db".into());
            cluster.write(|transaction| _ = transaction.put(VolumeCopy { state, is_written: true, ..copy })).unwrap();
            matches!(target(&cluster.store.view(), "jaco_shop_db", NodeId(1), None), Err(TargetError::Diverged { .. }))
        };
        let diverged = CopyState::Diverged(Divergence { from_ms: None, until_ms: 1 });
        assert_eq!([CopyState::Outdated, diverged].map(is_rejected), [false, true]);
    }

    #[test]
    fn lost_per_replica_volume_is_created_under_its_own_name() {
        let (cluster, mut spec) = (cluster_store(&["a"]), deployment_spec("shop", [("db", service("db:1", 1))]));
        let per_replica = VolumeSpec { literal_name: Some("db-{{.Task.Slot}}".into()), ..VolumeSpec::default() };
        spec.volumes.insert(VolumeName::new("data").unwrap(), per_replica);
        cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
        let lost = VolumeCopy::new("db-1".into(), NodeId(9), deployment_name("shop"), "db-1".into());
        cluster.write(|transaction| _ = transaction.put(lost)).unwrap();
        assert_eq!(["db-1", "db-2"].map(|volume| is_created(&cluster.store.view(), volume, "shop")), [true, false]);
    }

    #[test]
    fn shared_name_is_created_for_the_specified_deployment_or_else_the_recorded_one() {
        let cluster = cluster_store(&["a"]);
        for name in ["blog", "shop"] {
            let mut spec = deployment_spec(name, [("db", service("db:1", 1))]);
            let per_replica = VolumeSpec { literal_name: Some("db-{{.Task.Slot}}".into()), ..VolumeSpec::default() };
            spec.volumes.insert(VolumeName::new("data").unwrap(), per_replica);
            cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
        }
        let created_for = |requested: Option<&str>| {
            let view = cluster.store.view();
            let spec = target(&view, "db-0", NodeId(1), requested.map(deployment_name).as_ref()).unwrap().spec.unwrap();
            spec.name.to_string()
        };
        for recorded in ["blog", "shop"] {
            let lost = VolumeCopy::new("db-0".into(), NodeId(9), deployment_name(recorded), "db-0".into());
            cluster.write(|transaction| _ = transaction.put(lost)).unwrap();
            let created = [Some("blog"), Some("shop"), Some("gone"), None].map(created_for);
            assert_eq!(created, ["blog", "shop", recorded, recorded]);
        }
    }

    #[test]
    fn deployment_with_the_lost_copy_gets_the_volume_unless_both_lost_one() {
        let cluster = cluster_store(&["a", "b"]);
        let record = |name: &str, node: u64| {
            let copy = VolumeCopy::new("db-0".into(), NodeId(node), deployment_name(name), "db-0".into());
            cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
        };
        for (name, node) in [("blog", 2), ("shop", 9)] {
            let mut spec = deployment_spec(name, [("db", service("db:1", 1))]);
            let per_replica = VolumeSpec { literal_name: Some("db-{{.Task.Slot}}".into()), ..VolumeSpec::default() };
            spec.volumes.insert(VolumeName::new("data").unwrap(), per_replica);
            cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
            record(name, node);
        }
        let created_on = |node: u64| {
            let view = cluster.store.view();
            let created = target(&view, "db-0", NodeId(node), None);
            created.map(|created| created.spec.unwrap().name.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!([created_on(1), created_on(2)], [Ok("shop".to_owned()), Ok("blog".to_owned())]);
        record("blog", 8);
        let text = "blog and shop both lost a volume named db-0, and the node cannot determine which deployment to \
                    create the volume for; rename the volume in one deployment, and restore the other";
        assert_eq!(created_on(1), Err(text.to_owned()));
    }

    #[test]
    fn a_volume_that_is_named_after_its_node_is_restored_under_the_name_of_the_new_one() {
        let (cluster, mut spec) =
            (cluster_store(&["a", "b", "c"]), deployment_spec("shop", [("db", service("db:1", 2))]));
        let per_node = VolumeSpec { literal_name: Some("db-{{.Node.Hostname}}".into()), ..VolumeSpec::default() };
        spec.volumes.insert(VolumeName::new("data").unwrap(), per_node);
        let (source, target_path) = (VolumeName::new("data").unwrap(), "/data".to_owned());
        let mount = Mount::Volume { source, target: target_path, read_only: false, nocopy: false, subpath: None };
        spec.services.get_mut("db").unwrap().container.mounts.push(mount);
        cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
        for (number, volume) in [(0, "db-a"), (1, "db-b")] {
            let writers = [Writer { deployment: deployment_name("shop"), service: service_name("db"), number }].into();
            let copy =
                VolumeCopy::new(volume.into(), NodeId(u64::from(number) + 1), deployment_name("shop"), volume.into());
            cluster.write(|transaction| _ = transaction.put(VolumeCopy { writers, ..copy })).unwrap();
        }
        let view = cluster.store.view();
        let created = |node| {
            Ok(target(&view, "db-a", NodeId(node), None)?
                .spec
                .unwrap()
                .engine_volume(&VolumeName::new("data").unwrap()))
        };
        let created = [1, 2, 3].map(|node| created(node).map_err(|error: UserError| error.code));
        assert_eq!(created, [Ok("db-a".to_owned()), Err(ErrorCode::Conflict), Ok("db-c".to_owned())]);
        let unassigned = VolumeCopy::new("db-c".into(), NodeId(3), deployment_name("shop"), "db-c".into());
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..unassigned })).unwrap();
        assert!(target(&cluster.store.view(), "db-a", NodeId(3), None).is_err());
    }

    #[test]
    fn restore_before_apply_does_not_replace_the_copy_on_an_unresponsive_node() {
        let (cluster, shop) = (cluster_store(&["a", "b"]), deployment_name("shop"));
        let copy = VolumeCopy::new("jaco_shop_db".into(), NodeId(2), shop.clone(), "db".into());
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy })).unwrap();
        let is_rejected = |node| target(&cluster.store.view(), "jaco_shop_db", NodeId(node), Some(&shop)).is_err();
        assert_eq!([1, 2].map(is_rejected), [true, false]);
        let status = cluster.store.view().get::<NodeStatus>(&NodeId(2).to_string()).unwrap().clone();
        cluster.write(|transaction| _ = transaction.put(NodeStatus { state: NodeState::Down, ..status })).unwrap();
        assert!(!is_rejected(1), "the list names it as missing");
    }
}
