use jaco_state::Check;
use jaco_types::{Claim, ClaimKind, ErrorCode, ReplicaObserved, Reschedule, ServiceSpec, Subnet, Tombstone, UserError};

use super::*;
use crate::tests::{World, host, hosts, node, node_id, service, spec, with_placement, with_volume};
use crate::{intent, replace_with_tombstone};

const TERM: u64 = 1;
const SECOND: Duration = Duration::from_secs(1);

fn request(world: &World, name: &str, kind: NodeOperationKind, force: bool) -> Result<(), UserError> {
    let transaction = intent::request_node_operation(&world.view(), &host(name), kind, force, 5, "local")?;
    world.commit(transaction).unwrap();
    Ok(())
}

fn operation(world: &World, name: &str) -> Option<NodeOperation> {
    world.view().get::<NodeOperation>(&node_id(name).to_string()).cloned()
}

fn state(world: &World, name: &str) -> Option<NodeState> {
    world.view().get::<NodeStatus>(&node_id(name).to_string()).map(|status| status.state)
}

/// Runs a pass and commits its transactions. Returns whether there were any.
fn pass(world: &World, operations: &mut NodeOperations, now: Duration, in_raft: &[&str]) -> bool {
    let in_raft = in_raft.iter().map(|name| node_id(name)).collect();
    let plan = operations.pass(&world.view(), TERM, now, &in_raft);
    for transaction in &plan.transactions {
        assert!(transaction.checks.contains(&Check::Term(TERM)));
        world.commit(transaction.clone()).unwrap();
    }
    !plan.transactions.is_empty()
}

/// Plans, starts replicas and runs passes until nothing is left to do.
fn settle(world: &World, operations: &mut NodeOperations, in_raft: &[&str]) {
    for _ in 0..100 {
        world.settle();
        if !pass(world, operations, Duration::ZERO, in_raft) {
            return;
        }
    }
    panic!("no fixpoint");
}

#[test]
fn the_audit_log_has_each_request_for_a_drain_once() {
    let world = World::new(&["a", "b", "c"]);
    let events = || {
        let described = |record: &jaco_state::AuditRecord| {
            let field = |key: &str| record.payload.get(key).map_or("", String::as_str);
            format!(
                "{} by {}: {} {} {}",
                record.event,
                record.identity,
                field("hostname"),
                field("remove"),
                field("forced")
            )
        };
        let is_request =
            |record: &&jaco_state::AuditRecord| ["node_drain", "node_uncordon"].contains(&record.event.as_str());
        world.view().audit().filter(is_request).map(described).collect::<Vec<_>>()
    };
    request(&world, "b", NodeOperationKind::Drain, false).unwrap();
    request(&world, "b", NodeOperationKind::Drain, false).unwrap();
    assert_eq!(events(), ["node_drain by local: b false false"], "asking again goes on with it");
    world.commit(intent::uncordon(&world.view(), &host("b"), "anna").unwrap()).unwrap();
    assert_eq!(events()[1..], ["node_uncordon by anna: b  "]);
    assert!(intent::uncordon(&world.view(), &host("b"), "anna").unwrap().is_empty(), "there is nothing to undo");
    request(&world, "b", NodeOperationKind::Remove, false).unwrap();
    request(&world, "b", NodeOperationKind::Remove, true).unwrap();
    assert_eq!(events()[2..], ["node_drain by local: b true false", "node_drain by local: b true true"]);
}

#[test]
fn a_drain_records_where_its_replicas_went_and_then_writes_nothing() {
    let world = World::new(&["a", "b", "c"]);
    let global = with_placement(service(1), Placement::Global);
    world.apply(spec("web", [("app", service(6)), ("agent", global)]));
    world.settle();
    let assigned = assigned_replicas(&world.view(), node_id("b"));
    request(&world, "b", NodeOperationKind::Drain, false).unwrap();
    assert_eq!(operation(&world, "b").unwrap().replicas, assigned.into_iter().collect::<Vec<_>>());
    let mut operations = NodeOperations::new();
    settle(&world, &mut operations, &["a", "b", "c"]);
    let done = operation(&world, "b").unwrap();
    assert!(done.replicas.is_empty());
    assert_eq!(done.migrated.len(), 2);
    assert!(done.migrated.iter().all(|moved| moved.from == host("b") && moved.to != host("b")));
    assert_eq!(done.dropped.iter().map(ReplicaId::as_str).collect::<Vec<_>>(), ["web-agent-b"]);
    assert!(!has_vacated(&world.view(), &done), "a drained node stays in raft");
    assert!(!pass(&world, &mut operations, 3_600 * SECOND, &["a", "b", "c"]), "an empty node is late for nothing");
}

