//! Tests the records, placement and commands of replicated volumes. The test plays the two nodes' part of the protocol.

use super::copies::{VOLUME, assert_waits, choice, choose, deploy, placed, shop};
use super::*;
use crate::replication::{self, Support};

const GIB: u64 = 1 << 30;
const NODES: [&str; 3] = ["a", "b", "c"];

fn db() -> ServiceSpec {
    with_volume(service(1))
}

fn with_log(mut service: ServiceSpec) -> ServiceSpec {
    let (source, target) = (VolumeName::new("log").unwrap(), "/log".to_owned());
    service.container.mounts.push(Mount::Volume { source, target, read_only: false, nocopy: false, subpath: None });
    service
}

fn replicating(mut spec: DeploymentSpec, volumes: &[&str], copies: u8, size: u64) -> DeploymentSpec {
    spec.replication.extend(volumes.iter().map(|key| (key.to_string(), Replication { copies, size, sync: false })));
    spec
}

fn replicated(service: ServiceSpec) -> DeploymentSpec {
    replicating(shop([("db", service)]), &["data"], 2, GIB)
}

fn support() -> Support {
    Support { voters: 3, nodes: NODES.map(|name| (node_id(name), Ok(10 * GIB))).into() }
}

fn apply_with(world: &World, spec: DeploymentSpec, replication_support: Support) -> Result<(), String> {
    let request = ApplyRequest { replication_support, ..World::request(spec) };
    world.commit(intent::apply(&world.view(), &request).map_err(|error| error.message)?.transaction).unwrap();
    world.settle();
    Ok(())
}

fn apply(world: &World, spec: DeploymentSpec) -> Result<(), String> {
    apply_with(world, spec, support())
}

#[track_caller]
fn assert_rejected<T>(result: Result<T, impl ToString>, why: &str) {
    let message = result.err().map(|error| error.to_string()).unwrap_or_default();
    assert!(message.contains(why), "{message:?}");
}

fn record(world: &World) -> ReplicatedVolume {
    world.view().replicated(VOLUME).unwrap().clone()
}

fn pair(primary: &str, standby: &str, state: PairState) -> Pair {
    let member = |name| PairMember { node: node_id(name), content: CopyContent::Intact };
    Pair { primary: member(primary), standby: member(standby), state }
}

fn in_sync(primary: &str, standby: &str) -> Pair {
    pair(primary, standby, PairState::InSync(AttachmentId(1)))
}

fn set_pair(world: &World, volume: &str, pair: Pair) {
    world.put(ReplicatedVolume { pair, ..world.view().replicated(volume).unwrap().clone() });
    world.settle();
}

/// Returns a cluster that runs the spec on `a`, in sync with `b`.
fn running(spec: DeploymentSpec) -> World {
    let world = World::current(&NODES);
    apply(&world, spec).unwrap();
    for record in world.view().list::<ReplicatedVolume>() {
        assert_eq!((record.phase, record.pair), (ReplicationPhase::Active, Pair::new(node_id("a"), node_id("b"))));
        set_pair(&world, &record.volume, in_sync("a", "b"));
    }
    world
}

fn request_operation(world: &World, name: &str, kind: NodeOperationKind) -> Result<(), String> {
    let planned = intent::request_node_operation(&world.view(), &host(name), kind, false, 1, "local");
    world.commit(planned.map_err(|error| error.message)?).unwrap();
    world.settle();
    Ok(())
}

/// Returns a spec in which each of these services has a replicated volume of its own.
fn separate<const N: usize>(mut services: [(&str, ServiceSpec); N]) -> DeploymentSpec {
    let names = services.each_ref().map(|(name, _)| *name);
    for (name, service) in &mut services {
        let (source, target) = (VolumeName::new(*name).unwrap(), "/data".to_owned());
        service.container.mounts.push(Mount::Volume { source, target, read_only: false, nocopy: false, subpath: None });
    }
    let volumes = names.map(|name| (VolumeName::new(name).unwrap(), VolumeSpec::default())).into();
    replicating(DeploymentSpec { volumes, ..spec("shop", services) }, &names, 2, GIB)
}

#[test]
fn the_primaries_and_standbys_of_one_apply_are_spread() {
    let world = World::current(&NODES);
    apply(&world, separate(["db", "queue", "search"].map(|name| (name, service(1))))).unwrap();
    assert_eq!(placed(&world), ["db a", "queue b", "search c"]);
    let standbys = Vec::from_iter(world.view().list().map(|record: &ReplicatedVolume| record.pair.standby.node));
    assert_eq!(standbys, ["b", "c", "a"].map(node_id));
}

