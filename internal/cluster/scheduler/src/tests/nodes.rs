//! Tests random clusters of one to nine nodes that join, become unresponsive, fail, return, and are drained and
//! removed.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::{LeaseTerms, Leases};

const ALL: [&str; 9] = ["a", "b", "c", "d", "e", "f", "g", "h", "i"];
const KINDS: usize = 8;

#[derive(Debug, Clone)]
enum Event {
    Apply { kinds: Vec<(usize, u32)> },
    Node { pick: usize, state: usize },
    Operate { pick: usize, force: bool },
    Uncordon { pick: usize },
    Remove { pick: usize },
    Join { pick: usize },
    Plan,
    StopAll,
    StartAll,
    Time(u64),
    RenewLeases,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => prop::collection::vec((0..KINDS, 0..8_u32), 1..4).prop_map(|kinds| Event::Apply { kinds }),
        3 => (0..9_usize, 0..4_usize).prop_map(|(pick, state)| Event::Node { pick, state }),
        2 => (0..9_usize, any::<bool>()).prop_map(|(pick, force)| Event::Operate { pick, force }),
        1 => (0..9_usize).prop_map(|pick| Event::Uncordon { pick }),
        1 => (0..9_usize).prop_map(|pick| Event::Remove { pick }),
        2 => (0..9_usize).prop_map(|pick| Event::Join { pick }),
        6 => Just(Event::Plan),
        2 => Just(Event::StopAll),
        4 => Just(Event::StartAll),
        1 => (0..20_u64).prop_map(Event::Time),
        2 => Just(Event::RenewLeases),
    ]
}

fn of_kind(kind: usize, replicas: u32) -> ServiceSpec {
    match kind {
        0 => service(replicas),
        1 => with_volume(service(replicas)),
        2 => ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(replicas)) },
        3 => ServiceSpec { reschedule: Reschedule::Never, ..service(replicas) },
        4 => with_placement(service(replicas), Placement::Pack),
        5 => with_placement(service(replicas.min(3)), hosts(&["a", "b", "c"])),
        6 => with_placement(service(1), Placement::Global),
        _ => ServiceSpec { exclusive: true, ..service(replicas) },
    }
}

/// A cluster that tracks where exclusive replicas may be running in the worst case.
struct TrackedWorld {
    world: World,
    /// The current time, in seconds.
    now: u64,
    /// The time of each node's last acknowledged heartbeat.
    leased_at: BTreeMap<NodeId, u64>,
    /// For each exclusive replica, the nodes that may be running one of its containers.
    may_run: BTreeMap<ReplicaId, BTreeSet<NodeId>>,
}

impl TrackedWorld {
    fn new(nodes: usize) -> Self {
        let world = World::new(&ALL[..nodes]);
        TrackedWorld { world, now: 100, leased_at: BTreeMap::new(), may_run: BTreeMap::new() }
    }

    fn is_member(&self, name: &str) -> bool {
        self.world.view().get::<Node>(&node_id(name).to_string()).is_some()
    }

