//! Tests random histories of a database in a host path: it starts only on the node that has its rows, unless an
//! operator chose otherwise.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::copies::shop;
use super::events::{Event, NODES, StoreEvent, change_store, events};
use super::host_paths::binding;
use super::*;

const PATHS: [&str; 3] = ["/srv/db", "/srv/db-{{.Task.Slot}}", "/srv/{{.Replica.Node}}/db"];

struct History {
    world: World,
    path: &'static str,
    /// The node on which the last row was written. The directory exists on every node.
    home: Option<NodeId>,
    /// The nodes whose paths a forced drain has abandoned.
    drained: BTreeSet<NodeId>,
}

impl History {
    fn record(&self, node: NodeId) -> VolumeCopy {
        let host = NODES.into_iter().find(|name| node_id(name) == node).unwrap();
        let path = self.path.replace("{{.Task.Slot}}", "1").replace("{{.Replica.Node}}", host);
        VolumeCopy::of_host_path(&path, node, deployment("shop"))
    }

    fn choose(&mut self, take: Option<&str>) {
        let (view, take) = (self.world.view(), take.map(|name| self.record(node_id(name))));
        let volume = take.clone().unwrap_or_else(|| self.record(self.home.unwrap_or(node_id("a")))).volume;
        let choice = intent::CopyChoice { volume, selected: take, instead_of: None, absent_on: BTreeSet::new() };
        let Ok((transaction, abandoned)) = choice.plan(&view, "local") else { return };
        self.world.commit(transaction).unwrap();
        if choice.selected.is_some() || abandoned == self.home.map(|home| crate::data::node_name(&view, home)) {
            self.home = choice.selected.map(|taken| taken.node);
            self.drained.retain(|node| Some(*node) != self.home);
        }
    }

    fn run(&mut self) {
        self.world.stop_all();
        let view = self.world.view();
        for replica in view.list::<ReplicaDesired>().filter(|replica| World::is_alive(&view, replica.node)) {
            let may_start = self.home.is_none_or(|home| home == replica.node || self.drained.contains(&home));
            assert!(may_start, "{} starts on {}, and its rows are on {:?}", replica.id, replica.hostname, self.home);
            self.home = Some(replica.node);
            let known = view.copy_on(&self.record(replica.node).volume, replica.node).cloned();
            self.world.put(VolumeCopy { is_written: true, ..known.unwrap_or_else(|| self.record(replica.node)) });
            self.world.observe(replica.id.as_str(), ReplicaState::Running, None);
        }
    }

    fn apply_event(&mut self, event: Event) {
        match event {
            // The operator has copied the rows there.
            Event::Move(to) | Event::Restore(to) | Event::Use(to) => {
                if self.home.is_some() && World::is_alive(&self.world.view(), node_id(to)) {
                    self.choose(Some(to));
                }
            }
            Event::StartEmpty => self.choose(None),
            Event::Run => self.run(),
            Event::Store(mut event) => {
                // Changing `hosts` selects the paths on the new hosts, and the apply warns about that.
                if let StoreEvent::Apply { pin, .. } = &mut event {
                    *pin = None;
                }
                let mounts = binding(1, self.path, false).container.mounts;
                let spec = |name: &str, mut service: ServiceSpec| {
                    service.container.mounts.clone_from(&mounts);
                    shop([(name, service)])
                };
                change_store(&self.world, event, spec, &mut self.drained);
            }
            // Docker does not start a container whose host path is missing.
            Event::Prune(_) => {}
        }
    }
}

proptest! {
    #![proptest_config(super::property_config(256))]

    #[test]
    fn a_database_in_a_path_starts_only_beside_its_rows(path in prop::sample::select(&PATHS[..]), events in events()) {
        let mut history = History { world: World::current(&NODES), path, home: None, drained: BTreeSet::new() };
        events.into_iter().for_each(|event| history.apply_event(event));
    }
}