#[test]
fn a_primary_has_capacity_beside_the_other_services_of_its_apply() {
    let world = World::current(&NODES);
    for (name, memory) in [("a", GIB), ("b", GIB), ("c", 4 * GIB)] {
        world.put(Node { resources: [(MEMORY.to_owned(), memory)].into(), ..node(name) });
    }
    let services = ["db", "mail", "queue", "search"].map(|name| (name, moves::reserving(service(1), 0, GIB)));
    apply(&world, separate(services)).unwrap();
    assert_eq!(placed(&world), ["db a", "mail b", "queue c", "search c"]);
}

#[test]
fn replicas_wait_on_a_dead_primary_and_follow_a_takeover_at_once() {
    let world = running(replicating(shop([("db", db()), ("worker", with_volume(service(2)))]), &["data"], 2, GIB));
    world.set_node("a", NodeState::Down);
    world.wait(3600);
    assert_eq!(placed(&world), ["db a", "worker a", "worker a"]);

    world.set_node("a", NodeState::Unreachable);
    set_pair(&world, VOLUME, pair("b", "a", PairState::Alone));
    assert_eq!(placed(&world), ["db b", "worker b", "worker b"]);
    assert_eq!(Vec::from_iter(world.view().copies_of(VOLUME).map(|copy| copy.node)), [node_id("b")]);
    assert_eq!(world.audited("volume_takeover").len(), 1);
}

#[test]
fn the_volumes_of_one_service_are_reunited_before_it_moves() {
    let world = running(replicating(shop([("db", with_log(db()))]), &["data", "log"], 2, GIB));
    world.set_node("a", NodeState::Unreachable);
    set_pair(&world, "jaco_shop_log", pair("b", "a", PairState::Alone));
    assert_eq!(placed(&world), ["db a"]);
    assert_eq!(record(&world).request, Some(PairRequest::SwitchOver(node_id("b"))));
    set_pair(&world, VOLUME, pair("b", "a", PairState::Alone));
    assert_eq!((placed(&world), record(&world).request), (vec!["db b".to_owned()], None));
}

#[test]
fn a_standby_is_replaced_after_ten_minutes() {
    let world = running(replicated(db()));
    world.set_node("b", NodeState::Down);
    world.commit(Transaction::new("test").audit("node_down", [("hostname", "b")]).clone()).unwrap();
    set_pair(&world, VOLUME, pair("a", "b", PairState::Alone));
    world.wait(590);
    assert_eq!(record(&world).request, None);
    assert!(world.plan().next_pass_at.is_some());
    world.wait(20);
    assert_eq!(record(&world).request, Some(PairRequest::ReplaceStandby(node_id("c"))));
}

#[test]
fn standbys_that_are_replaced_together_are_spread() {
    let world = World::current(&NODES);
    apply(&world, separate(["db", "mail", "queue", "search"].map(|name| (name, service(1))))).unwrap();
    world.add_node("d");
    for record in world.view().list::<ReplicatedVolume>() {
        let candidates = ["a", "b", "c", "d"].map(node_id).into();
        world.put(ReplicatedVolume { pair: in_sync("a", "b"), candidates, ..record.clone() });
    }
    world.settle();
    request_operation(&world, "b", NodeOperationKind::Remove).unwrap();
    let requests = Vec::from_iter(world.view().list().map(|record: &ReplicatedVolume| record.request));
    assert_eq!(requests, ["c", "d", "c", "d"].map(|name| Some(PairRequest::ReplaceStandby(node_id(name)))));
}