    fn members(&self) -> Vec<&'static str> {
        ALL.into_iter().filter(|name| self.is_member(name)).collect()
    }

    fn renew_leases(&mut self) {
        let view = self.world.view();
        for name in self.members().into_iter().filter(|name| World::is_alive(&view, node_id(name))) {
            self.leased_at.insert(node_id(name), self.now);
        }
    }

    fn plan(&mut self) {
        self.world.facts.borrow_mut().now = Duration::from_secs(self.now);
        self.world.facts.borrow_mut().leases = Some(Leases {
            elected_at: Duration::from_secs(100),
            leased_at: self.leased_at.iter().map(|(id, at)| (*id, Duration::from_secs(*at))).collect(),
            terms: LeaseTerms { lease: Duration::from_secs(5), grace: Duration::from_secs(5) },
        });
        let before = self.world.view();
        self.world.plan_once();
        self.check(&before);
    }

    /// Checks the invariants that every pass must preserve, regardless of earlier events.
    fn check(&mut self, before: &View) {
        let view = self.world.view();
        for replica in view.list::<ReplicaDesired>() {
            let id = replica.id.as_str();
            let earlier = before.get::<ReplicaDesired>(id);
            let is_placed = earlier.is_none_or(|earlier| earlier.node != replica.node);
            if is_placed && !id.ends_with(".old") {
                let key = replica.node.to_string();
                let status = before.get::<NodeStatus>(&key).unwrap();
                assert_eq!(status.state, NodeState::Ready, "{id} was placed on a node that is not ready");
                assert!(before.get::<NodeOperation>(&key).is_none(), "{id} was placed on a node that is to be emptied");
                let elsewhere = before.get::<ReplicaObserved>(id).filter(|observed| observed.node != replica.node);
                let still_runs = elsewhere.filter(|observed| World::is_alive(before, observed.node));
                if let (ReplaceOrder::StopFirst, Some(observed)) = (replica.order, still_runs) {
                    let status = before.get::<NodeStatus>(&observed.node.to_string()).map(|status| status.state);
                    panic!("{id} went to another node while it was still there: {status:?}");
                }
            }
            if let Some(slot) = view.get::<ExclusiveSlot>(id).filter(|slot| slot.owner == replica.node) {
                self.may_run.entry(slot.replica.clone()).or_default().insert(slot.owner);
            }
        }
        self.expire();
        for (id, nodes) in &self.may_run {
            assert!(nodes.len() <= 1, "{id} may run on {nodes:?}");
        }
    }

    /// Forgets the containers that can no longer be running: the owner has released the slot, or an earlier owner's
    /// guard has stopped them L + G after its last acknowledged heartbeat.
    fn expire(&mut self) {
        let view = self.world.view();
        let (now, leased_at) = (self.now, &self.leased_at);
        for (id, nodes) in &mut self.may_run {
            // A deleted slot proves nothing: its last owner may run the container until it is fenced.
            let slot = view.get::<ExclusiveSlot>(id.as_str());
            nodes.retain(|node| {
                let is_released = slot.is_some_and(|slot| slot.owner == *node && slot.released);
                let is_fenced = leased_at.get(node).copied().unwrap_or(100) + 10 <= now;
                !(is_released || is_fenced && slot.is_none_or(|slot| slot.owner != *node))
            });
        }
    }

    fn apply_event(&mut self, event: Event) {
        let world = &self.world;
        match event {
            Event::Apply { kinds } => {
                let mut built = spec("shop", []);
                for (kind, replicas) in kinds {
                    built.services.insert(service_name(&format!("kind{kind}")), of_kind(kind, replicas));
                }
                // The apply is rejected while a pinned host is not in the cluster.
                let _may_be_rejected = world.try_apply(built);
            }
            Event::Node { pick, state } if self.is_member(ALL[pick]) => {
                let states = [NodeState::Ready, NodeState::Unreachable, NodeState::Down, NodeState::Joining];
                world.set_node(ALL[pick], states[state]);
            }
            Event::Operate { pick, force } if self.is_member(ALL[pick]) => {
                super::moves::operate(world, ALL[pick], NodeOperationKind::Drain, force);
            }
            Event::Uncordon { pick } => self.uncordon(ALL[pick]),
            Event::Remove { pick } if self.members().len() > 1 => world.remove_node(ALL[pick]),
            Event::Join { pick } if !self.is_member(ALL[pick]) => world.add_node(ALL[pick]),
            Event::Plan => self.plan(),
            Event::StopAll => {
                world.stop_all();
                self.expire();
            }
            Event::StartAll => {
                world.start_all();
                self.expire();
            }
            Event::Time(seconds) => self.now += seconds,
            Event::RenewLeases => self.renew_leases(),
            Event::Node { .. } | Event::Operate { .. } | Event::Remove { .. } | Event::Join { .. } => {}
        }
    }

    fn uncordon(&self, name: &str) {
        let mut transaction = Transaction::new("test");
        transaction.delete::<NodeOperation>(node_id(name).to_string());
        self.world.commit(transaction).unwrap();
    }

    fn settle(&mut self) {
        for _ in 0..300 {
            self.now += 20;
            let before = self.world.view().index();
            self.plan();
            self.world.start_all();
            self.expire();
            if self.world.view().index() == before && self.now > 400 {
                return;
            }
        }
        assert!(self.world.plan().transactions.is_empty(), "it does not come to rest");
    }

    /// Does to this feature level's remembered nodes what `jaco volume start-empty` does to the records.
    fn abandon_lost_volumes(&self) {
        let (view, mut transaction) = (self.world.view(), Transaction::new("test"));
        let is_member = |node: &NodeId| view.get::<Node>(&node.to_string()).is_some();
        let Some(mut counter) =
            view.get::<RevisionCounter>("shop").filter(|_| view.get::<Deployment>("shop").is_some()).cloned()
        else {
            return;
        };
        counter.data_nodes.values_mut().for_each(|nodes| nodes.retain(|_, node| is_member(node)));
        // The planner re-examines a deployment only if its record was written.
        transaction.put(counter).put(view.get::<Deployment>("shop").cloned().unwrap());
        for replica in view
            .list::<ReplicaDesired>()
            .filter(|replica| replica.service.as_str() == "kind1" && !is_member(&replica.node))
        {
            transaction.delete::<ReplicaDesired>(replica.id.as_str());
        }
        self.world.commit(transaction).unwrap();
    }

    fn check_settled(&self) {
        let view = self.world.view();
        let Some(shop) = view.get::<Deployment>("shop") else { return };
        let key = DeploymentRevision::key_of(&shop.name, shop.active_revision);
        let members = self.members();
        let mut short = false;
        for (name, service) in &view.get::<DeploymentRevision>(&key).unwrap().spec.services {
            let replicas: Vec<&ReplicaDesired> = view
                .list::<ReplicaDesired>()
                .filter(|replica| replica.service == *name && self.is_member(replica.hostname.as_str()))
                .collect();
            let wanted = match &service.placement {
                Placement::Global => members.len(),
                Placement::Hosts(hosts) => {
                    let present = hosts.iter().filter(|host| members.contains(&host.as_str())).count();
                    short |= present < service.replicas as usize;
                    present.min(service.replicas as usize)
                }
                Placement::Spread | Placement::Pack => service.replicas as usize,
            };
            assert_eq!(replicas.len(), wanted, "{name}: {replicas:#?}");
            let mut counts: BTreeMap<NodeId, usize> = members.iter().map(|name| (node_id(name), 0)).collect();
            for replica in &replicas {
                *counts.get_mut(&replica.node).expect("on a member") += 1;
                let observed = crate::service::observed(&view, replica);
                assert!(observed.is_some_and(|observed| observed.state == ReplicaState::Running));
            }
            let (min, max) = (counts.values().min().unwrap(), counts.values().max().unwrap());
            if name.as_str() == "kind0" {
                assert!(max - min <= 1, "not level: {counts:?}");
            }
        }
        let expected = if short { DeploymentStatus::Pending } else { DeploymentStatus::Active };
        assert_eq!(shop.status, expected, "{:?}", shop.status_details);
        assert!(view.list::<ReplicaDesired>().all(|replica| !replica.is_old_copy()));
    }
}

