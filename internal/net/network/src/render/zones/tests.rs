use jaco_testkit::{delete_and_restore_each_record, deployment_spec};
use jaco_types::NodeState;

use super::*;
use crate::local::LocalState;
use crate::render::render;
use crate::testing::{TestCluster, scope, service};

/// Two deployments on two nodes. Each has its own network, and both join an external one.
fn two_deployments() -> TestCluster {
    let cluster = TestCluster::new(2, "10.244.0.0/16");
    for name in ["shop", "shop-two"] {
        let web = service(2, r#"{"networks": {"default": {}, "edge": {"external": "edge"}}}"#);
        cluster.run(deployment_spec(name, [("web", web)]));
    }
    cluster
}

fn update(zones: &mut Zones, view: &View) -> BTreeMap<NetworkScope, Arc<Zone>> {
    let cluster =
        jaco_types::ClusterMeta { ipam_pool: "10.244.0.0/16".parse().unwrap(), ..jaco_testkit::cluster_meta() };
    render(view, &cluster, NodeId(1), 653, &LocalState::default(), zones);
    zones.iter().map(|(scope, zone)| (scope.clone(), Arc::clone(zone))).collect()
}

#[test]
fn a_change_keeps_the_zones_that_its_deployment_cannot_join() {
    let cluster = two_deployments();
    let mut zones = Zones::default();
    let before = update(&mut zones, &cluster.view());
    cluster.write(|transaction| transaction.delete::<ReplicaObserved>("shop-web-1"));
    let after = update(&mut zones, &cluster.view());
    let kept = after.keys().filter(|scope| Arc::ptr_eq(&before[*scope], &after[*scope]));
    assert_eq!((after.len(), Vec::from_iter(kept)), (3, vec![&scope("shop-two/default")]));

    cluster.run(deployment_spec("blog", [("web", service(2, "{}"))]));
    let with_blog = update(&mut zones, &cluster.view());
    assert!(after.iter().all(|(scope, zone)| Arc::ptr_eq(zone, &with_blog[scope])));
}

#[test]
fn cached_zones_equal_fresh_ones_after_any_record_change() {
    let cluster = two_deployments();
    let mut zones = Zones::default();
    for state in [NodeState::Ready, NodeState::Unreachable, NodeState::Down] {
        cluster.set_state(2, state);
        delete_and_restore_each_record(&cluster.0, |view, step| {
            assert_eq!(update(&mut zones, view), update(&mut Zones::default(), view), "{state:?}, {step}");
        });
    }
}

#[test]
fn docker_composes_names_resolve_only_with_compose_up() {
    for is_compose_up in [true, false] {
        let cluster = TestCluster::new(1, "10.244.0.0/16");
        let web = service(1, r#"{"networks": {"back": {"aliases": ["www"]}}}"#);
        cluster.run(DeploymentSpec { is_compose_up, ..deployment_spec("shop", [("web", web)]) });
        let zones = update(&mut Zones::default(), &cluster.view()).into_values().collect();
        let client = crate::dns::table::Client { zones, ..Default::default() };
        for name in ["web.shop_back", "www.shop_back", "shop-web-1", "shop-web-1.shop_back"] {
            assert_eq!(client.resolve(name).map(|targets| targets.len()), is_compose_up.then_some(1), "{name}");
        }
    }
}
