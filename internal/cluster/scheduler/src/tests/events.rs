//! Generates the events for random database histories, and executes those that touch no disk.
//!
//! Leader passes and node steps are separate events, so any command can occur between any two of them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

pub(super) const NODES: [&str; 4] = ["a", "b", "c", "d"];

/// An event that touches no disk.
#[derive(Debug, Clone, Copy)]
pub(super) enum StoreEvent {
    Apply {
        service: &'static str,
        replicas: u32,
        pin: Option<&'static str>,
    },
    RollBack,
    Delete,
    Operate {
        node: &'static str,
        kind: NodeOperationKind,
        force: bool,
    },
    /// Every drain and removal completes.
    EndOperations,
    Node(&'static str, NodeState),
    /// The leader commits the first transaction of a pass, and then crashes.
    Plan,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Store(StoreEvent),
    Move(&'static str),
    /// The volume is deleted without the cluster's knowledge, while no container runs on the node.
    Prune(&'static str),
    Restore(&'static str),
    Use(&'static str),
    StartEmpty,
    /// The nodes stop and start containers, which write a row.
    Run,
}

fn event() -> impl Strategy<Value = Event> {
    let node = || prop::sample::select(&NODES[..]);
    let apply =
        (prop::sample::select(&["db", "postgres"][..]), prop::bool::weighted(0.8), prop::option::weighted(0.2, node()));
    let state = prop::sample::select(&[NodeState::Ready, NodeState::Down][..]);
    let kind = prop::sample::select(&[NodeOperationKind::Drain, NodeOperationKind::Remove][..]);
    let of_store = prop_oneof![
        6 => apply.prop_map(|(service, runs, pin)| StoreEvent::Apply { service, replicas: runs.into(), pin }),
        2 => Just(StoreEvent::RollBack),
        1 => Just(StoreEvent::Delete),
        3 => (node(), kind, prop::bool::weighted(0.7)).prop_map(|(node, kind, force)| StoreEvent::Operate { node, kind, force }),
        2 => Just(StoreEvent::EndOperations),
        2 => (node(), state).prop_map(|(node, state)| StoreEvent::Node(node, state)),
        20 => Just(StoreEvent::Plan),
    ];
    prop_oneof![
        35 => of_store.prop_map(Event::Store),
        4 => node().prop_map(Event::Move),
        2 => node().prop_map(Event::Prune),
        1 => node().prop_map(Event::Restore),
        1 => node().prop_map(Event::Use),
        1 => Just(Event::StartEmpty),
        14 => Just(Event::Run),
    ]
}

pub(super) fn events() -> impl Strategy<Value = Vec<Event>> {
    prop::collection::vec(event(), 40..160)
}

/// Completes every drain and removal.
fn end_operations(world: &World) {
    for name in NODES {
        let Some(operation) = world.view().get::<NodeOperation>(&node_id(name).to_string()).cloned() else { continue };
        world.commit(Transaction::new("test").delete::<NodeOperation>(operation.key()).clone()).unwrap();
        if operation.kind == NodeOperationKind::Remove { world.remove_node(name) } else { world.report_ready(name) }
    }
}

/// Executes an event. `with_data` builds the spec for the service and its kind of data. `drained` collects the nodes
/// whose copies a forced drain abandons.
pub(super) fn change_store(
    world: &World,
    event: StoreEvent,
    with_data: impl Fn(&str, ServiceSpec) -> DeploymentSpec,
    drained: &mut BTreeSet<NodeId>,
) {
    let view = world.view();
    let is_member = |name: &str| view.get::<Node>(&node_id(name).to_string()).is_some();
    let commit = |transaction: Option<Transaction>| {
        if let Some(transaction) = transaction {
            world.commit(transaction).unwrap();
        }
    };
    match event {
        StoreEvent::Apply { service: name, replicas, pin } => {
            let placement = pin.filter(|pin| is_member(pin)).map_or(Placement::Spread, |pin| hosts(&[pin]));
            world.apply(with_data(name, with_placement(service(replicas), placement)));
        }
        StoreEvent::RollBack => {
            let done = intent::rollback(&view, &deployment("shop"), None, &Requester::local(), 5);
            commit(done.ok().map(|done| done.transaction));
        }
        StoreEvent::Delete => {
            commit(intent::delete(&view, &deployment("shop"), "local").ok().map(|done| done.transaction))
        }
        StoreEvent::Operate { node: name, kind, force } if is_member(name) && view.count::<Node>() > 2 => {
            super::moves::operate(world, name, kind, force);
            drained.extend((force && kind == NodeOperationKind::Drain).then(|| node_id(name)));
        }
        StoreEvent::EndOperations => end_operations(world),
        StoreEvent::Node(name, state) if is_member(name) => world.set_node(name, state),
        StoreEvent::Plan => commit(world.plan().transactions.into_iter().next()),
        StoreEvent::Operate { .. } | StoreEvent::Node(..) => {}
    }
}