#[test]
fn a_removal_waits_for_raft_and_ends_with_the_tombstone_and_free_subnets() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("web", [("app", service(3))]));
    world.settle();
    let mut subnet = Transaction::new("test");
    subnet.put(Subnet {
        scope: jaco_types::NetworkScope::of(
            &jaco_types::DeploymentName::new("web").unwrap(),
            &jaco_types::NetworkName::new("default").unwrap(),
        ),
        fixed_gateway: None,
        ipv6: None,
        internal: false,
        node: node_id("b"),
        cidr: "10.244.7.0/24".parse().unwrap(),
    });
    subnet.put(Claim {
        kind: ClaimKind::Subnet,
        key: "10.244.7.0/24".to_owned(),
        owner: jaco_types::DeploymentName::new("web").unwrap(),
        detail: String::new(),
    });
    world.commit(subnet).unwrap();
    request(&world, "b", NodeOperationKind::Remove, false).unwrap();
    let mut operations = NodeOperations::new();
    settle(&world, &mut operations, &["a", "b", "c"]);
    assert!(has_vacated(&world.view(), &operation(&world, "b").unwrap()));
    assert!(world.view().get::<Node>(&node_id("b").to_string()).is_some(), "still in raft");
    settle(&world, &mut operations, &["a", "c"]);
    let view = world.view();
    let key = node_id("b").to_string();
    assert!(view.get::<Node>(&key).is_none() && operation(&world, "b").is_none() && state(&world, "b").is_none());
    assert!(view.get::<Tombstone>(&key).is_some());
    assert_eq!(view.list::<Subnet>().count(), 0);
    assert!(!view.list::<Claim>().any(|claim| claim.kind == ClaimKind::Subnet), "the range is still taken");
    let event = view.audit().find(|record| record.event == "node_remove").unwrap();
    assert_eq!(event.payload.get("hostname").map(String::as_str), Some("b"));
    assert_eq!(event.payload.get("migrated_count").map(String::as_str), Some("1"));
}

#[test]
fn a_rejected_removal_lists_the_unmovable_replicas_and_changes_nothing() {
    let world = World::new(&["a", "b"]);
    let never = ServiceSpec { reschedule: Reschedule::Never, ..service(2) };
    let mut always = ServiceSpec { reschedule: Reschedule::Always, ..service(2) };
    always.container.mounts.push(jaco_types::Mount::Anonymous { target: "/data".to_owned(), read_only: false });
    let pinned = with_placement(service(2), hosts(&["a", "b"]));
    world.apply(spec(
        "web",
        [
            ("always", always),
            ("db", with_volume(service(2))),
            ("free", service(2)),
            ("never", never),
            ("pinned", pinned),
        ],
    ));
    world.settle();
    let before = world.view().index();
    let error = request(&world, "b", NodeOperationKind::Remove, false).unwrap_err();
    assert_eq!(error.code, ErrorCode::DrainNoPlacement);
    assert_eq!(world.view().index(), before);
    let named: Vec<String> = error.details.get("replicas").unwrap().split(',').map(str::to_owned).collect();
    let services: BTreeSet<&str> = named.iter().filter_map(|id| id.split('-').nth(1)).collect();
    assert_eq!(services, BTreeSet::from(["db", "never", "pinned"]));
    request(&world, "b", NodeOperationKind::Remove, true).unwrap();
    // A repeated request without `force` continues the removal, because it was already accepted.
    request(&world, "b", NodeOperationKind::Remove, false).unwrap();
}

