//! Tests random event sequences: every plan preserves the invariants, and the cluster eventually converges.

use proptest::prelude::*;

use super::*;

/// An event in a cluster.
#[derive(Debug, Clone)]
enum Event {
    /// A deployment is applied.
    Apply { deployment: usize, services: Vec<ServiceChoice> },
    /// The leader plans.
    Plan,
    /// A replica, picked by number, reports a state.
    Observe { pick: usize, state: usize },
    /// Every replica that may start runs.
    StartAll,
    /// A node, picked by number, changes its state.
    Node { pick: usize, state: usize },
    /// The deployment is deleted.
    Delete { deployment: usize },
}

#[derive(Debug, Clone)]
struct ServiceChoice {
    replicas: u32,
    image: u8,
    placement: u8,
    stateful: bool,
    depends_on_previous: bool,
    /// The networks that it joins, one bit for each.
    networks: u8,
}

const NODES: [&str; 4] = ["a", "b", "c", "d"];
const NAMES: [&str; 2] = ["one", "two"];
const SERVICES: [&str; 3] = ["api", "db", "web"];
const NODE_STATES: [NodeState; 4] = [NodeState::Ready, NodeState::Unreachable, NodeState::Down, NodeState::Joining];
const REPLICA_STATES: [ReplicaState; 4] =
    [ReplicaState::Running, ReplicaState::Failed, ReplicaState::Degraded, ReplicaState::Pending];

fn service_choice() -> impl Strategy<Value = ServiceChoice> {
    (0..6_u32, 0..3_u8, 0..6_u8, any::<bool>(), any::<bool>(), 0..8_u8).prop_map(
        |(replicas, image, placement, stateful, depends_on_previous, networks)| ServiceChoice {
            replicas,
            image,
            placement,
            stateful,
            depends_on_previous,
            networks,
        },
    )
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0..2_usize, prop::collection::vec(service_choice(), 1..=3))
            .prop_map(|(deployment, services)| Event::Apply { deployment, services }),
        5 => Just(Event::Plan),
        4 => (any::<usize>(), 0..4_usize).prop_map(|(pick, state)| Event::Observe { pick, state }),
        3 => Just(Event::StartAll),
        1 => (0..4_usize, 0..4_usize).prop_map(|(pick, state)| Event::Node { pick, state }),
        1 => (0..2_usize).prop_map(|deployment| Event::Delete { deployment }),
    ]
}

/// Generates events for one deployment with volumes, whose placement changes again before its replicas have followed
/// the previous change.
fn event_with_volumes() -> impl Strategy<Value = Event> {
    let stateful = (service_choice(), prop_oneof![Just(4), 0..6_u8]).prop_map(|(choice, placement)| ServiceChoice {
        placement,
        stateful: true,
        ..choice
    });
    prop_oneof![
        4 => prop::collection::vec(stateful, 1..=2).prop_map(|services| Event::Apply { deployment: 0, services }),
        5 => Just(Event::Plan),
        2 => Just(Event::StartAll),
        2 => (0..4_usize, 0..4_usize).prop_map(|(pick, state)| Event::Node { pick, state }),
    ]
}

fn joining(mut service: ServiceSpec, networks: u8) -> ServiceSpec {
    for (_, name) in ["x", "y", "z"].into_iter().enumerate().filter(|(bit, _)| networks & (1 << bit) != 0) {
        service.container.networks.insert(NetworkName::new(name).unwrap(), NetworkAttachment::default());
    }
    service
}

fn build(name: &str, choices: &[ServiceChoice]) -> DeploymentSpec {
    let mut built = spec(name, []);
    for (number, choice) in choices.iter().enumerate() {
        let mut service = with_image(service(choice.replicas), &format!("image:{}", choice.image));
        service.placement = match choice.placement {
            0..=2 => Placement::Spread,
            3 => Placement::Pack,
            4 => {
                service.replicas = service.replicas.min(3);
                hosts(&["b", "c", "d"])
            }
            _ => Placement::Global,
        };
        if choice.stateful {
            service = with_volume(service);
        }
        service = joining(service, choice.networks);
        if choice.depends_on_previous && number > 0 {
            service = with_dependency(service, SERVICES[number - 1], DependencyCondition::Healthy, true);
        }
        built.services.insert(service_name(SERVICES[number]), service);
    }
    built
}

