//! Lists the targets for Prometheus' `http_sd_configs`: every node, and every running replica with a metrics port.
//! Does no I/O.

use std::net::SocketAddr;

use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, ReplicaDesired, ReplicaObserved, UserError, label};
use serde_json::{Value, json};

use super::REPLICA_METRICS_PREFIX;

pub(super) fn all(view: &View) -> Value {
    let mut groups = Vec::new();
    for node in view.list::<Node>() {
        let mut add = |labels| groups.push(json!({ "targets": [node.grpc_address], "labels": labels }));
        add(json!({ "job": "jaco", "instance": node.hostname, "node": node.hostname }));
        for replica in view.on_node::<ReplicaDesired>(node.id).filter(|replica| endpoint(view, replica).is_some()) {
            add(json!({
                "__metrics_path__": format!("{REPLICA_METRICS_PREFIX}{}", replica.id),
                "job": format!("{}/{}", replica.deployment, replica.service),
                "instance": replica.id,
                "node": node.hostname,
                "deployment": replica.deployment,
                "service": replica.service,
            }));
        }
    }
    groups.into()
}

/// Returns the metrics address and path of a replica on this node.
pub(super) fn of_replica(view: &View, local_node: NodeId, id: &str) -> Result<(SocketAddr, String), UserError> {
    let replica = view.get::<ReplicaDesired>(id).filter(|replica| replica.node == local_node);
    replica.and_then(|replica| endpoint(view, replica)).ok_or_else(|| {
        let text = format!("no replica with this ID and the label {} is running on this node", label::METRICS_PORT);
        UserError::new(ErrorCode::ReplicaNotFound, text)
    })
}

fn endpoint(view: &View, replica: &ReplicaDesired) -> Option<(SocketAddr, String)> {
    let labels = &view.spec(&replica.deployment, replica.revision)?.services.get(&replica.service)?.container.labels;
    let port = labels.get(label::METRICS_PORT)?.parse().ok()?;
    let (_, endpoints) = view.get::<ReplicaObserved>(replica.id.as_str())?.serving(replica)?;
    let path = labels.get(label::METRICS_PATH).map_or("/metrics", String::as_str);
    Some((SocketAddr::new(endpoints.first()?.address, port), path.to_owned()))
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{
        deployed, deployment_spec, empty_store, ready_node, replica_desired, replica_observed, service,
    };
    use jaco_types::{Endpoint, ReplicaState};

    use super::*;

    #[test]
    fn only_running_replicas_with_the_label_are_targets_and_only_their_node_serves_them() {
        let mut web = service("web:1", 2);
        web.container.labels.insert(label::METRICS_PORT.into(), "9100".into());
        let shop = deployed(deployment_spec("shop", [("web", web), ("db", service("db:1", 1))]));
        let store = empty_store();
        let node = ready_node(1, "a");
        let endpoints = vec![Endpoint { network: "default".parse().unwrap(), address: [10, 0, 0, 2].into() }];
        let fill = |transaction: &mut jaco_state::Transaction| {
            shop.put_into(transaction);
            node.put_into(transaction);
            for (name, index, state) in
                [("web", 0, ReplicaState::Running), ("web", 1, ReplicaState::Failed), ("db", 0, ReplicaState::Running)]
            {
                let desired = replica_desired(&shop.revision, name, index, &node.node);
                transaction.put(ReplicaObserved { endpoints: endpoints.clone(), ..replica_observed(&desired, state) });
                transaction.put(desired);
            }
        };
        store.write(fill).unwrap();
        let view = jaco_state::Store::view(&*store.store);
        let groups = all(&view);
        let instances = groups.as_array().unwrap().iter().map(|group| &group["labels"]["instance"]);
        assert_eq!(Vec::from_iter(instances), ["a", "shop-web-0"]);
        assert_eq!(
            of_replica(&view, NodeId(1), "shop-web-0").unwrap(),
            (([10, 0, 0, 2], 9100).into(), "/metrics".into())
        );
        assert!(
            of_replica(&view, NodeId(2), "shop-web-0").is_err() && of_replica(&view, NodeId(1), "shop-db-0").is_err()
        );
    }
}
