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
        "a command in shop-web-0 can reach its node by network_mode, and \"ci\" may not do that: it needs the role \
         admin, or a token issued with --allow-privileged, or the control socket of a node"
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
        "a cannot be emptied: no other node can take shop-web-0: add a node, or change the placement; data or \
         `reschedule: never` keeps shop-db-0 there. `jaco volume move` brings data along; `reschedule: always` lets a \
         replica start elsewhere without its data; after `jaco node remove --force` it waits for its named volumes"
    );
    assert_eq!(details(&error), [("hostname", "a"), ("replicas", "shop-db-0,shop-web-0")]);
}