fn serves(view: &View, replica: &ReplicaDesired) -> bool {
    let node = view.get::<NodeStatus>(&replica.node.to_string());
    crate::service::observed(view, replica).is_some_and(|observed| observed.state == ReplicaState::Running)
        && node.is_some_and(|node| node.state != NodeState::Down)
}

/// Whether the replica is kept only until the update that removes it completes.
fn is_surplus(view: &View, replica: &ReplicaDesired) -> bool {
    let service = view.active_spec(&replica.deployment).and_then(|spec| spec.services.get(&replica.service));
    service.zip(replica.index.number()).is_some_and(|(service, number)| number >= service.replicas)
}

/// Plans, commits, and checks the invariants of a single pass.
fn checked_plan(world: &World) {
    let before = world.view();
    let plan = world.plan();
    assert_eq!(plan, world.plan(), "the same view gives the same plan");
    for transaction in plan.transactions {
        assert!(!transaction.writes.is_empty());
        world.commit(transaction).unwrap();
    }
    let after = world.view();
    let mut disturbed: BTreeMap<(DeploymentName, ServiceName), usize> = BTreeMap::new();
    for old in before.list::<ReplicaDesired>() {
        let Some(new) = after.get::<ReplicaDesired>(old.id.as_str()) else { continue };
        let same = new.spec_hash == old.spec_hash && new.node == old.node;
        assert_eq!(same, new.generation == old.generation, "a new generation for another spec or node, and only then");
        assert!(new.generation >= old.generation);
        // A replica that moves start-first keeps serving through its old copy.
        let serves_on = after
            .get::<ReplicaDesired>(&format!("{}.old", old.id))
            .is_some_and(|old_copy| old_copy.node == old.node && serves(&after, old_copy));
        if !same && serves(&before, old) && !serves_on {
            *disturbed.entry((old.deployment.clone(), old.service.clone())).or_insert(0) += 1;
            let peers = before
                .list::<ReplicaDesired>()
                .filter(|peer| peer.deployment == old.deployment && peer.service == old.service && peer.id != old.id)
                .filter(|peer| after.get::<ReplicaDesired>(peer.id.as_str()).is_some())
                .filter(|peer| !peer.is_old_copy() && !is_surplus(&before, peer))
                .filter(|peer| std::mem::discriminant(&peer.index) == std::mem::discriminant(&old.index));
            for peer in peers {
                assert!(serves(&before, peer), "{} was taken while {} was down", old.id, peer.id);
            }
        }
    }
    assert!(disturbed.values().all(|count| *count <= 1), "{disturbed:?}");
    check_indexes(&before, &after);
}

/// Checks that no service has a replica index beyond its replica count.
fn check_indexes(before: &View, view: &View) {
    // An update removes replicas only after it has completed.
    let is_complete = |deployment: &&Deployment| {
        deployment.outcomes.baseline.is_none_or(|baseline| baseline == deployment.active_revision)
    };
    for deployment in before.list::<Deployment>().filter(is_complete) {
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let revision = view.get::<DeploymentRevision>(&key).unwrap();
        for replica in view.list::<ReplicaDesired>().filter(|replica| replica.deployment == deployment.name) {
            let service = revision.spec.services.get(&replica.service).unwrap();
            match (&replica.index, &service.placement) {
                (ReplicaIndex::Index(index), Placement::Spread | Placement::Pack | Placement::Hosts(_)) => {
                    assert!(*index < service.replicas);
                }
                // Replicas from the earlier placement mode remain until the new replicas are running.
                (ReplicaIndex::Index(_), Placement::Global)
                | (
                    ReplicaIndex::Host(_),
                    Placement::Spread | Placement::Pack | Placement::Hosts(_) | Placement::Global,
                ) => {}
            }
        }
    }
}

