//! Tests random histories of a database in an anonymous volume or a project file: whenever it starts, it has every row,
//! unless an operator chose otherwise.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::anonymous::{reported, with_file};
use super::copies::shop;
use super::events::{Event, NODES, change_store, events};
use super::*;

/// The rows that a database must find, and where it last wrote.
#[derive(Default)]
struct Database {
    rows: Vec<usize>,
    home: Option<(String, NodeId)>,
}

struct History {
    world: World,
    is_file: bool,
    /// The rows in each copy.
    disks: BTreeMap<(String, NodeId), Vec<usize>>,
    /// Keyed by service. A file is the same database under any service name.
    databases: BTreeMap<String, Database>,
    /// The nodes whose copies a forced drain has abandoned.
    drained: BTreeSet<NodeId>,
}

impl History {
    /// Starts a replica as its node does.
    fn start(&mut self, replica: &ReplicaDesired, row: usize) {
        let (view, host) = (self.world.view(), replica.hostname.as_str());
        let spec = view.spec(&replica.deployment, replica.revision).unwrap();
        let attached = view
            .on_node::<VolumeCopy>(replica.node)
            .find(|copy| !copy.writers.is_empty() && copy.is_mounted_by(spec, replica));
        let first = reported(row, host, replica.service.as_str(), if self.is_file { "./app.db" } else { "/data" });
        let location = (attached.map_or(&first.volume, |copy| &copy.volume).clone(), replica.node);
        if attached.is_some_and(|copy| copy.unusable_reason(self.disks.contains_key(&location)).is_some()) {
            return;
        }
        let database =
            self.databases.entry(if self.is_file { String::new() } else { replica.service.to_string() }).or_default();
        let starts_empty = attached.is_none_or(|copy| !copy.is_written);
        if starts_empty && database.home.as_ref().is_some_and(|(_, node)| self.drained.contains(node)) {
            database.rows.clear();
        }
        let disk = self.disks.entry(location.clone()).or_default();
        assert_eq!(*disk, database.rows, "{} on {host}", replica.id);
        disk.push(row);
        database.rows.push(row);
        self.world.put(VolumeCopy { volume: location.0.clone(), ..first });
        database.home = Some(location);
        let seen = replica_observed(replica, ReplicaState::Running);
        self.world.put(ReplicaObserved { has_anonymous_volumes: true, ..seen });
    }

    fn move_to(&mut self, to: &str) {
        for database in self.databases.values_mut() {
            let view = self.world.view();
            let Some((volume, from)) = database.home.clone().filter(|home| World::is_alive(&view, home.1)) else {
                continue;
            };
            let Some(rows) = self.disks.get(&(volume.clone(), from)).cloned() else { continue };
            let Ok(planned) = intent::VolumeMove::plan(&view, &volume, from, &node(to)) else { continue };
            self.world.commit(planned.transaction(&view, "local")).unwrap();
            self.disks.insert((volume.clone(), node_id(to)), rows);
            database.home = Some((volume, node_id(to)));
        }
    }

    fn start_empty(&mut self) {
        for database in self.databases.values_mut() {
            let (view, Some((volume, home))) = (self.world.view(), database.home.clone()) else { continue };
            let lacks_it =
                |node: &NodeId| World::is_alive(&view, *node) && !self.disks.contains_key(&(volume.clone(), *node));
            let absent_on = NODES.into_iter().map(node_id).filter(lacks_it).collect();
            let choice = intent::CopyChoice { volume, selected: None, instead_of: None, absent_on };
            if let Ok((transaction, abandoned)) = choice.plan(&view, "local") {
                self.world.commit(transaction).unwrap();
                // The command reports the copy that it abandons, which may be a missing one that the database had
                // already left.
                if abandoned == Some(crate::data::node_name(&view, home)) {
                    *database = Database::default();
                }
            }
        }
    }

    fn apply_event(&mut self, event: Event, row: usize) {
        let (world, view) = (&self.world, self.world.view());
        match event {
            Event::Move(to) => self.move_to(to),
            Event::Prune(name) if view.on_node::<ReplicaObserved>(node_id(name)).next().is_none() => {
                self.disks.retain(|(_, node), _| *node != node_id(name));
            }
            Event::StartEmpty => self.start_empty(),
            Event::Run => {
                world.stop_all();
                let runs = |replica: &&ReplicaDesired| World::is_alive(&view, replica.node) && !replica.is_old_copy();
                for (position, replica) in view.list::<ReplicaDesired>().filter(runs).enumerate() {
                    self.start(replica, 10 * row + position);
                }
            }
            Event::Store(event) => {
                let is_file = self.is_file;
                let spec = |name: &str, service| shop([(name, if is_file { with_file(service) } else { service })]);
                change_store(world, event, spec, &mut self.drained);
            }
            // Restores and outdated copies are tested only with the named volume.
            Event::Prune(_) | Event::Restore(_) | Event::Use(_) => {}
        }
    }
}

proptest! {
    #![proptest_config(super::property_config(256))]

    #[test]
    fn a_database_without_a_named_volume_starts_only_on_its_rows(is_file: bool, events in events()) {
        let (disks, databases, drained) = Default::default();
        let mut history = History { world: World::current(&NODES), is_file, disks, databases, drained };
        for (row, event) in events.into_iter().enumerate() {
            history.apply_event(event, row);
        }
    }
}
