//! Holds a spec against the data of other deployments: a second one must not write to it, and a renamed one must learn that it stays. Pure.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, ErrorCode, Mount, RevisionCounter, ServiceSpec, UserError, VolumeCopy, paths_overlap,
};

/// The engine's names of the volumes, and the paths of the host, that a spec writes to.
fn written(spec: &DeploymentSpec) -> Vec<String> {
    let mut data = Vec::new();
    for service in spec.services.values() {
        data.extend(service.data_paths().filter(|(_, writes)| *writes).map(|(path, _)| path.to_owned()));
        for mount in &service.container.mounts {
            let Mount::Volume { source, read_only: false, .. } = mount else { continue };
            data.push(spec.engine_volume(source));
            data.extend(spec.volumes.get(source).and_then(|volume| volume.bound_path.clone()));
        }
    }
    data
}

/// Errors: `name_conflict` when the spec writes to a volume or a path that another deployment writes to.
pub(crate) fn refuse_shared_data(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    let own = written(spec);
    let others = view.list::<Deployment>().filter(|other| other.name != spec.name);
    for other in others.filter_map(|other| view.active_spec(&other.name)) {
        let theirs = written(other);
        if let Some(data) = own.iter().find(|own| theirs.iter().any(|their| paths_overlap(own, their))) {
            let name = &spec.name;
            let owner = &other.name;
            let text =
                format!("{name} would write to {data}, as {owner} does; give each its own, for example by a variable");
            return Err(UserError::new(ErrorCode::NameConflict, text).with("name", data).with("owner", owner));
        }
    }
    Ok(())
}

/// Warnings for a first apply that looks like another deployment under a new name: all data of that one has its counterpart in the spec.
pub(crate) fn rename_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    if view.version::<RevisionCounter>(spec.name.as_str()).is_some() {
        return Vec::new();
    }
    let mut by_deployment: BTreeMap<_, Vec<&VolumeCopy>> = BTreeMap::new();
    for copy in
        view.list::<VolumeCopy>().filter(|copy| copy.is_written && !copy.is_external && !copy.writers.is_empty())
    {
        by_deployment.entry(&copy.deployment).or_default().push(copy);
    }
    // Otherwise it is the same volume, or a restore has filled it.
    let starts_empty =
        |key: &jaco_types::VolumeName| !view.copies_of(&spec.engine_volume(key)).any(|copy| copy.is_written);
    let has_counterpart = |copy: &&VolumeCopy| {
        let mounts_it = |service: &ServiceSpec| {
            let mut keys = service.container.volumes();
            copy.owner.is_some() || keys.any(|key| spec.volume_source(key) == copy.source && starts_empty(key))
        };
        copy.writers.iter().any(|writer| spec.services.get(&writer.service).is_some_and(mounts_it))
    };
    by_deployment.retain(|other, _| view.preview(other).is_none());
    by_deployment.retain(|other, copies| **other != spec.name && copies.iter().all(has_counterpart));
    let remark = |(other, copies): (_, Vec<&VolumeCopy>)| {
        let name = &spec.name;
        let mut names = Vec::from_iter(copies.iter().map(|copy| copy.name()));
        names.dedup();
        let text = format!(
            "{name} starts on empty volumes. If it is {other} under a new name, it leaves {} behind; `jaco volume backup` and \
             `jaco volume restore` take each along",
            names.join(", ")
        );
        jaco_proto::remark_to_wire(
            v1::remark::Severity::Warning,
            UserError::new(ErrorCode::ValidationFailed, text).with("deployment", other),
        )
    };
    by_deployment.into_iter().map(remark).collect()
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, service, service_name};
    use jaco_types::{NodeId, VolumeName, Writer};
    use serde_json::json;

    use super::*;

    fn with_mount(name: &str, kind: &str, source: &str, read_only: bool) -> DeploymentSpec {
        let mut db = service("db:1", 1);
        let mount = json!({"type": kind, "source": source, "target": "/data", "read_only": read_only});
        db.container.mounts.push(serde_json::from_value(mount).unwrap());
        deployment_spec(name, [("db", db)])
    }

    #[test]
    fn a_second_deployment_may_read_the_data_of_the_first_but_not_write_to_it() {
        let cluster = cluster_store(&["a"]);
        let shop = deployed(with_mount("shop", "bind", "/srv/db", false));
        cluster.write(|transaction| shop.put_into(transaction)).unwrap();
        let is_refused = |(name, path, read_only)| {
            refuse_shared_data(&cluster.store.view(), &with_mount(name, "bind", path, read_only)).is_err()
        };
        let cases = [
            ("staging", "/srv/db/x", false),
            ("staging", "/srv/db", true),
            ("staging", "/srv/db2", false),
            ("shop", "/srv/db", false),
        ];
        assert_eq!(cases.map(is_refused), [true, false, false, false]);
    }

    #[test]
    fn a_new_name_for_the_same_services_and_volumes_is_told_what_it_leaves() {
        let cluster = cluster_store(&["a"]);
        let shop = with_mount("shop", "volume", "data", false);
        let writers = [Writer { deployment: shop.name.clone(), service: service_name("db"), number: 0 }].into();
        let copy = VolumeCopy::of_spec(&shop, &VolumeName::new("data").unwrap(), NodeId(1));
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, writers, ..copy })).unwrap();
        let warnings =
            |(name, key)| rename_remarks(&cluster.store.view(), &with_mount(name, "volume", key, false)).len();
        assert_eq!([("store", "data"), ("store", "other"), ("shop", "data")].map(warnings), [1, 0, 0]);
        let restored =
            VolumeCopy::new("jaco_store_data".into(), NodeId(1), jaco_testkit::deployment_name("store"), "data".into());
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..restored })).unwrap();
        assert_eq!(warnings(("store", "data")), 0);
    }
}