fn apply_event(world: &World, event: Event) {
    match event {
        Event::Apply { deployment, services } => {
            world.apply(build(NAMES[deployment], &services));
        }
        Event::Plan => checked_plan(world),
        Event::Observe { pick, state } => {
            let ids: Vec<ReplicaId> = world.view().list::<ReplicaDesired>().map(|replica| replica.id.clone()).collect();
            if !ids.is_empty() {
                let (id, state) = (ids[pick % ids.len()].as_str(), REPLICA_STATES[state]);
                if state == ReplicaState::Failed && world.replica(id).trial.is_some() {
                    world.observe_verification(id, state, VerificationState::Failed);
                } else {
                    world.observe(id, state, None);
                }
            }
        }
        Event::StartAll => {
            world.start_all();
        }
        Event::Node { pick, state } => world.set_node(NODES[pick], NODE_STATES[state]),
        Event::Delete { deployment } => {
            let deleted = intent::delete(&world.view(), &super::deployment(NAMES[deployment]), "local");
            if let Ok(deleted) = deleted {
                world.commit(deleted.transaction).unwrap();
            }
        }
    }
}

/// Ends the wait of a service whose `hosts` exclude the node with its data, as `volume start-empty` and `volume remove`
/// do.
fn leave_data_behind(world: &World) {
    for name in NAMES {
        let (view, volume) = (world.view(), format!("jaco_{name}_data"));
        let details = view.get::<Deployment>(name).map(|deployment| &deployment.status_details);
        if details.and_then(|details| details.get("message")).is_some_and(|message| message.contains("is on a, which"))
        {
            let instead_of = Some(intent::AbandonedCopy::Named("a".to_owned()));
            let choice = intent::CopyChoice {
                volume: volume.clone(),
                selected: None,
                instead_of,
                absent_on: Default::default(),
            };
            world.commit(choice.plan(&view, "local").unwrap().0).unwrap();
            world.commit(intent::delete_copy_record(&world.view(), &volume, node_id("a"), "local").unwrap()).unwrap();
        }
    }
}

/// Checks that every deployment has exactly the desired replicas, all at its active revision.
fn check_converged(world: &World) {
    let view = world.view();
    assert!(world.plan().transactions.is_empty());
    for deployment in view.list::<Deployment>() {
        assert_eq!(deployment.status, DeploymentStatus::Active, "{deployment:?}");
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        for (name, service) in &view.get::<DeploymentRevision>(&key).unwrap().spec.services {
            let replicas: Vec<&ReplicaDesired> = view
                .list::<ReplicaDesired>()
                .filter(|replica| replica.deployment == deployment.name && replica.service == *name)
                .collect();
            let wanted = match service.placement {
                Placement::Global => NODES.len(),
                Placement::Spread | Placement::Pack | Placement::Hosts(_) => service.replicas as usize,
            };
            assert_eq!(replicas.len(), wanted);
            assert!(replicas.iter().all(|replica| replica.revision == deployment.active_revision
                && replica.spec_hash == service.hash()
                && replica.attempt == deployment.attempt));
        }
    }
    let mut replicas = view.list::<ReplicaDesired>();
    assert!(replicas.all(|replica| view.get::<Deployment>(replica.deployment.as_str()).is_some()));
}

/// Applies the events, lets the cluster converge, and checks each pass and the final state.
fn check_events(world: &World, events: Vec<Event>) {
    for event in events {
        apply_event(world, event);
    }
    for node in NODES {
        world.set_node(node, NodeState::Ready);
    }
    for _ in 0..100 {
        let before = world.view().index();
        checked_plan(world);
        world.start_all();
        leave_data_behind(world);
        if world.view().index() == before {
            break;
        }
    }
    check_converged(world);
}

