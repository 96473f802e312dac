//! Checks a spec against the data of other deployments. A second deployment of the same files (`jaco apply -p NAME`)
//! must not write to that data, and a renamed deployment triggers a warning that its data is not carried over.
//! Does no I/O.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, ErrorCode, Mount, Placeholder, RevisionCounter, RouteSpec, ServiceName,
    ServiceSpec, UserError, VolumeCopy, paths_overlap, repository_and_tag,
};

/// A volume or host path that a spec writes to.
struct WrittenData {
    /// The volume's Docker name, or the path, as written in the spec.
    name: String,
    /// The normalized form that is compared with the data of other deployments.
    pattern: String,
}

fn written_data(spec: &DeploymentSpec) -> Vec<WrittenData> {
    let mut data = Vec::new();
    for (name, service) in &spec.services {
        // A job that is based on a service uses that service's data.
        let owner = service.job.as_ref().and_then(|job| job.copy_of.as_ref()).unwrap_or(name);
        let filled = |name: String| WrittenData { pattern: pattern(&name, &spec.name, owner), name };
        data.extend(service.data_paths().filter(|(_, writes)| *writes).map(|(path, _)| filled(path.to_owned())));
        for mount in &service.container.mounts {
            let Mount::Volume { source, read_only: false, .. } = mount else { continue };
            data.push(filled(spec.engine_volume(source)));
            // Use the host path as written, because placeholders are not expanded in volume options.
            let bound_path = spec.volumes.get(source).and_then(|volume| volume.bound_path.clone());
            data.extend(bound_path.map(|path| WrittenData { pattern: path.clone(), name: path }));
        }
    }
    data
}

/// Replaces the placeholders for the deployment and service names with their values. Other placeholders, such as
/// `.Replica.Index`, become fixed markers, because they take the same values in every deployment.
fn pattern(text: &str, deployment: &DeploymentName, service: &ServiceName) -> String {
    let marker = |placeholder: Placeholder| format!("<{placeholder:?}>");
    Placeholder::expand(text, |placeholder| match placeholder {
        Placeholder::Deployment => deployment.to_string(),
        Placeholder::Service => service.to_string(),
        Placeholder::Id => format!("{deployment}-{service}-{}", marker(Placeholder::Index)),
        Placeholder::Index | Placeholder::Slot | Placeholder::Node | Placeholder::Peers => marker(placeholder),
    })
}

/// Checks that the spec does not write to a volume or path that another deployment writes to.
///
/// Errors: `name_conflict`.
pub(crate) fn reject_shared_data(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    let spec_data = written_data(spec);
    let others = view.list::<Deployment>().filter(|other| other.name != spec.name);
    for other in others.filter_map(|other| view.active_spec(&other.name)) {
        let other_data = written_data(other);
        let is_shared = |spec_data: &&WrittenData| {
            other_data.iter().any(|other_item| paths_overlap(&spec_data.pattern, &other_item.pattern))
        };
        if let Some(WrittenData { name: data, .. }) = spec_data.iter().find(is_shared) {
            let name = &spec.name;
            let owner = &other.name;
            let (kind, unchanged) = if data.starts_with('/') {
                ("host path", "host paths")
            } else {
                ("volume", "the names of external volumes, or of volumes that set `name`")
            };
            let text = format!(
                "deployment {name} would write to {kind} {data}, which holds the data of deployment {owner}, because \
                 `-p` does not change {unchanged}. Give {name} its own {kind}: use a variable for it in the compose \
                 file, and set that with `-e` or `--env-file`"
            );
            return Err(UserError::new(ErrorCode::NameConflict, text).with("name", data).with("owner", owner));
        }
    }
    Ok(())
}