#[test]
fn a_move_to_a_third_node_first_makes_it_the_standby() {
    let world = running(replicated(db()));
    assert_rejected(replication::request_move(&world.view(), &record(&world), &node("a"), "local"), "already there");
    world.commit(replication::request_move(&world.view(), &record(&world), &node("c"), "local").unwrap()).unwrap();
    world.settle();
    assert_eq!(record(&world).request, Some(PairRequest::ReplaceStandby(node_id("c"))));
    set_pair(&world, VOLUME, pair("a", "c", PairState::Syncing(AttachmentId(1))));
    assert_eq!(record(&world).request, None);
    set_pair(&world, VOLUME, in_sync("a", "c"));
    assert_eq!(record(&world).request, Some(PairRequest::SwitchOver(node_id("c"))));
    set_pair(&world, VOLUME, pair("c", "a", PairState::Alone));
    assert_eq!((record(&world).request, record(&world).destination), (None, None));
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn a_drain_needs_a_standby_in_sync_and_a_removal_waits_for_its_replacement() {
    let world = running(replicated(db()));
    set_pair(&world, VOLUME, pair("a", "b", PairState::Syncing(AttachmentId(1))));
    assert_rejected(request_operation(&world, "a", NodeOperationKind::Drain), "no standby can take over");

    set_pair(&world, VOLUME, in_sync("a", "b"));
    request_operation(&world, "a", NodeOperationKind::Drain).unwrap();
    assert_eq!(record(&world).request, Some(PairRequest::SwitchOver(node_id("b"))));
    assert_eq!(placed(&world), ["db a"]);
    set_pair(&world, VOLUME, in_sync("b", "a"));
    assert_eq!((placed(&world), record(&world).request), (vec!["db b".to_owned()], None));

    assert_rejected(request_operation(&world, "c", NodeOperationKind::Remove), "two nodes lose their quorum");
    world.add_node("d");
    request_operation(&world, "a", NodeOperationKind::Remove).unwrap();
    assert_eq!(record(&world).request, Some(PairRequest::ReplaceStandby(node_id("c"))));
    assert!(replication::occupied(&world.view(), node_id("a")));
    set_pair(&world, VOLUME, pair("b", "c", PairState::Syncing(AttachmentId(1))));
    assert!(replication::occupied(&world.view(), node_id("a")));
    assert_rejected(request_operation(&world, "d", NodeOperationKind::Remove), "two nodes lose their quorum");
    set_pair(&world, VOLUME, in_sync("b", "c"));
    assert!(!replication::occupied(&world.view(), node_id("a")));
}

#[test]
fn only_removals_that_can_proceed_count_against_the_last_three_nodes() {
    let world = running(replicated(db()));
    set_pair(&world, VOLUME, in_sync("a", "b"));
    let check = |timed_out| {
        let kind = NodeOperationKind::Remove;
        let intent = intent::request_node_operation(&world.view(), &host("b"), kind, true, 1, "local").unwrap();
        world.commit(intent).unwrap();
        let operation = world.view().get::<NodeOperation>(&node_id("b").to_string()).unwrap().clone();
        world.commit(Transaction::new("local").put(NodeOperation { timed_out, ..operation }).clone()).unwrap();
        replication::check_node_operation(&world.view(), node_id("c"), kind).is_ok()
    };
    assert_eq!([check(false), check(true)], [false, false]);
    world.add_node("d");
    assert_eq!([check(false), check(true)], [false, true]);
}

#[test]
fn an_apply_that_cannot_keep_two_copies_changes_nothing() {
    let world = World::current(&NODES);
    let index = world.view().index();
    assert_rejected(apply_with(&world, replicated(db()), Support { voters: 1, ..support() }), "three voting nodes");
    let mut lacking = support();
    lacking.nodes.extend([(node_id("b"), Err("drbdsetup is missing".to_owned())), (node_id("c"), Ok(GIB / 2))]);
    assert_rejected(apply_with(&world, replicated(db()), lacking.clone()), "on b, drbdsetup is missing");
    assert_rejected(apply_with(&world, replicated(db()), lacking), "c has 536.9MB available");

    let two_large = replicating(shop([("db", with_log(db()))]), &["data", "log"], 2, 6 * GIB);
    assert_rejected(apply(&world, two_large), "available");
    assert_rejected(apply(&world, replicated(with_log(db()))), "it also mounts log");
    assert_rejected(apply(&world, replicated(with_placement(db(), hosts(&["a"])))), "only one node");
    assert_rejected(apply(&world, replicated(with_placement(db(), Placement::Global))), "several nodes");
    assert_rejected(apply(&world, replicated(ServiceSpec { reschedule: Reschedule::Always, ..db() })), "reschedule");
    assert_eq!(world.view().index(), index);

    world.put(ClusterMeta { feature_level: ClusterMeta::REPLICATION_LEVEL - 1, ..cluster_meta() });
    assert_rejected(apply(&world, replicated(db())), "upgrade all nodes first");
}

#[test]
fn only_an_apply_that_says_so_changes_how_a_volume_is_stored() {
    let world = World::current(&NODES);
    deploy(&world, shop([("db", db())]));
    apply(&world, replicated(db())).unwrap();
    assert_eq!((record(&world).phase, record(&world).pair.primary.node), (ReplicationPhase::Enabling, node_id("a")));
    world.put(ReplicatedVolume { phase: ReplicationPhase::Active, pair: in_sync("a", "b"), ..record(&world) });
    let active = record(&world);

    super::rollouts::roll_back(&world);
    apply(&world, shop([("db", db())])).unwrap();
    assert!(replication::warnings(&world.view(), &shop([("db", db())]))[0].contains("stays replicated"));
    assert_rejected(apply(&world, replicating(shop([("db", db())]), &["data"], 2, GIB / 2)), "cannot be shrunk");
    assert_rejected(apply(&world, replicating(shop([("db", db())]), &["data"], 2, 12 * GIB)), "cannot grow");
    assert_eq!(record(&world), active);

    apply(&world, replicating(shop([("db", db())]), &["data"], 2, 2 * GIB)).unwrap();
    assert_eq!(record(&world).size, 2 * GIB);
    apply(&world, replicating(shop([("db", db())]), &["data"], 1, 0)).unwrap();
    assert_eq!(record(&world).phase, ReplicationPhase::Disabling);
}

#[test]
fn an_operator_abandons_a_copy_only_while_the_volume_is_unavailable_and_the_copy_is_kept() {
    let world = running(replicated(db()));
    let use_standby = || replication::use_copy(&world.view(), &record(&world), (node_id("b"), false), "local");
    world.set_node("a", NodeState::Down);
    assert_rejected(use_standby(), "b has a current copy");
    assert_eq!(choose(&world, &choice(None)), Err(ErrorCode::Conflict));

    set_pair(&world, VOLUME, pair("a", "b", PairState::Alone));
    world.commit(use_standby().unwrap()).unwrap();
    world.set_node("a", NodeState::Ready);
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
    assert_eq!(record(&world).diverged, [node_id("a")].into());
    assert_eq!(record(&world).request, Some(PairRequest::ReplaceStandby(node_id("c"))));
}

#[test]
fn a_service_waits_when_its_only_copy_is_removed_by_force() {
    let world = running(replicated(db()));
    set_pair(&world, VOLUME, pair("a", "b", PairState::Alone));
    world.remove_node("a");
    assert_waits(&world, "shop/data");
    assert!(placed(&world).iter().all(|replica| replica == "db a"), "{:?}", placed(&world));

    choose(&world, &choice(None)).unwrap();
    assert_eq!((placed(&world), record(&world).pair.primary.node), (vec!["db c".to_owned()], node_id("c")));
    assert!(world.view().list().any(|old: &ReplicatedVolume| old.diverged.contains(&node_id("b"))));
}

#[test]
fn a_volume_is_removed_only_when_unused_and_its_record_stays_until_every_node_has_confirmed() {
    let world = running(replicated(db()));
    let remove = |name: &str, node| replication::remove_copy(&world.view(), name, node_id(node), "local");
    assert_rejected(remove(VOLUME, "a"), "in use by shop");
    assert_rejected(remove(&record(&world).copy_name(node_id("b")), "b"), "only one copy");

    apply(&world, spec("shop", [("web", service(1))])).unwrap();
    let record = ReplicatedVolume { phase: ReplicationPhase::Removed, ..record(&world) };
    world.commit(remove(VOLUME, "a").unwrap().unwrap()).unwrap();
    for confirmed in 0..=NODES.len() {
        assert_eq!(world.view().count::<ReplicatedVolume>(), 1);
        let cleared_by = NODES.into_iter().take(confirmed).map(node_id).collect();
        world.put(ReplicatedVolume { cleared_by, ..record.clone() });
        world.settle();
    }
    assert_eq!(world.view().count::<ReplicatedVolume>() + world.view().count::<VolumeCopy>(), 0);
}

#[test]
fn programs_that_do_not_sync_get_a_warning() {
    let warnings = |image: &str, command: &[&str]| {
        let mut service = with_image(db(), image);
        service.container.command = Some(command.iter().map(ToString::to_string).collect());
        replication::warnings(&World::current(&NODES).view(), &replicated(service)).join("\n")
    };
    assert!(warnings("redis:7", &[]).contains("--appendfsync always"));
    assert_eq!(warnings("redis:7", &["--appendonly", "yes", "--appendfsync", "always"]), "");
    assert_eq!(warnings("postgres:15", &[]), "");
    assert!(warnings("postgres:15", &["-c", "synchronous_commit=off"]).contains("latest commits"));
    assert!(warnings("web:1", &[]).contains("sync: true"));
}

#[test]
fn a_service_that_would_stay_on_a_dead_node_gets_a_warning() {
    let warnings = |other: ServiceSpec, volumes: &[&str]| {
        let spec = replicating(shop([("db", with_image(db(), "postgres:15")), ("other", other)]), volumes, 2, GIB);
        replication::warnings(&World::current(&NODES).view(), &spec).join("\n")
    };
    let redis = with_image(service(1), "redis:7");
    for other in [redis.clone(), with_log(service(1))] {
        assert!(warnings(other, &["data"]).starts_with("other stores data on its node, so it does not fail over"));
    }
    assert_eq!(warnings(service(1), &["data"]), "");
    assert_eq!(warnings(ServiceSpec { reschedule: Reschedule::Always, ..redis.clone() }, &["data"]), "");
    assert_eq!(warnings(redis, &[]), "");
}

#[test]
fn a_diverged_copy_is_not_overwritten_for_the_sake_of_another_volume() {
    let world = running(replicating(shop([("db", with_log(db()))]), &["data", "log"], 2, GIB));
    world.set_node("a", NodeState::Down);
    world.commit(Transaction::new("test").audit("node_down", [("hostname", "a")]).clone()).unwrap();
    set_pair(&world, VOLUME, pair("a", "b", PairState::Alone));
    set_pair(&world, "jaco_shop_log", pair("b", "a", PairState::Alone));
    let use_standby = replication::use_copy(&world.view(), &record(&world), (node_id("b"), false), "local");
    world.commit(use_standby.unwrap()).unwrap();
    world.settle();
    assert_eq!(record(&world).request, Some(PairRequest::ReplaceStandby(node_id("c"))));
}

#[test]
fn a_replaced_standby_is_kept_if_the_primary_is_lost_before_its_successor_is_in_sync() {
    let world = running(replicated(db()));
    world.add_node("d");
    request_operation(&world, "b", NodeOperationKind::Remove).unwrap();
    set_pair(&world, VOLUME, pair("a", "c", PairState::Syncing(AttachmentId(1))));
    let finished = world.fork();
    set_pair(&finished, VOLUME, in_sync("a", "c"));
    assert_eq!(record(&finished).former_standby, None);

    world.remove_node("a");
    choose(&world, &choice(None)).unwrap();
    assert!(world.view().list().any(|old: &ReplicatedVolume| old.diverged.contains(&node_id("b"))));
}

#[test]
fn a_service_does_not_follow_a_takeover_while_it_has_a_plain_volume() {
    let world = running(replicating(shop([("db", with_log(db()))]), &["data", "log"], 2, GIB));
    apply(&world, replicating(shop([("db", with_log(db()))]), &["data", "log"], 1, 0)).unwrap();
    let log = world.view().replicated("jaco_shop_log").unwrap().clone();
    world.put(ReplicatedVolume { phase: ReplicationPhase::Removed, ..log });
    assert_rejected(request_operation(&world, "a", NodeOperationKind::Drain), "no standby can take over");

    world.set_node("a", NodeState::Down);
    set_pair(&world, VOLUME, pair("b", "a", PairState::Alone));
    assert_eq!(placed(&world), ["db a"]);
    world.set_node("a", NodeState::Ready);
    set_pair(&world, VOLUME, in_sync("b", "a"));
    assert_eq!(record(&world).request, Some(PairRequest::SwitchOver(node_id("a"))));
}

#[test]
fn a_volume_that_cannot_be_mounted_can_start_empty() {
    let world = running(replicated(db()));
    world.put(VolumeCopy { is_written: true, ..world.view().copy_on(VOLUME, node_id("a")).unwrap().clone() });
    choose(&world, &intent::CopyChoice { absent_on: [node_id("a")].into(), ..choice(None) }).unwrap();
    assert_eq!(record(&world).pair.primary.content, CopyContent::New);
    assert!(world.view().list().any(|old: &ReplicatedVolume| old.diverged.len() == 2));
}

#[test]
fn a_preview_gets_a_plain_volume_of_its_own() {
    let world = running(replicated(db()));
    let (before, mut preview) = (record(&world), DeploymentSpec { name: deployment("shop--pr"), ..replicated(db()) });
    let notes = crate::previews::confine(&world.view(), &mut preview, None).unwrap();
    assert!(notes.contains(&"volumes are not replicated".to_owned()), "{notes:?}");
    apply_with(&world, preview, Support::default()).unwrap();
    assert_eq!(Vec::from_iter(world.view().list::<ReplicatedVolume>()), [&before]);
    assert_eq!(world.replicas("shop--pr").len(), 1);
    assert!(world.view().list::<VolumeCopy>().any(|copy| copy.volume == "jaco_shop--pr_data"));
}
