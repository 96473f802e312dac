//! Tests random histories of a database: whenever it starts, it has every row, unless an operator chose otherwise.
//!
//! No command gives it a second replica or another major version without a message, and the rows of a returning node
//! are never mistaken for outdated data.

use std::collections::BTreeSet;

use intent::{Lookups, PinMode};
use jaco_types::ImageInfo;
use proptest::prelude::*;

use super::copies::{VOLUME, move_volume, shop};
use super::events::{Event, NODES, StoreEvent, change_store, events};
use super::*;

/// The database's volume, identified by its `name:`.
#[derive(Debug, Clone, Copy)]
struct Volume(Option<&'static str>);

const VOLUMES: [Volume; 3] = [Volume(None), Volume(Some("db-{{.Task.Slot}}")), Volume(Some("db-{{.Node.Hostname}}"))];

impl Volume {
    fn spec(self, name: &str, service: ServiceSpec) -> DeploymentSpec {
        let mut spec = shop([(name, with_image(with_volume(service), "postgres"))]);
        spec.volumes.get_mut(&VolumeName::new("data").unwrap()).unwrap().literal_name = self.0.map(str::to_owned);
        spec
    }

    /// Returns the volume's Docker name on a node.
    fn on(self, node: NodeId) -> String {
        let host = NODES.into_iter().find(|name| node_id(name) == node).unwrap();
        self.0.unwrap_or(VOLUME).replace("{{.Task.Slot}}", "1").replace("{{.Node.Hostname}}", host)
    }

    fn first_record(self, node: NodeId) -> VolumeCopy {
        VolumeCopy::new(self.on(node), node, deployment("shop"), "data".to_owned())
    }
}

/// A common event, or a change that is specific to this test.
#[derive(Debug, Clone, Copy)]
enum Step {
    Event(Event),
    /// The tag gets a new major or minor version.
    MoveTag {
        is_major: bool,
    },
    /// An apply with a changed setting, which resolves the tag.
    Edit(PinMode),
    /// Scales to two replicas with `--split-data`, writes a row in the second, and scales back.
    Split,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let further = prop_oneof![
        3 => any::<bool>().prop_map(|is_major| Step::MoveTag { is_major }),
        3 => prop::sample::select(&[PinMode::Apply, PinMode::Apply, PinMode::Pull][..]).prop_map(Step::Edit),
        1 => Just(Step::Split),
    ];
    (events(), prop::collection::vec((any::<prop::sample::Index>(), further), 0..24)).prop_map(|(events, further)| {
        let mut steps = Vec::from_iter(events.into_iter().map(Step::Event));
        further.into_iter().for_each(|(place, step)| steps.insert(place.index(steps.len()), step));
        steps
    })
}

fn major(spec: &DeploymentSpec) -> Option<&str> {
    spec.services.values().next()?.container.digest.as_deref()?.split('.').next()
}

struct History {
    /// The major and minor version of the tag.
    tag: (u32, u32),
    /// The major version of the latest revision, even if it was deleted.
    major: Option<String>,
    world: World,
    volume: Volume,
    /// The rows in each node's volume.
    disks: BTreeMap<NodeId, Vec<usize>>,
    /// The rows that the database must have.
    rows: Vec<usize>,
    /// The nodes whose copies a forced drain has abandoned.
    drained: BTreeSet<NodeId>,
    /// The node on which the last row was written.
    home: Option<NodeId>,
    /// The nodes with rows that no move has copied elsewhere.
    only_there: BTreeSet<NodeId>,
}

impl History {
    fn new(volume: Volume) -> Self {
        let (disks, rows, drained, only_there) = Default::default();
        let world = World::current(&NODES);
        History { tag: (16, 0), major: None, world, volume, disks, rows, drained, home: None, only_there }
    }

    /// Whether the cluster knows of rows that the database would start on.
    fn has_recorded_rows(&self) -> bool {
        let view = self.world.view();
        let copy = self.home.and_then(|home| view.copy_on(&self.volume.on(home), home));
        copy.is_some_and(|copy| !copy.is_superseded() && !copy.writers.is_empty())
    }

    /// Pins the image as an apply does, and checks the resulting notices.
    fn pinned(&self, mut spec: DeploymentSpec, pinning: PinMode) -> DeploymentSpec {
        let view = self.world.view();
        let found = ImageInfo { digest: format!("pg{}.{}", self.tag.0, self.tag.1), architectures: BTreeSet::new() };
        let lookups = Lookups::from_iter(pinning.tags(&view, &spec).into_iter().map(|tag| (tag, Ok(found.clone()))));
        let configs = pinning.images_to_compare(&view, &spec, &lookups).iter().map(super::pins::config).collect();
        pinning.pin(&view, &mut spec, &lookups, &configs).unwrap();
        if self.has_recorded_rows() && major(&spec) != self.major.as_deref() {
            assert!(
                pinning == PinMode::Pull || view.active_spec(&spec.name).is_none(),
                "an upgrade that nobody asked for"
            );
            assert!(intent::image_changes(&view, &spec, &configs).iter().any(|change| change.is_risky));
        }
        spec
    }

    fn split(&self, one: &DeploymentSpec, row: usize) {
        let mut two = one.clone();
        two.services.values_mut().for_each(|service| service.replicas = 2);
        let view = self.world.view();
        let is_numbered = self.volume.0.is_some_and(|name| name.contains("Slot"));
        assert!(is_numbered || !self.has_recorded_rows() || crate::check_split_database(&view, &two).is_err());
        assert!(!self.has_recorded_rows() || !crate::scaling_warnings(&view, &two).is_empty());
        let runs_at_home = view.list::<ReplicaObserved>().any(|replica| Some(replica.node) == self.home);
        if self.volume.0.is_some() || !runs_at_home || !self.has_recorded_rows() {
            return;
        }
        // Use a fork, so that the history continues as if the operator had declined.
        let world = self.world.fork();
        if world.try_apply(two).is_err() {
            return;
        }
        world.settle();
        let second = world.view().list::<ReplicaDesired>().find(|replica| replica.index.number() == Some(1)).cloned();
        let Some(second) =
            second.filter(|second| world.view().copy_on(VOLUME, second.node).is_none_or(|copy| !copy.is_written))
        else {
            return;
        };
        // A forced drain may have moved the first replica to the same node, where it sees the row.
        if world.view().on_node::<ReplicaDesired>(second.node).count() == 2 {
            return;
        }
        let known = world.view().copy_on(VOLUME, second.node).cloned();
        world.put(VolumeCopy { is_written: true, ..known.unwrap_or_else(|| self.volume.first_record(second.node)) });
        world.settle();
        let said = crate::scaling_warnings(&world.view(), one).join("; ");
        assert!(said.contains(&format!("on {};", second.hostname)), "row {row} is hidden without a word: {said}");
    }

    fn take(&mut self, step: Step, row: usize) {
        let active = self.world.view().active_spec(&deployment("shop")).cloned();
        match (step, active) {
            (Step::Event(event), _) => self.apply_event(event, row),
            (Step::MoveTag { is_major }, _) => self.tag = (self.tag.0 + u32::from(is_major), self.tag.1 + 1),
            (Step::Edit(pinning), Some(mut spec)) => {
                spec.services.values_mut().for_each(|service| service.container.user = Some(row.to_string()));
                // The apply is rejected if the service is pinned to a node that has left.
                drop(self.world.try_apply(self.pinned(spec, pinning)));
            }
            (Step::Split, Some(spec)) if spec.services.values().all(|service| service.replicas == 1) => {
                self.split(&spec, row)
            }
            (Step::Edit(_) | Step::Split, _) => {}
        }
        if let Some(spec) = self.world.view().active_spec(&deployment("shop")) {
            self.major = major(spec).map(str::to_owned);
        }
    }

    fn is_up(&self, name: &str) -> bool {
        World::is_alive(&self.world.view(), node_id(name))
    }

    fn choose(&mut self, take: Option<&str>) {
        let absent = NODES.into_iter().filter(|name| self.is_up(name) && !self.disks.contains_key(&node_id(name)));
        let choice = intent::CopyChoice {
            volume: self.volume.on(take.map(node_id).or(self.home).unwrap_or(node_id("a"))),
            selected: take.map(|name| self.volume.first_record(node_id(name))),
            instead_of: None,
            absent_on: absent.map(node_id).collect(),
        };
        if let Ok((transaction, abandoned)) = choice.plan(&self.world.view(), "local") {
            let home = self.home.map(|home| crate::data::node_name(&self.world.view(), home));
            self.world.commit(transaction).unwrap();
            // The command reports the copy that it abandons, which may be a missing one that the database had already
            // left.
            if take.is_none() && home.is_some() && abandoned != home {
                return;
            }
            self.home = take.map(node_id);
            self.drained.retain(|node| Some(*node) != self.home);
            self.rows = self.home.map(|node| self.disks[&node].clone()).unwrap_or_default();
            self.home.into_iter().for_each(|node| self.report(node));
        }
    }

    /// Simulates the node's report that its volume has content.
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
            if record.is_some_and(|copy| copy.unusable_reason(is_there).is_some()) {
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

    fn apply_event(&mut self, event: Event, row: usize) {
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
            // The backup has all rows. It is restored to the volume's node, or replaces a copy on a lost node.
            Event::Restore(name)
                if self.is_up(name) && intent::check_volumes_not_abandoned(&view, node_id(name)).is_ok() =>
            {
                let is_lost = self.home.is_some_and(|home| !World::is_alive(&view, home));
                // Without a spec, the command cannot create a volume that has a `name:`, or find one that is named
                // after another node.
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
                let mut drained = self.drained.clone();
                let with_data = |name: &str, service| self.pinned(self.volume.spec(name, service), PinMode::Apply);
                change_store(world, event, with_data, &mut drained);
                self.drained = drained;
            }
            Event::Prune(_) | Event::Restore(_) | Event::Use(_) => {}
        }
    }
}

#[test]
fn a_copy_named_after_its_node_can_be_used_only_if_a_spec_identifies_its_owner() {
    let mut history = History::new(VOLUMES[2]);
    let apply = |replicas| Event::Store(StoreEvent::Apply { service: "db", replicas, pin: None });
    let [plan, down, delete] =
        [StoreEvent::Plan, StoreEvent::Node("a", NodeState::Down), StoreEvent::Delete].map(Event::Store);
    for event in [apply(1), plan, Event::Run, down, delete] {
        history.apply_event(event, 1);
    }
    history.disks.insert(node_id("b"), history.rows.clone());
    let take = Some(history.volume.first_record(node_id("b")));
    let choice = intent::CopyChoice {
        volume: history.volume.on(node_id("b")),
        selected: take,
        instead_of: None,
        absent_on: Default::default(),
    };
    let error = choice.plan(&history.world.view(), "local").unwrap_err();
    assert!(error.message.ends_with("first apply its service with 0 replicas"), "{error:?}");
    for event in [apply(0), plan, Event::Use("b"), apply(1), plan, plan, Event::Run] {
        history.apply_event(event, 2);
    }
    assert_eq!(history.disks[&node_id("b")], [1, 2]);
}

proptest! {
    #![proptest_config(super::property_config(256))]

    #[test]
    fn a_database_starts_only_on_its_rows(volume in prop::sample::select(&VOLUMES[..]), steps in steps()) {
        let mut history = History::new(volume);
        for (row, step) in steps.into_iter().enumerate() {
            history.take(step, row);
            let view = history.world.view();
            for copy in history.only_there.iter().filter_map(|node| view.copy_on(&volume.on(*node), *node)) {
                prop_assert_ne!(copy.state, CopyState::Outdated, "its rows are in no other copy: {:?}", copy);
            }
            // No command could select or abandon an outdated copy that has writers.
            prop_assert!(history.world.view().list::<VolumeCopy>().all(|copy| !copy.is_superseded() || copy.writers.is_empty()));
        }
    }
}