#[test]
fn a_rejected_removal_suggests_a_volume_move_only_from_a_live_node() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("web", [("db", with_volume(service(2)))]));
    world.settle();
    for (state, can_move) in [(NodeState::Ready, true), (NodeState::Unreachable, false), (NodeState::Down, false)] {
        world.set_node("b", state);
        let text = request(&world, "b", NodeOperationKind::Remove, false).unwrap_err().message;
        assert_eq!(text.contains("`jaco volume move`"), can_move, "{state:?}: {text}");
        assert!(text.contains("after `jaco node remove --force`, a replica waits"), "{state:?}: {text}");
    }
}

#[test]
fn a_forced_removal_completes_even_if_replicas_lack_their_data_or_a_target() {
    let world = World::new(&["a", "b"]);
    let pinned = with_placement(service(2), hosts(&["a", "b"]));
    world.apply(spec("web", [("db", with_volume(service(2))), ("pinned", pinned)]));
    world.settle();
    request(&world, "b", NodeOperationKind::Remove, true).unwrap();
    let mut operations = NodeOperations::new();
    settle(&world, &mut operations, &["a", "b"]);
    settle(&world, &mut operations, &["a"]);
    let view = world.view();
    assert!(view.get::<Node>(&node_id("b").to_string()).is_none());
    let event = view.audit().find(|record| record.event == "node_remove").unwrap();
    assert_eq!(event.payload["dropped"], "web-db-1,web-pinned-1");
    assert_eq!(view.get::<Deployment>("web").unwrap().status_details["reason"], "data_missing");
}

#[test]
fn a_dead_node_can_be_removed_with_force() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("web", [("app", service(3))]));
    world.settle();
    world.set_node("b", NodeState::Down);
    request(&world, "b", NodeOperationKind::Remove, true).unwrap();
    assert_eq!(state(&world, "b"), Some(NodeState::Down), "it gives nothing away itself");
    let mut operations = NodeOperations::new();
    settle(&world, &mut operations, &["a", "b", "c"]);
    assert!(has_vacated(&world.view(), &operation(&world, "b").unwrap()));
    settle(&world, &mut operations, &["a", "c"]);
    assert!(world.view().get::<Tombstone>(&node_id("b").to_string()).is_some());
    assert_eq!(world.replicas("web").len(), 3);
    assert_eq!(world.view().list::<ReplicaObserved>().filter(|observed| observed.node == node_id("b")).count(), 0);
}

#[test]
fn a_removal_times_out_without_progress_and_resumes_when_requested_again() {
    let world = World::new(&["a", "b", "c"]);
    world.apply(spec("web", [("app", service(3))]));
    world.settle();
    request(&world, "b", NodeOperationKind::Remove, false).unwrap();
    let mut operations = NodeOperations::new();
    let all = ["a", "b", "c"];
    let in_raft: BTreeSet<NodeId> = all.iter().map(|name| node_id(name)).collect();
    // Nothing is rescheduled, because the test does not run the planner.
    let first = operations.pass(&world.view(), TERM, 10 * SECOND, &in_raft);
    assert_eq!(first, NodeOperationsPlan { transactions: Vec::new(), next_pass_at: Some(10 * SECOND + DRAIN_TIMEOUT) });
    assert!(!pass(&world, &mut operations, 9 * SECOND + DRAIN_TIMEOUT, &all));
    assert!(pass(&world, &mut operations, 10 * SECOND + DRAIN_TIMEOUT, &all));
    assert!(operation(&world, "b").unwrap().timed_out);
    assert_eq!(state(&world, "b"), Some(NodeState::DrainTimeout));
    assert!(!pass(&world, &mut operations, 20 * DRAIN_TIMEOUT, &all), "it rests until somebody asks");
    request(&world, "b", NodeOperationKind::Remove, false).unwrap();
    assert_eq!(state(&world, "b"), Some(NodeState::Draining));
    settle(&world, &mut operations, &all);
    settle(&world, &mut operations, &["a", "c"]);
    assert!(operation(&world, "b").is_none());
}

#[test]
fn a_drain_does_not_resume_a_removal_that_timed_out() {
    for force in [false, true] {
        let world = World::new(&["a", "b", "c"]);
        request(&world, "b", NodeOperationKind::Remove, force).unwrap();
        world.put(NodeOperation { timed_out: true, ..operation(&world, "b").unwrap() });
        request(&world, "b", NodeOperationKind::Drain, false).unwrap();
        let drain = operation(&world, "b").unwrap();
        assert_eq!((drain.kind, drain.force, drain.timed_out), (NodeOperationKind::Drain, false, false));
    }
}

