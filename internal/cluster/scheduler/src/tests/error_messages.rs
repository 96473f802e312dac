//! Tests the exact text and details of errors that are assembled from several parts.

use super::*;

fn details(error: &UserError) -> Vec<(&str, &str)> {
    error.details.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

fn deployer() -> Requester {
    Requester::unscoped("ci", Permissions { role: Role::Deployer, allows_privileged: false })
}

fn with_host_network() -> ServiceSpec {
    let mut service = service(1);
    service.container.network_mode = NetworkMode::Host;
    service
}

#[test]
fn an_exec_error_has_the_details_of_the_apply_error_and_its_own_message() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("web", with_host_network())]));
    world.settle();
    let mut seen = observation(&world.replica("shop-web-0"), ReplicaState::Running, None);
    seen.container_id = Some("new".to_owned());

    let error = intent::authorize_exec(&world.view(), (&seen, "new"), &deployer()).unwrap_err();
    assert_eq!(error.code, ErrorCode::PrivilegeDenied);
    assert_eq!(
        error.message,
        "a command in shop-web-0 would have host access through network_mode, but \"ci\" lacks that permission; \
         use the admin role or a token issued with --allow-privileged, or a node's control socket"
    );
    assert_eq!(
        details(&error),
        [("fields", "network_mode"), ("identity", "ci"), ("replica_id", "shop-web-0"), ("service", "web")]
    );

    let error = intent::authorize_exec(&world.view(), (&seen, "old"), &deployer()).unwrap_err();
    assert_eq!(error.code, ErrorCode::Conflict);
    assert_eq!(details(&error), [("replica_id", "shop-web-0")]);
}

#[test]
fn a_removal_error_distinguishes_unplaceable_replicas_from_stateful_ones() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", with_placement(service(1), hosts(&["a"])))]));
    world.settle();
    world.add_node("b");
    let error = crate::check_drain(&world.view(), &node("a"), false).unwrap_err();
    assert_eq!(
        error.message,
        "cannot drain a: no other node is eligible for shop-web-0: add a node, or change the placement; data or \
         `reschedule: never` prevents rescheduling shop-db-0: move the data with `jaco volume move`, or set \
         `reschedule: always` to let a replica start elsewhere without its data; after `jaco node remove --force`, \
         a replica waits for its named volumes"
    );
    assert_eq!(details(&error), [("hostname", "a"), ("replicas", "shop-db-0,shop-web-0")]);
}
