//! Lists the replica data that volume commands cannot access, so that a backup can report what it omits. Does no I/O.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{Mount, ReplicaDesired, ReplicaObserved, ReplicaRole, VolumeCopy};

pub(super) fn unlisted(view: &View) -> Vec<String> {
    let mut found = BTreeSet::new();
    for replica in view.list::<ReplicaDesired>().filter(|replica| replica.role == ReplicaRole::Current) {
        let Some(spec) = view.spec(&replica.deployment, replica.revision) else { continue };
        let host = &replica.hostname;
        let is_recorded = || view.on_node::<VolumeCopy>(replica.node).any(|copy| copy.is_mounted_by(spec, replica));
        if view.get::<ReplicaObserved>(replica.id.as_str()).is_some_and(|observed| observed.has_anonymous_volumes)
            && !is_recorded()
        {
            found.insert(format!("the anonymous volumes and modified bind-mounted files of {} on {host}", replica.id));
        }
        // Volume commands can access a volume that the cluster created, even if this deployment declares it as
        // external.
        let is_unmanaged = |key| {
            spec.volumes.get(key).is_some_and(|volume| volume.external)
                && view.copy_on(&spec.engine_volume(key), replica.node).is_none_or(|copy| copy.is_external())
        };
        let mounts = spec.services.get(&replica.service).into_iter().flat_map(|service| &service.container.mounts);
        found.extend(mounts.filter(|mount| mount.is_writable_state()).filter_map(|mount| match mount {
            Mount::Bind { source, .. } if jaco_types::is_data_path(source) => {
                Some(format!("the path {} on {host}", spec.expand_for(replica, source)))
            }
            Mount::Volume { source, .. } if is_unmanaged(source) => {
                Some(format!("the external volume {} on {host}", spec.engine_volume(source)))
            }
            Mount::Bind { .. }
            | Mount::Volume { .. }
            | Mount::Anonymous { .. }
            | Mount::Tmpfs(_)
            | Mount::Project(_) => None,
        }));
    }
    // A stopped service has no replica, but the records show where it has written.
    for copy in view.list::<VolumeCopy>().filter(|copy| copy.is_external() && copy.is_written) {
        if copy.writers.iter().any(|writer| view.current_writer(writer, copy).is_some()) {
            let (kind, name) =
                if copy.is_host_path() { ("path", &copy.source) } else { ("external volume", &copy.volume) };
            found.insert(format!("the {kind} {name} on {}", jaco_controlplane::node_name(view, copy.node)));
        }
    }
    found.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, replica_desired, replica_observed, service};
    use jaco_types::{Node, ReplicaState, Writer};

    use super::*;

    #[test]
    fn anonymous_volumes_and_written_paths_are_named_but_sockets_and_read_paths_are_not() {
        let mut db = service("db:1", 1);
        for (source, read_only) in [("/srv/db", false), ("/etc/hosts", true), ("/var/run/docker.sock", false)] {
            let bind = serde_json::json!({"type": "bind", "source": source, "target": source, "read_only": read_only});
            db.container.mounts.push(serde_json::from_value(bind).unwrap());
        }
        let cluster = cluster_store(&["a"]);
        let shop = deployed(deployment_spec("shop", [("db", db)]));
        let desired = replica_desired(&shop.revision, "db", 0, cluster.store.view().list::<Node>().next().unwrap());
        let observed =
            ReplicaObserved { has_anonymous_volumes: true, ..replica_observed(&desired, ReplicaState::Running) };
        cluster.write(|transaction| _ = transaction.put(shop.revision).put(desired).put(observed)).unwrap();
        let expected =
            ["the anonymous volumes and modified bind-mounted files of shop-db-0 on a", "the path /srv/db on a"];
        assert_eq!(unlisted(&cluster.store.view()), expected);
    }

    #[test]
    fn the_path_of_a_stopped_service_is_named() {
        let mut db = service("db:1", 0);
        let bind = serde_json::json!({"type": "bind", "source": "/srv/db", "target": "/data", "read_only": false});
        db.container.mounts.push(serde_json::from_value(bind).unwrap());
        let cluster = cluster_store(&["a"]);
        let shop = deployed(deployment_spec("shop", [("db", db)]));
        let deployment = jaco_testkit::deployment_name("shop");
        let mut path = VolumeCopy::of_host_path("/srv/db", jaco_types::NodeId(1), deployment.clone());
        path.writers.insert(Writer { deployment, service: jaco_testkit::service_name("db"), number: 0 });
        cluster.write(|transaction| shop.put_into(transaction.put(path))).unwrap();
        assert_eq!(unlisted(&cluster.store.view()), ["the path /srv/db on a"]);
    }
}
