//! Tests node roles: the `node.role` constraint, promotions and demotions, and volume moves from a worker.

use super::copies::{VOLUME, placed, running};
use super::*;
use crate::intent::{CopiedVolumes, NodeUpdate, adjust_role_constraints, begin_transfer, end_move, finish_demotion};

fn record(world: &World, name: &str) -> Node {
    world.view().get::<Node>(&node_id(name).to_string()).unwrap().clone()
}

fn make_worker(world: &World, name: &str) {
    world.put(Node { role: NodeRole::Worker, ..record(world, name) });
}

fn update(world: &World, name: &str, change: NodeUpdate) -> Result<(), ErrorCode> {
    let planned = change.plan(&world.view(), &host(name), "local", |_| Ok(Vec::new())).map_err(|error| error.code)?;
    planned.into_iter().for_each(|transaction| _ = world.commit(transaction).unwrap());
    Ok(())
}

fn on_role(role: NodeRole) -> DeploymentSpec {
    let mut web = service(2);
    web.node_rules.constraints.push(Constraint::on_role(role));
    spec("shop", [("web", web)])
}

#[test]
fn a_role_constraint_keeps_replicas_on_that_role() {
    let world = World::current(&["a", "b"]);
    make_worker(&world, "b");
    for (role, node) in [(NodeRole::Worker, "web b"), (NodeRole::Manager, "web a")] {
        world.apply(on_role(role));
        world.settle();
        assert_eq!(placed(&world), [node; 2]);
    }
}

#[test]
fn a_file_for_workers_still_applies_to_a_cluster_without_any() {
    let adjusted = |world: &World, role| {
        let mut spec = on_role(role);
        let has_warning = adjust_role_constraints(&world.view(), &mut spec).is_some();
        (spec.services[&service_name("web")].node_rules.constraints.len(), has_warning)
    };
    let (old, world) = (World::new(&["a"]), World::current(&["a", "b"]));
    assert_eq!([adjusted(&old, NodeRole::Worker), adjusted(&old, NodeRole::Manager)], [(0, true), (0, false)]);
    assert_eq!([adjusted(&world, NodeRole::Worker), adjusted(&world, NodeRole::Manager)], [(0, true), (1, false)]);
    make_worker(&world, "b");
    assert_eq!(adjusted(&world, NodeRole::Worker), (1, false));
}

#[test]
fn a_cluster_with_an_older_node_has_no_workers() {
    let world = World::new(&["a", "b"]);
    assert_eq!(update(&world, "b", NodeUpdate::Role(NodeRole::Worker)), Err(ErrorCode::VersionIncompatible));
    let issue =
        |role| intent::issue_join_token(&world.view(), "ab".repeat(32), (Duration::from_secs(60), role), 1, "local");
    assert_eq!(issue(NodeRole::Worker).unwrap_err().code, ErrorCode::VersionIncompatible);
    issue(NodeRole::Manager).unwrap();
}

#[test]
fn a_node_stays_a_manager_until_it_has_left_raft_and_the_last_one_is_not_demoted() {
    let world = World::current(&["a", "b"]);
    let demote = |name| update(&world, name, NodeUpdate::Role(NodeRole::Worker));
    demote("b").unwrap();
    assert!(record(&world, "b").is_manager());
    assert_eq!(demote("a"), Err(ErrorCode::Conflict));
    world.commit(finish_demotion(&world.view(), TERM, &record(&world, "b"))).unwrap();
    assert!(!record(&world, "b").serves_ingress());
    assert_eq!(demote("a"), Err(ErrorCode::Conflict));
    assert_eq!(update(&world, "a", NodeUpdate::Ingress(false)), Err(ErrorCode::Conflict));
    update(&world, "b", NodeUpdate::Role(NodeRole::Manager)).unwrap();
    demote("a").unwrap();
    assert_eq!([world.audited("node_demoted").len(), world.audited("node_promoted").len()], [2, 1]);
}

#[test]
fn a_worker_commits_only_the_move_that_an_operator_has_started() {
    let world = running();
    let transfer = VolumeTransfer {
        destination: node_id("b"),
        source: Some(node_id("a")),
        volumes: [VOLUME.to_owned()].into(),
        deployments: Default::default(),
        identity: "local".to_owned(),
        started_at_ms: 1,
    };
    assert!(begin_transfer(&world.view(), transfer.clone()).is_none(), "managers need no record");
    make_worker(&world, "a");
    let begin = || world.commit(begin_transfer(&world.view(), transfer.clone()).unwrap()).unwrap();
    let copied = CopiedVolumes {
        source: node_id("a"),
        destination: node_id("b"),
        volume: VOLUME.to_owned(),
        volumes: transfer.volumes.clone(),
        services: ["db".to_owned()].into(),
    };
    let end = |copied: &CopiedVolumes| {
        let is_known = end_move(&world.view(), copied).map(|transaction| world.commit(transaction).unwrap()).is_some();
        world.settle();
        (is_known, placed(&world).concat())
    };
    assert_eq!(end(&copied), (false, "db a".to_owned()));
    begin();
    assert_eq!(end(&CopiedVolumes { destination: node_id("c"), ..copied.clone() }), (false, "db a".to_owned()));
    // A service that was not stopped may have written after the copy, so the move is canceled.
    assert_eq!(end(&CopiedVolumes { services: Default::default(), ..copied.clone() }), (true, "db a".to_owned()));
    assert_eq!(end(&copied), (false, "db a".to_owned()));
    begin();
    assert_eq!(end(&copied), (true, "db b".to_owned()));
}
