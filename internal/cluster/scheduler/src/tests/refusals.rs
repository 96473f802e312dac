//! Tests the exact text and details of errors that are assembled from several parts.

use super::*;

fn details(error: &UserError) -> Vec<(&str, &str)> {
    error.details.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

fn deployer() -> Requester {
    Requester::unlimited("ci", Rights { role: Role::Deployer, allows_privileged: false })
}

fn in_network_of_host() -> ServiceSpec {
    let mut service = service(1);
    service.container.network_mode = NetworkMode::Host;
    service
}

#[test]
fn the_refusal_of_a_command_has_the_details_of_the_apply_and_a_text_of_its_own() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("web", in_network_of_host())]));
    world.settle();
    let mut seen = observation(&world.replica("shop-web-0"), ReplicaState::Running, None);
    seen.container_id = Some("new".to_owned());

    let refusal = intent::judge_exec(&world.view(), (&seen, "new"), &deployer()).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PrivilegeDenied);
    assert_eq!(
        refusal.message,
        "a command in shop-web-0 can reach its node by network_mode, and \"ci\" may not do that: it needs the role \
         admin, or a token issued with --allow-privileged, or the control socket of a node"
    );
    assert_eq!(
        details(&refusal),
        [("fields", "network_mode"), ("identity", "ci"), ("replica_id", "shop-web-0"), ("service", "web")]
    );

    let refusal = intent::judge_exec(&world.view(), (&seen, "old"), &deployer()).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::Conflict);
    assert_eq!(details(&refusal), [("replica_id", "shop-web-0")]);
}

#[test]
fn the_refusal_of_a_removal_tells_replicas_without_a_node_from_those_with_data() {
    let world = World::current(&["a"]);
    world.apply(spec("shop", [("db", with_volume(service(1))), ("web", with_placement(service(1), hosts(&["a"])))]));
    world.settle();
    world.add_node("b");
    let refusal = crate::check_drain(&world.view(), &node("a"), false).unwrap_err();
    assert_eq!(
        refusal.message,
        "a cannot be emptied: no other node can take shop-web-0: add a node, or change the placement; data or \
         `reschedule: never` keeps shop-db-0 there. `jaco volume move` brings data along; `reschedule: always` lets a \
         replica start elsewhere without its data; after `jaco node remove --force` it waits for its named volumes"
    );
    assert_eq!(details(&refusal), [("hostname", "a"), ("replicas", "shop-db-0,shop-web-0")]);
}
