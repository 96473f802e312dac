//! Tests random histories of a database: whenever it starts, it has every row, unless an operator has chosen otherwise.
//!
//! The leader's passes and the nodes' steps are events of their own, so every command may come between any two of them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::copies::{VOLUME, choice, move_volume, shop};
use super::*;

const NODES: [&str; 4] = ["a", "b", "c", "d"];

#[derive(Debug, Clone, Copy)]
enum Event {
    Apply {
        service: &'static str,
        replicas: u32,
        pin: Option<&'static str>,
    },
    RollBack,
    Delete,
    Move(&'static str),
    /// With `--force`.
    Operate(&'static str, NodeOperationKind),
    /// The drain ends, or the removal does.
    EndOperations,
    Node(&'static str, NodeState),
    Prune(&'static str),
    Restore(&'static str),
    Use(&'static str),
    StartEmpty,
    /// The leader commits the first transaction of a pass, and dies.
    Plan,
    /// The nodes stop and start containers, which write a row.
    Run,
}

fn event() -> impl Strategy<Value = Event> {
    let node = || prop::sample::select(&NODES[..]);
    let apply =
        (prop::sample::select(&["db", "postgres"][..]), prop::bool::weighted(0.8), prop::option::weighted(0.2, node()));
    prop_oneof![
        6 => apply.prop_map(|(service, runs, pin)| Event::Apply { service, replicas: runs.into(), pin }),
        2 => Just(Event::RollBack),
        1 => Just(Event::Delete),
        4 => node().prop_map(Event::Move),
        1 => node().prop_map(|node| Event::Operate(node, NodeOperationKind::Drain)),
        1 => node().prop_map(|node| Event::Operate(node, NodeOperationKind::Remove)),
        2 => Just(Event::EndOperations),
        2 => (node(), prop::sample::select(&[NodeState::Ready, NodeState::Down][..])).prop_map(|(node, state)| Event::Node(node, state)),
        2 => node().prop_map(Event::Prune),
        1 => node().prop_map(Event::Restore),
        1 => node().prop_map(Event::Use),
        1 => Just(Event::StartEmpty),
        20 => Just(Event::Plan),
        14 => Just(Event::Run),
    ]
}

/// Ends each drain, and each removal.
pub(super) fn end_operations(world: &World) {
    for name in NODES {
        let Some(operation) = world.view().get::<NodeOperation>(&node_id(name).to_string()).cloned() else { continue };
        world.commit(Transaction::new("test").delete::<NodeOperation>(operation.key()).clone()).unwrap();
        if operation.kind == NodeOperationKind::Remove { world.remove_node(name) } else { world.report_ready(name) }
    }
}

struct History {
    world: World,
    /// The rows in each node's volume.
    disks: BTreeMap<NodeId, Vec<usize>>,
    /// The rows that the database must have.
    rows: Vec<usize>,
    /// The nodes whose copies a forced drain has given up.
    drained: BTreeSet<NodeId>,
    /// The node of the last row.
    home: Option<NodeId>,
}

impl History {
    fn is_up(&self, name: &str) -> bool {
        World::is_alive(&self.world.view(), node_id(name))
    }

    fn choose(&mut self, take: Option<&str>) {
        let absent = NODES.into_iter().filter(|name| self.is_up(name) && !self.disks.contains_key(&node_id(name)));
        let choice = intent::CopyChoice { absent_on: absent.map(node_id).collect(), ..choice(take) };
        if let Ok((transaction, given_up)) = choice.plan(&self.world.view(), "local") {
            let home = self.home.map(|home| crate::data::node_name(&self.world.view(), home));
            self.world.commit(transaction).unwrap();
            // The command names the copy that it gives up. That may be a missing one which the database had left before.
            if take.is_none() && home.is_some() && given_up != home {
                return;
            }
            self.home = take.map(node_id);
            self.rows = self.home.map(|node| self.disks[&node].clone()).unwrap_or_default();
            self.home.into_iter().for_each(|node| self.report(node));
        }
    }

    /// As the node does once its volume has content.
    fn report(&self, node: NodeId) {
        let first = VolumeCopy::new(VOLUME.to_owned(), node, deployment("shop"), "data".to_owned());
        self.world
            .put(VolumeCopy { is_written: true, ..self.world.view().copy_on(VOLUME, node).cloned().unwrap_or(first) });
    }

    fn run(&mut self, row: usize) {
        self.world.stop_all();
        let view = self.world.view();
        for replica in view.list::<ReplicaDesired>().filter(|replica| World::is_alive(&view, replica.node)) {
            let is_there = self.disks.contains_key(&replica.node);
            if view.copy_on(VOLUME, replica.node).is_some_and(|copy| copy.objection(is_there).is_some()) {
                continue;
            }
            if !is_there && self.home.is_some_and(|home| self.drained.contains(&home)) {
                self.rows.clear();
            }
            let disk = self.disks.entry(replica.node).or_default();
            assert_eq!(*disk, self.rows, "{} on {}", replica.id, replica.hostname);
            disk.push(row);
            self.rows.push(row);
            self.home = Some(replica.node);
            self.report(replica.node);
            self.world.observe(replica.id.as_str(), ReplicaState::Running, None);
        }
    }

    fn happen(&mut self, event: Event, row: usize) {
        let (world, view) = (&self.world, self.world.view());
        let is_member = |name: &str| view.get::<Node>(&node_id(name).to_string()).is_some();
        let commit =
            |transaction: Option<Transaction>| transaction.map(|transaction| world.commit(transaction).unwrap());
        match event {
            Event::Apply { service: name, replicas, pin } => {
                let placement = pin.filter(|pin| is_member(pin)).map_or(Placement::Spread, |pin| hosts(&[pin]));
                world.apply(shop([(name, with_placement(with_volume(service(replicas)), placement))]));
            }
            Event::RollBack => {
                commit(
                    intent::rollback(&view, &deployment("shop"), None, &Requester::local(), 5)
                        .ok()
                        .map(|done| done.transaction),
                );
            }
            Event::Delete => {
                commit(intent::delete(&view, &deployment("shop"), "local").ok().map(|done| done.transaction));
            }
            Event::Move(to) => {
                let from = NODES.into_iter().find(|name| Some(node_id(name)) == self.home && self.is_up(name));
                if let Some((from, rows)) = from.and_then(|from| Some((from, self.disks.get(&node_id(from))?.clone())))
                    && move_volume(world, from, to).is_ok()
                {
                    self.disks.insert(node_id(to), rows);
                    self.home = Some(node_id(to));
                }
            }
            Event::Operate(name, kind) if is_member(name) && view.count::<Node>() > 2 => {
                super::moves::operate(world, name, kind, true);
                self.drained.extend((kind == NodeOperationKind::Drain).then(|| node_id(name)));
            }
            Event::EndOperations => end_operations(world),
            Event::Node(name, state) if is_member(name) => world.set_node(name, state),
            Event::Prune(name) if view.on_node::<ReplicaObserved>(node_id(name)).next().is_none() => {
                drop(self.disks.remove(&node_id(name)))
            }
            // The backup has all rows. It goes where the volume was, or replaces a copy on a lost node.
            Event::Restore(name) if self.is_up(name) => {
                let is_lost = self.home.is_some_and(|home| !World::is_alive(&view, home));
                if is_lost || self.home == Some(node_id(name)) {
                    self.disks.insert(node_id(name), self.rows.clone());
                }
                if is_lost {
                    self.choose(Some(name));
                }
            }
            Event::Use(name) if self.is_up(name) && self.disks.contains_key(&node_id(name)) => self.choose(Some(name)),
            Event::StartEmpty => self.choose(None),
            Event::Plan => drop(commit(world.plan().transactions.into_iter().next())),
            Event::Run => self.run(row),
            Event::Operate(..) | Event::Node(..) | Event::Prune(_) | Event::Restore(_) | Event::Use(_) => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_database_starts_only_on_its_rows(events in prop::collection::vec(event(), 40..160)) {
        let world = World::current(&NODES);
        let mut history = History { world, disks: BTreeMap::new(), rows: Vec::new(), drained: BTreeSet::new(), home: None };
        for (row, event) in events.into_iter().enumerate() {
            history.happen(event, row);
        }
    }
}