proptest! {
    #![proptest_config(super::property_config(128))]

    #[test]
    fn any_sequence_of_events_keeps_the_rules_and_settles(
        nodes in 1..=9_usize,
        events in prop::collection::vec(event(), 1..60),
    ) {
        let mut tracked = TrackedWorld::new(nodes);
        for event in events {
            tracked.apply_event(event);
        }
        for name in tracked.members() {
            tracked.world.set_node(name, NodeState::Ready);
            tracked.uncordon(name);
        }
        tracked.settle();
        tracked.abandon_lost_volumes();
        tracked.settle();
        tracked.check_settled();
    }

    #[test]
    fn all_replicas_that_may_move_are_moved_off_a_drained_node(
        nodes in 2..=9_usize,
        drained in 0..9_usize,
        kinds in prop::collection::vec((0..KINDS, 0..8_u32), 1..5),
        force in any::<bool>(),
    ) {
        let mut tracked = TrackedWorld::new(nodes.max(3));
        tracked.apply_event(Event::Apply { kinds });
        tracked.settle();
        let name = ALL[drained % tracked.members().len()];
        super::moves::operate(&tracked.world, name, NodeOperationKind::Drain, force);
        tracked.now = 101;
        for _ in 0..60 {
            tracked.plan();
            tracked.world.start_all();
            tracked.expire();
        }
        let stays = |replica: &ReplicaDesired| match replica.service.as_str() {
            "kind1" | "kind3" => !force,
            // Each of its other hosts already has a replica.
            "kind5" => true,
            _ => false,
        };
        for replica in tracked.world.replicas("shop") {
            prop_assert!(replica.hostname != host(name) || stays(&replica), "{replica:?}");
        }
    }
}