proptest! {
    #![proptest_config(super::property_config(200))]

    #[test]
    fn any_sequence_of_events_keeps_the_rules_and_converges(events in prop::collection::vec(event(), 1..60), is_current: bool) {
        let world = if is_current { World::current(&NODES) } else { World::new(&NODES) };
        check_events(&world, events);
    }

    #[test]
    fn each_replica_ends_as_a_writer_of_the_copy_on_its_node(events in prop::collection::vec(event_with_volumes(), 1..20)) {
        let world = World::current(&NODES);
        check_events(&world, events);
        let view = world.view();
        for replica in view.list::<ReplicaDesired>().filter(|replica| replica.index.number().is_some()) {
            let copy = view.copy_on("jaco_one_data", replica.node);
            prop_assert!(copy.is_some_and(|copy| copy.is_written_by(replica)), "{} on {}", replica.id, replica.hostname);
        }
    }

    #[test]
    fn services_that_share_a_network_stay_on_one_node(
        networks in prop::collection::vec(0..8_u8, 3),
        sizes in prop::collection::vec((0..2_usize, 0..3_usize, 1..8_u32), 1..10),
        drained in 0..4_usize,
    ) {
        let world = World::new(&NODES);
        let mut current = BTreeMap::new();
        let apply = |name: &str, current: &BTreeMap<(usize, usize), u32>, deployment: usize| {
            let replicas = |number| current.get(&(deployment, number)).copied().unwrap_or(1);
            let services = [0, 1, 2].map(|number| (SERVICES[number], joining(service(replicas(number)), networks[number])));
            world.apply(spec(name, services));
            world.settle();
        };
        for (deployment, which, replicas) in sizes {
            current.insert((deployment, which), replicas);
            apply(NAMES[deployment], &current, deployment);
        }
        super::moves::operate(&world, NODES[drained], NodeOperationKind::Drain, false);
        world.settle();
        for name in NAMES {
            let replicas = world.replicas(name);
            prop_assert!(replicas.iter().all(|replica| replica.hostname != host(NODES[drained])));
            let service_of =
                |replica: &ReplicaDesired| SERVICES.iter().position(|name| *name == replica.service.as_str()).unwrap();
            for (a, b) in replicas.iter().flat_map(|a| replicas.iter().map(move |b| (a, b))) {
                let (service_a, service_b) = (service_of(a), service_of(b));
                let share_network = service_a != service_b && networks[service_a] & networks[service_b] != 0;
                prop_assert!(!share_network || a.node == b.node, "{} and {}", a.id, b.id);
            }
        }
    }

    #[test]
    fn on_a_fixed_set_of_nodes_spread_stays_balanced_and_moves_nothing(
        sizes in prop::collection::vec((0..3_usize, 0..14_u32), 1..20),
    ) {
        let world = World::new(&NODES);
        let mut current = BTreeMap::from(SERVICES.map(|name| (name, 0)));
        for (which, replicas) in sizes {
            current.insert(SERVICES[which], replicas);
            let before = world.replicas("one");
            world.apply(spec("one", SERVICES.map(|name| (name, service(current[name])))));
            world.settle();
            for old in before {
                if let Some(new) = world.view().get::<ReplicaDesired>(old.id.as_str()) {
                    prop_assert_eq!(new.node, old.node);
                }
            }
            for name in SERVICES {
                let mut counts = BTreeMap::from(NODES.map(|node| (host(node), 0_u32)));
                for replica in world.replicas("one").into_iter().filter(|replica| replica.service.as_str() == name) {
                    *counts.get_mut(&replica.hostname).unwrap() += 1;
                }
                let (min, max) = (counts.values().min().unwrap(), counts.values().max().unwrap());
                prop_assert!(max - min <= 1, "{}: {:?}", name, counts);
                prop_assert_eq!(counts.values().sum::<u32>(), current[name]);
            }
        }
    }
}