/// Returns warnings for a first apply that looks like a renamed deployment: all data of the other deployment has a
/// counterpart in the spec, and nothing suggests that the two should run side by side. For a deleted deployment, only
/// its data can be compared.
pub(crate) fn rename_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    if view.version::<RevisionCounter>(spec.name.as_str()).is_some() {
        return Vec::new();
    }
    let mut by_deployment: BTreeMap<_, Vec<&VolumeCopy>> = BTreeMap::new();
    for copy in
        view.list::<VolumeCopy>().filter(|copy| copy.is_written && !copy.is_external() && !copy.writers.is_empty())
    {
        by_deployment.entry(&copy.deployment).or_default().push(copy);
    }
    // A volume that already has data is either shared with the other deployment or was populated by a restore.
    let starts_empty =
        |key: &jaco_types::VolumeName| !view.copies_of(&spec.engine_volume(key)).any(|copy| copy.is_written);
    let has_counterpart = |copy: &&VolumeCopy| {
        let mounts_counterpart = |service: &ServiceSpec| {
            let mut keys = service.container.volumes();
            copy.owner().is_some() || keys.any(|key| spec.volume_source(key) == copy.source && starts_empty(key))
        };
        copy.writers.iter().any(|writer| spec.services.get(&writer.service).is_some_and(mounts_counterpart))
    };
    by_deployment.retain(|other, _| view.preview(other).is_none());
    by_deployment.retain(|other, copies| **other != spec.name && copies.iter().all(has_counterpart));
    let is_separate = |other: &DeploymentSpec| serves_other_routes(other, spec) || is_another_project(other, spec);
    by_deployment.retain(|other, _| !view.active_spec(other).is_some_and(is_separate));
    let remark = |(other, copies): (_, Vec<&VolumeCopy>)| {
        let name = &spec.name;
        let mut names = Vec::from_iter(copies.iter().map(|copy| copy.name()));
        names.dedup();
        let text = format!(
            "{name} starts with empty volumes, which is expected for a second environment or a different project. \
             If you renamed {other} to {name}, the data in {} is not carried over; use `jaco volume backup` and \
             `jaco volume restore` to migrate each volume",
            names.join(", ")
        );
        jaco_proto::remark_to_wire(
            v1::remark::Severity::Warning,
            UserError::new(ErrorCode::ValidationFailed, text).with("deployment", other),
        )
    };
    by_deployment.into_iter().map(remark).collect()
}

/// Returns whether `other` still serves its routes and the new spec has only different ones. A renamed deployment keeps
/// its routes.
///
/// Missing routes prove nothing: a project's first `jaco.yaml` often adds both a name and routes.
fn serves_other_routes(other: &DeploymentSpec, new: &DeploymentSpec) -> bool {
    let is_stopped = other.services.values().all(|service| service.stopped.is_some());
    let both_have_routes = !other.routes.is_empty() && !new.routes.is_empty();
    let is_shared = |route: &RouteSpec| {
        other.routes.iter().any(|other_item| other_item.domain == route.domain && other_item.path == route.path)
    };
    !is_stopped && both_have_routes && !new.routes.iter().any(is_shared)
}

/// Returns whether each spec has a service that the other lacks. If only one does, the service may have been added or
/// removed along with the rename.
fn is_another_project(other: &DeploymentSpec, new: &DeploymentSpec) -> bool {
    has_unique_service(other, new) && has_unique_service(new, other)
}

/// Returns whether `spec` has a service whose name and image both do not occur in `other`.
fn has_unique_service(spec: &DeploymentSpec, other: &DeploymentSpec) -> bool {
    spec.services.iter().any(|(name, service)| {
        let has_image = other.services.values().any(|other_item| repository(other_item) == repository(service));
        !other.services.contains_key(name) && !has_image
    })
}