#[test]
fn forcing_a_drain_restarts_its_timeout() {
    for web in [service(2), crate::tests::with_volume(service(2))] {
        let world = World::new(&["a", "b"]);
        world.apply(spec("web", [("app", web)]));
        world.settle();
        let mut operations = NodeOperations::new();
        for (force, now) in [(false, SECOND), (true, 2 * DRAIN_TIMEOUT)] {
            request(&world, "b", NodeOperationKind::Drain, force).unwrap();
            pass(&world, &mut operations, now, &["a", "b"]);
        }
        assert!(!operation(&world, "b").unwrap().timed_out);
    }
}

#[test]
fn a_new_leader_continues_a_drain_and_restarts_its_timeout() {
    let world = World::new(&["a", "b"]);
    world.apply(spec("web", [("app", service(2))]));
    world.settle();
    request(&world, "b", NodeOperationKind::Drain, false).unwrap();
    let mut operations = NodeOperations::new();
    assert!(!pass(&world, &mut operations, SECOND, &["a", "b"]));
    operations.reset();
    assert!(!pass(&world, &mut operations, 2 * DRAIN_TIMEOUT, &["a", "b"]), "its clock began now");
    let mut of_new_leader = NodeOperations::new();
    settle(&world, &mut of_new_leader, &["a", "b"]);
    assert_eq!(operation(&world, "b").unwrap().migrated.len(), 1);
}

#[test]
fn one_node_remains_also_when_all_are_removed_at_the_same_time() {
    let world = World::new(&["a", "b"]);
    let remove =
        |name| intent::request_node_operation(&world.view(), &host(name), NodeOperationKind::Remove, true, 5, "local");
    let (first, second) = (remove("a").unwrap(), remove("b").unwrap());
    world.commit(first).unwrap();
    world.commit(second).unwrap_err();
    assert_eq!(remove("b").map(|_| ()).unwrap_err().code, ErrorCode::Conflict);
    remove("a").unwrap();
}

#[test]
fn only_a_node_that_never_reported_is_removed_automatically() {
    let world = World::new(&["a", "b"]);
    let mut joined = Transaction::new("test");
    joined.put(node("c"));
    joined.put(NodeStatus {
        id: node_id("c"),
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    world.commit(joined).unwrap();
    world.set_node("b", NodeState::Joining);
    assert_eq!(remove_never_reported(&world.view(), TERM, &node("b")), None);
    request(&world, "c", NodeOperationKind::Drain, false).unwrap();
    let transaction = remove_never_reported(&world.view(), TERM, &node("c")).unwrap();
    world.commit(transaction).unwrap();
    assert!(world.view().get::<Tombstone>(&node_id("c").to_string()).is_some());
}

/// Tombstones are never deleted, so each must be small.
#[test]
fn a_tombstone_is_small_whatever_the_nodes_record_was() {
    let label = "h".repeat(61);
    let record = Node {
        hostname: jaco_types::Hostname::new(format!("{label}.{label}.{label}.{label}")).unwrap(),
        version: "v".repeat(10_000),
        public_keys: (0..50).map(|number| format!("{number:064x}")).collect(),
        labels: (0..50).map(|number| (number.to_string(), "x".repeat(1_000))).collect(),
        ..node("b")
    };
    let world = World::new(&["a", "b"]);
    let mut removal = Transaction::new("system");
    replace_with_tombstone(&mut removal, &View::empty(), &record, u64::MAX);
    world.commit(removal).unwrap();
    let view = world.view();
    let tombstone = view.record(jaco_types::Kind::Tombstone as u32, &node_id("b").to_string()).unwrap();
    assert!(tombstone.size() <= 512, "{} bytes", tombstone.size());
    let keys = &tombstone.entity::<Tombstone>().unwrap().public_keys;
    assert_eq!(*keys, [format!("{:064x}", 48), format!("{:064x}", 49)], "those in use");
}
