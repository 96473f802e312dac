//! Tests random histories of a database: whenever it starts, it has every row, unless an operator has chosen otherwise.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::copies::{VOLUME, move_volume, shop};
use super::events::{Event, NODES, StoreEvent, change_store, events};
use super::*;

/// The volume of the database, by its `name:`.
#[derive(Debug, Clone, Copy)]
struct Volume(Option<&'static str>);

const VOLUMES: [Volume; 3] = [Volume(None), Volume(Some("db-{{.Task.Slot}}")), Volume(Some("db-{{.Node.Hostname}}"))];

impl Volume {
    fn spec(self, name: &str, service: ServiceSpec) -> DeploymentSpec {
        let mut spec = shop([(name, with_volume(service))]);
        spec.volumes.get_mut(&VolumeName::new("data").unwrap()).unwrap().literal_name = self.0.map(str::to_owned);
        spec
    }

    /// Its name in the engine of a node.
    fn on(self, node: NodeId) -> String {
        let host = NODES.into_iter().find(|name| node_id(name) == node).unwrap();
        self.0.unwrap_or(VOLUME).replace("{{.Task.Slot}}", "1").replace("{{.Node.Hostname}}", host)
    }

    fn first_record(self, node: NodeId) -> VolumeCopy {
        VolumeCopy::new(self.on(node), node, deployment("shop"), "data".to_owned())
    }
}

struct History {
    world: World,
    volume: Volume,
    /// The rows in each node's volume.
    disks: BTreeMap<NodeId, Vec<usize>>,
    /// The rows that the database must have.
    rows: Vec<usize>,
    /// The nodes whose copies a forced drain has given up.
    drained: BTreeSet<NodeId>,
    /// The node of the last row.
    home: Option<NodeId>,
    /// The nodes with rows that no move has taken elsewhere.
    only_there: BTreeSet<NodeId>,
}

impl History {
    fn is_up(&self, name: &str) -> bool {
        World::is_alive(&self.world.view(), node_id(name))
    }

    fn choose(&mut self, take: Option<&str>) {
        let absent = NODES.into_iter().filter(|name| self.is_up(name) && !self.disks.contains_key(&node_id(name)));
        let choice = intent::CopyChoice {
            volume: self.volume.on(take.map(node_id).or(self.home).unwrap_or(node_id("a"))),
            take: take.map(|name| self.volume.first_record(node_id(name))),
            instead_of: None,
            absent_on: absent.map(node_id).collect(),
        };
        if let Ok((transaction, given_up)) = choice.plan(&self.world.view(), "local") {
            let home = self.home.map(|home| crate::data::node_name(&self.world.view(), home));
            self.world.commit(transaction).unwrap();
            // The command names the copy that it gives up. That may be a missing one which the database had left before.
            if take.is_none() && home.is_some() && given_up != home {
                return;
            }
            self.home = take.map(node_id);
            self.drained.retain(|node| Some(*node) != self.home);
            self.rows = self.home.map(|node| self.disks[&node].clone()).unwrap_or_default();
            self.home.into_iter().for_each(|node| self.report(node));
        }
    }

    /// As the node does once its volume has content.
    fn report(&self, node: NodeId) {
        let known = self.world.view().copy_on(&self.volume.on(node), node).cloned();
        self.world.put(VolumeCopy { is_written: true, ..known.unwrap_or_else(|| self.volume.first_record(node)) });
    }

    fn run(&mut self, row: usize) {
        self.world.stop_all();
        let view = self.world.view();
        for replica in view.list::<ReplicaDesired>().filter(|replica| World::is_alive(&view, replica.node)) {
            let is_there = self.disks.contains_key(&replica.node);
            let record = view.copy_on(&self.volume.on(replica.node), replica.node);
            if record.is_some_and(|copy| copy.objection(is_there).is_some()) {
                continue;
            }
            if !is_there && self.home.is_some_and(|home| self.drained.contains(&home)) {
                self.rows.clear();
            }
            let disk = self.disks.entry(replica.node).or_default();
            assert_eq!(*disk, self.rows, "{} on {}", replica.id, replica.hostname);
            disk.push(row);
            self.only_there.insert(replica.node);
            self.rows.push(row);
            self.home = Some(replica.node);
            self.report(replica.node);
            self.world.observe(replica.id.as_str(), ReplicaState::Running, None);
        }
    }

    fn happen(&mut self, event: Event, row: usize) {
        let (world, view) = (&self.world, self.world.view());
        match event {
            Event::Move(to) => {
                let from = NODES.into_iter().find(|name| Some(node_id(name)) == self.home && self.is_up(name));
                if let Some((from, rows)) = from.and_then(|from| Some((from, self.disks.get(&node_id(from))?.clone())))
                    && move_volume(world, from, to).is_ok()
                {
                    assert!(!self.only_there.contains(&node_id(to)), "a move overwrites the only rows on {to}");
                    self.only_there.remove(&node_id(from));
                    self.disks.insert(node_id(to), rows);
                    self.home = Some(node_id(to));
                }
            }
            Event::Prune(name) if view.on_node::<ReplicaObserved>(node_id(name)).next().is_none() => {
                self.disks.remove(&node_id(name));
                self.only_there.remove(&node_id(name));
            }
            // The backup has all rows. It goes where the volume was, or replaces a copy on a lost node.
            Event::Restore(name) if self.is_up(name) && intent::check_keeps_volumes(&view, node_id(name)).is_ok() => {
                let is_lost = self.home.is_some_and(|home| !World::is_alive(&view, home));
                // Without a spec the command makes no volume that has a `name:`, and finds none that is named after another node.
                let is_there = self.disks.contains_key(&node_id(name))
                    && self.home.is_some_and(|home| self.volume.on(home) == self.volume.on(node_id(name)));
                if self.volume.0.is_some() && view.active_spec(&deployment("shop")).is_none() && !is_there {
                    return;
                }
                if is_lost || self.home == Some(node_id(name)) {
                    self.disks.insert(node_id(name), self.rows.clone());
                }
                if is_lost {
                    self.choose(Some(name));
                }
            }
            Event::Use(name) if self.is_up(name) && self.disks.contains_key(&node_id(name)) => self.choose(Some(name)),
            Event::StartEmpty => self.choose(None),
            Event::Run => self.run(row),
            Event::Store(event) => {
                let volume = self.volume;
                change_store(world, event, |name, service| volume.spec(name, service), &mut self.drained);
            }
            Event::Prune(_) | Event::Restore(_) | Event::Use(_) => {}
        }
    }
}

#[test]
fn a_copy_that_is_named_after_its_node_is_taken_only_while_a_spec_says_whose_it_is() {
    let (disks, rows, drained, only_there) = Default::default();
    let mut history =
        History { world: World::current(&NODES), volume: VOLUMES[2], disks, rows, drained, home: None, only_there };
    let apply = |replicas| Event::Store(StoreEvent::Apply { service: "db", replicas, pin: None });
    let [plan, down, delete] =
        [StoreEvent::Plan, StoreEvent::Node("a", NodeState::Down), StoreEvent::Delete].map(Event::Store);
    for event in [apply(1), plan, Event::Run, down, delete] {
        history.happen(event, 1);
    }
    history.disks.insert(node_id("b"), history.rows.clone());
    let take = Some(history.volume.first_record(node_id("b")));
    let choice = intent::CopyChoice {
        volume: history.volume.on(node_id("b")),
        take,
        instead_of: None,
        absent_on: Default::default(),
    };
    let refusal = choice.plan(&history.world.view(), "local").unwrap_err();
    assert!(refusal.message.ends_with("apply its service first, with 0 replicas"), "{refusal:?}");
    for event in [apply(0), plan, Event::Use("b"), apply(1), plan, plan, Event::Run] {
        history.happen(event, 2);
    }
    assert_eq!(history.disks[&node_id("b")], [1, 2]);
}

proptest! {
    #![proptest_config(super::property_config(256))]

    #[test]
    fn a_database_starts_only_on_its_rows(volume in prop::sample::select(&VOLUMES[..]), events in events()) {
        let (disks, rows, drained, only_there) = Default::default();
        let mut history = History { world: World::current(&NODES), volume, disks, rows, drained, home: None, only_there };
        for (row, event) in events.into_iter().enumerate() {
            history.happen(event, row);
            let view = history.world.view();
            for copy in history.only_there.iter().filter_map(|node| view.copy_on(&volume.on(*node), *node)) {
                prop_assert_ne!(copy.state, CopyState::Older, "its rows are in no other copy: {:?}", copy);
            }
            // No command would take such a copy, or give it up.
            prop_assert!(history.world.view().list::<VolumeCopy>().all(|copy| !copy.is_superseded() || copy.writers.is_empty()));
        }
    }
}