/// Returns a service's image without its tag and digest.
fn repository(service: &ServiceSpec) -> &str {
    let image = service.container.image.as_str();
    repository_and_tag(image.split_once('@').map_or(image, |(name, _)| name)).0
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, service, service_name};
    use jaco_types::{NodeId, StoppedService, VolumeName, VolumeSpec, Writer};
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
        let is_rejected = |(name, path, read_only)| {
            reject_shared_data(&cluster.store.view(), &with_mount(name, "bind", path, read_only)).is_err()
        };
        let cases = [
            ("staging", "/srv/db/x", false),
            ("staging", "/srv/db", true),
            ("staging", "/srv/db2", false),
            ("shop", "/srv/db", false),
        ];
        assert_eq!(cases.map(is_rejected), [true, false, false, false]);
    }

    #[test]
    fn placeholders_that_differ_between_deployments_separate_their_data() {
        let with_volume = |deployment: &str, name: &str| {
            let mut spec = with_mount(deployment, "volume", "data", false);
            let volume = VolumeSpec { literal_name: Some(name.to_owned()), ..VolumeSpec::default() };
            spec.volumes.insert(VolumeName::new("data").unwrap(), volume);
            spec
        };
        let rejected_name = |first: DeploymentSpec, second: DeploymentSpec| {
            let cluster = cluster_store(&["a"]);
            let first = deployed(first);
            cluster.write(|transaction| first.put_into(transaction)).unwrap();
            reject_shared_data(&cluster.store.view(), &second).err().map(|error| error.details["name"].clone())
        };
        for (of_shop, of_staging, is_shared) in [
            ("{{ .Replica.ID }}-data", "{{ .Replica.ID }}-data", false),
            ("{{ .Replica.Deployment }}", "{{ .Replica.Deployment }}", false),
            ("db-{{ .Replica.Index }}", "db-{{ .Task.Slot }}-b", false),
            ("db-{{ .Replica.Index }}", "db-{{ .Replica.Index }}", true),
            ("db-{{ .Replica.Node }}", "db-{{.Node.Hostname}}", true),
            ("{{ .Service.Name }}", "{{ .Service.Name }}", true),
            ("staging", "{{ .Replica.Deployment }}", true),
        ] {
            let of_volume = rejected_name(with_volume("shop", of_shop), with_volume("staging", of_staging));
            assert_eq!(of_volume, is_shared.then(|| of_staging.to_owned()), "{of_shop} and {of_staging}");

            let [first, second] = [of_shop, of_staging].map(|name| format!("/srv/{name}"));
            let of_path =
                rejected_name(with_mount("shop", "bind", &first, false), with_mount("staging", "bind", &second, false));
            assert_eq!(of_path.as_ref(), is_shared.then_some(&second), "{first} and {second}");
        }
    }

    #[test]
    fn a_renamed_deployment_is_warned_about_the_volumes_it_leaves_behind() {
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

    /// Returns a spec with a database on a volume, additional services by name and image, and a route for each domain.
    fn project(name: &str, services: &[(&str, &str)], domains: &[&str]) -> DeploymentSpec {
        let mut spec = with_mount(name, "volume", "data", false);
        spec.services.extend(services.iter().map(|(key, image)| (service_name(key), service(image, 1))));
        for domain in domains {
            spec.routes.push(serde_json::from_value(json!({"domain": domain, "service": "db", "port": 80})).unwrap());
        }
        spec
    }

    /// Returns the warnings for the first apply of `new`, while `old` is deployed and has written to its volume.
    fn warnings_beside(old: &DeploymentSpec, new: &DeploymentSpec) -> Vec<String> {
        let cluster = cluster_store(&["a"]);
        let records = deployed(old.clone());
        cluster.write(|transaction| records.put_into(transaction)).unwrap();
        let writers = [Writer { deployment: old.name.clone(), service: service_name("db"), number: 0 }].into();
        let copy = VolumeCopy::of_spec(old, &VolumeName::new("data").unwrap(), NodeId(1));
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, writers, ..copy })).unwrap();
        rename_remarks(&cluster.store.view(), new).into_iter().map(|remark| remark.message).collect()
    }

    #[test]
    fn the_rename_warning_starts_with_the_harmless_case() {
        let expected = "store starts with empty volumes, which is expected for a second environment or a different \
                        project. If you renamed shop to store, the data in shop/data is not carried over; use `jaco \
                        volume backup` and `jaco volume restore` to migrate each volume";
        assert_eq!(warnings_beside(&project("shop", &[], &[]), &project("store", &[], &[])), [expected]);
    }

    #[test]
    fn a_deployment_that_goes_on_serving_other_routes_was_not_renamed() {
        let mut shop = project("shop", &[], &["shop.example"]);
        let staging = project("staging", &[], &["staging.example"]);
        assert_eq!(warnings_beside(&shop, &staging).len(), 0);

        assert_eq!(warnings_beside(&shop, &project("store", &[], &["store.example", "shop.example"])).len(), 1);
        assert_eq!(warnings_beside(&shop, &project("store", &[], &[])).len(), 1);
        assert_eq!(warnings_beside(&project("folder", &[], &[]), &shop).len(), 1, "the first jaco.yaml of a project");
        let stopped = StoppedService { replicas: 1, placement: Default::default() };
        shop.services.get_mut("db").unwrap().stopped = Some(stopped);
        assert_eq!(warnings_beside(&shop, &staging).len(), 1, "a stopped deployment may make way for its new name");
    }

    #[test]
    fn a_deployment_with_the_same_database_but_other_services_is_not_a_rename() {
        let shop = project("shop", &[("web", "registry.example:5000/shop:1@sha256:0123")], &[]);
        let warnings = |services: &[(&str, &str)]| warnings_beside(&shop, &project("new", services, &[])).len();
        assert_eq!(warnings(&[("wiki", "registry.example:5000/wiki:1")]), 0);

        assert_eq!(warnings(&[("web", "store:1")]), 1, "the image was renamed too");
        assert_eq!(warnings(&[("app", "registry.example:5000/shop:2")]), 1, "the service was renamed too");
        assert_eq!(warnings(&[("web", "store:1"), ("cache", "redis:7")]), 1, "a service was added");
        assert_eq!(warnings(&[]), 1, "a service was removed");
    }
}
