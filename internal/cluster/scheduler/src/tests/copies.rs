//! Tests that replicas are placed according to their volume records, and wait if the current copy of a volume (the
//! instance that they may use) is unavailable.

use intent::{CopyChoice, VolumeMove};

use super::moves::operate;
use super::*;

pub(super) const VOLUME: &str = "jaco_shop_data";

pub(super) fn shop<const N: usize>(services: [(&str, ServiceSpec); N]) -> DeploymentSpec {
    DeploymentSpec {
        volumes: ["data", "log"].map(|key| (VolumeName::new(key).unwrap(), VolumeSpec::default())).into(),
        ..spec("shop", services)
    }
}

fn db() -> ServiceSpec {
    with_volume(service(1))
}

pub(super) fn deploy(world: &World, spec: DeploymentSpec) {
    world.apply(spec);
    world.settle();
}

/// Returns a cluster whose database runs on `a`.
pub(super) fn running() -> World {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, shop([("db", db())]));
    assert_eq!(placed(&world), ["db a"]);
    world
}

pub(super) fn placed(world: &World) -> Vec<String> {
    world.replicas("shop").iter().map(|replica| format!("{} {}", replica.service, replica.hostname)).collect()
}

pub(super) fn move_volume(world: &World, from: &str, to: &str) -> Result<(), UserError> {
    let planned = VolumeMove::plan(&world.view(), VOLUME, node_id(from), &node(to))?;
    world.commit(planned.transaction(&world.view(), "local")).unwrap();
    Ok(())
}

pub(super) fn choice(take: Option<&str>) -> CopyChoice {
    let take =
        take.map(|host| VolumeCopy::new(VOLUME.to_owned(), node_id(host), deployment("shop"), "data".to_owned()));
    CopyChoice { volume: VOLUME.to_owned(), selected: take, instead_of: None, absent_on: Default::default() }
}

pub(super) fn choose(world: &World, choice: &CopyChoice) -> Result<(), ErrorCode> {
    world.commit(choice.plan(&world.view(), "local").map_err(|error| error.code)?.0).unwrap();
    world.settle();
    Ok(())
}

pub(super) fn assert_waits(world: &World, why: &str) {
    world.settle();
    let details = world.deployment("shop").status_details;
    assert!(details["reason"] == "data_missing" && details["message"].contains(why), "{details:?}");
}

#[test]
fn a_moved_volume_has_one_valid_copy_whichever_service_asks_for_it() {
    let world = running();
    deploy(&world, shop([("db", db()), ("worker", db())]));
    deploy(&world, shop([("postgres", db())]));
    move_volume(&world, "a", "c").unwrap();
    world.settle();
    super::rollouts::roll_back(&world);
    world.settle();
    assert_eq!(placed(&world), ["db c", "worker c"]);
}

#[test]
fn a_copy_that_a_backup_replaces_is_diverged_once_every_node_knows_that_state() {
    for (feature_level, is_diverged) in [(7, false), (8, true)] {
        let world = running();
        world.put(ClusterMeta { feature_level, ..cluster_meta() });
        let copy = || world.view().copy_on(VOLUME, node_id("a")).unwrap().clone();
        world.put(VolumeCopy { is_written: true, ..copy() });
        world.set_node("a", NodeState::Down);
        world.commit(Transaction::new("test").audit("node_down", [("hostname", "a")]).clone()).unwrap();
        let until_ms = world.view().now_ms();
        world.wait(600);
        world.set_node("b", NodeState::Ready);
        let instead_of = Some(intent::AbandonedCopy::Restored { node: node_id("a"), backup_time_ms: 7 });
        choose(&world, &CopyChoice { instead_of, ..choice(Some("b")) }).unwrap();
        let diverged = CopyState::Diverged(Divergence { from_ms: Some(7), until_ms });
        assert_eq!(copy().state, if is_diverged { diverged } else { CopyState::Outdated });

        world.set_node("a", NodeState::Ready);
        world.settle();
        let refusal = move_volume(&world, "b", "a").err().map(|error| error.message);
        assert_eq!(
            refusal.is_some_and(|text| text.contains("jaco volume open") && !text.contains("remove")),
            is_diverged
        );
    }
}

#[test]
fn a_forced_removal_ends_and_leaves_the_database_and_its_sidecar_waiting() {
    let world = running();
    let mut sidecar = service(1);
    sidecar.container.pid = Some("service:db".to_owned());
    deploy(&world, shop([("db", db()), ("sidecar", sidecar)]));
    world
        .commit(
            intent::request_node_operation(&world.view(), &host("a"), NodeOperationKind::Remove, true, 1, "local")
                .unwrap(),
        )
        .unwrap();
    assert_waits(&world, "shop/data was on a, which has left the cluster; restore it");
    assert!(crate::has_vacated(&world.view(), world.view().list::<NodeOperation>().next().unwrap()));
    world.remove_node("a");
    assert_waits(&world, "start-empty");
    choose(&world, &choice(Some("c"))).unwrap();
    assert_eq!(placed(&world), ["db c", "sidecar c"]);
}

#[test]
fn a_job_waits_for_a_lost_volume_as_well() {
    let world = running();
    let job = ServiceSpec { job: Some(JobSpec::default()), replicas: 0, ..db() };
    deploy(&world, shop([("report", job)]));
    world.remove_node("a");
    let transaction =
        intent::run_job(&world.view(), &deployment("shop"), &service_name("report"), &Requester::local(), 1).unwrap();
    world.commit(transaction).unwrap();
    world.plan_all();
    assert_eq!(placed(&world), [""; 0]);
    world.commit(choice(None).plan(&world.view(), "local").unwrap().0).unwrap();
    world.plan_all();
    assert_eq!(placed(&world), ["report b"]);
    assert_eq!(world.view().copy_on(VOLUME, node_id("b")).unwrap().writers.len(), 1);
}

#[test]
fn a_forced_drain_starts_empty_and_never_on_an_outdated_copy() {
    let world = running();
    move_volume(&world, "a", "b").unwrap();
    world.settle();
    operate(&world, "b", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(placed(&world), ["db c"]);
    let states = Vec::from_iter(world.view().copies_of(VOLUME).map(|copy| (copy.generation, copy.is_superseded())));
    assert_eq!(states, [(1, true), (2, true), (3, false)]);
}

#[test]
fn changing_hosts_waits_for_a_volume_move_or_a_copy_choice() {
    let world = running();
    deploy(&world, shop([("db", with_placement(db(), hosts(&["b"])))]));
    assert_waits(&world, "which is not in the service's `hosts`");
    assert_eq!(placed(&world), ["db a"], "it goes on serving");
    move_volume(&world, "a", "b").unwrap();
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
    deploy(&world, shop([("db", with_placement(db(), hosts(&["a"])))]));
    assert_waits(&world, "shop/data is on b");
    choose(&world, &choice(Some("a"))).unwrap();
    assert_eq!(placed(&world), ["db a"]);
}

#[test]
fn a_service_does_not_start_on_an_empty_one_of_two_volumes() {
    let world = running();
    let with_log = |mut service: ServiceSpec| {
        let (source, target) = (VolumeName::new("log").unwrap(), "/log".to_owned());
        service.container.mounts.push(Mount::Volume { source, target, read_only: false, nocopy: false, subpath: None });
        service
    };
    deploy(&world, shop([("db", db()), ("other", with_placement(with_log(service(1)), hosts(&["b"])))]));
    let before = world.replica("shop-db-0");
    deploy(&world, shop([("db", with_log(db()))]));
    assert_waits(&world, "shop/log is on b, but the replica's other data is on another node");
    assert_eq!(world.replica("shop-db-0"), before);
    let planned = VolumeMove::plan(&world.view(), "jaco_shop_log", node_id("b"), &node("a")).unwrap();
    world.commit(planned.transaction(&world.view(), "local")).unwrap();
    world.settle();
    assert_eq!((placed(&world), world.deployment("shop").status), (vec!["db a".to_owned()], DeploymentStatus::Active));
}

#[test]
fn a_renamed_deployment_finds_its_volume_after_any_time() {
    let world = World::current(&["a", "b"]);
    let named = |name: &str, service, external| {
        let volume = VolumeSpec { literal_name: Some("orders".to_owned()), external, ..VolumeSpec::default() };
        DeploymentSpec { volumes: [(VolumeName::new("data").unwrap(), volume)].into(), ..spec(name, [("db", service)]) }
    };
    deploy(&world, named("old", with_placement(db(), hosts(&["b"])), false));
    world.commit(intent::delete(&world.view(), &deployment("old"), "local").unwrap().transaction).unwrap();
    world.settle();
    world.wait(100 * 86_400);
    deploy(&world, named("shop", db(), true));
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn each_replica_has_its_own_copy_and_a_choice_must_name_one() {
    let world = World::current(&["a", "b", "c", "d"]);
    deploy(&world, shop([("db", with_volume(service(3)))]));
    ["b", "c"].into_iter().for_each(|name| world.remove_node(name));
    assert_waits(&world, "has left the cluster");
    assert_eq!(choose(&world, &choice(Some("d"))), Err(ErrorCode::Usage));
    assert_eq!(choose(&world, &choice(Some("a"))), Err(ErrorCode::Conflict));
    choose(&world, &CopyChoice { instead_of: Some(intent::AbandonedCopy::Named("c".into())), ..choice(Some("d")) })
        .unwrap();
    assert_eq!(placed(&world), ["db a", "db b", "db d"]);
    assert_waits(&world, "has left the cluster");
}

#[test]
fn several_unassigned_copies_require_the_operator_to_choose_one() {
    let world = World::current(&["a", "b", "c"]);
    for host in ["b", "c"] {
        world.put(VolumeCopy { is_written: true, ..choice(Some(host)).selected.unwrap() });
    }
    deploy(&world, shop([("db", db())]));
    assert_waits(&world, "has data on b, c");
    choose(&world, &choice(Some("c"))).unwrap();
    assert_eq!(placed(&world), ["db c"]);
}

#[test]
fn remembered_data_nodes_become_records_and_are_not_revived() {
    let world = World::current(&["a", "b"]);
    let set_level = |feature_level| world.put(ClusterMeta { feature_level, ..cluster_meta() });
    set_level(ClusterMeta::ROLLOUTS_LEVEL);
    deploy(&world, shop([("db", db())]));
    deploy(&world, shop([("postgres", db())]));
    move_volume(&world, "a", "b").unwrap();
    deploy(&world, shop([("postgres", with_volume(service(0)))]));
    assert_eq!(world.view().count::<VolumeCopy>(), 0);
    set_level(ClusterMeta::VOLUME_COPIES_LEVEL);
    world.settle();
    deploy(&world, shop([("db", with_volume(service(0)))]));
    deploy(&world, shop([("db", db())]));
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_database_whose_node_is_gone_does_not_start_empty_before_the_level_has_risen() {
    let world = World::new(&["a", "b", "c"]);
    deploy(&world, shop([("db", db())]));
    world.put(RevisionCounter {
        data_nodes: BTreeMap::new(),
        ..world.view().get::<RevisionCounter>("shop").unwrap().clone()
    });
    world.remove_node("a");
    assert_waits(&world, "has left the cluster");
    world.put(ClusterMeta { feature_level: ClusterMeta::VOLUME_COPIES_LEVEL, ..cluster_meta() });
    assert_waits(&world, "has left the cluster");
    assert!(world.view().copy_on(VOLUME, node_id("a")).unwrap().is_written);
}

#[test]
fn a_service_that_may_leave_its_data_never_waits_and_may_come_back_to_it() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", ServiceSpec { reschedule: Reschedule::Always, ..db() })]));
    world.set_node("a", NodeState::Down);
    world.settle();
    world.set_node("a", NodeState::Ready);
    world.remove_node("b");
    world.settle();
    assert_eq!(placed(&world), ["db a"]);
}

/// Simulates a node reporting a volume that an earlier version left there.
fn leave_behind(world: &World, host: &str) {
    world.put(VolumeCopy { is_written: true, ..choice(Some(host)).selected.unwrap() });
}

#[test]
fn starting_empty_never_uses_an_unassigned_copy() {
    let ways: [fn(&World); 2] = [
        |world| operate(world, "a", NodeOperationKind::Drain, true),
        |world| {
            world.remove_node("a");
            choose(world, &choice(None)).unwrap();
        },
    ];
    for abandon in ways {
        let world = running();
        leave_behind(&world, "b");
        abandon(&world);
        world.settle();
        assert_eq!(placed(&world), ["db c"]);
    }
}

#[test]
fn neither_a_second_replica_nor_a_job_settles_which_copy_is_meant() {
    let world = World::current(&["a", "b", "c"]);
    ["b", "c"].into_iter().for_each(|host| leave_behind(&world, host));
    let migrate = ServiceSpec { job: Some(JobSpec { pre_deploy: true, ..JobSpec::default() }), replicas: 0, ..db() };
    deploy(&world, shop([("db", with_volume(service(2))), ("migrate", migrate)]));
    assert_waits(&world, "has data on b, c");
    assert_eq!(placed(&world), [""; 0]);
}

#[test]
fn the_only_copy_stays_that_of_the_first_replica_while_its_node_is_down() {
    let world = World::current(&["a", "b"]);
    leave_behind(&world, "b");
    world.set_node("b", NodeState::Down);
    deploy(&world, shop([("db", with_volume(service(2)))]));
    assert_eq!(world.ids("shop"), ["shop-db-1"]);
}

#[test]
fn a_move_unblocks_an_update_that_also_changes_hosts() {
    let world = running();
    deploy(&world, shop([("db", with_placement(with_image(db(), "db:2"), hosts(&["b"])))]));
    assert_waits(&world, "jaco volume move");
    move_volume(&world, "a", "b").unwrap();
    world.settle();
    assert_eq!((placed(&world), world.deployment("shop").status), (vec!["db b".to_owned()], DeploymentStatus::Active));
}

#[test]
fn a_stopped_writer_follows_a_forced_drain() {
    let world = running();
    for workers in [1, 0] {
        deploy(&world, shop([("db", db()), ("worker", with_volume(service(workers)))]));
    }
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    world.commit(Transaction::new("test").delete::<NodeOperation>(node_id("a").to_string()).clone()).unwrap();
    deploy(&world, shop([("db", db()), ("worker", db())]));
    assert_eq!(placed(&world), ["db b", "worker b"]);
}

#[test]
fn a_replica_that_was_placed_while_a_move_committed_follows_it() {
    let world = running();
    deploy(&world, shop([("db", with_volume(service(0)))]));
    world.apply(shop([("db", db())]));
    let planned_before = world.plan().transactions.remove(0);
    move_volume(&world, "a", "b").unwrap();
    world.commit(planned_before).unwrap();
    world.settle();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn two_renamed_services_keep_their_separate_copies() {
    let world = World::current(&["a", "b"]);
    for [first, second] in [["x", "y"], ["v", "u"]] {
        let pinned = |host| with_placement(db(), hosts(&[host]));
        world.apply(shop([(first, pinned("a")), (second, pinned("b"))]));
        world.plan_once();
        assert_ne!(world.reason("shop").as_deref(), Some("data_missing"));
        world.settle();
    }
    assert_eq!(placed(&world), ["u b", "v a"]);
}

#[test]
fn an_available_copy_in_use_cannot_be_abandoned_for_an_empty_one() {
    assert_eq!(choose(&running(), &choice(None)), Err(ErrorCode::Conflict));
}

#[test]
fn a_service_that_is_pinned_away_from_the_only_copy_waits_also_when_no_writer_is_known() {
    let world = World::current(&["a", "b", "c"]);
    let copy = VolumeCopy::new(VOLUME.to_owned(), node_id("a"), deployment("shop"), "data".to_owned());
    world.put(VolumeCopy { is_written: true, ..copy });
    world.apply(shop([("db", with_placement(db(), hosts(&["b"])))]));
    assert_waits(&world, "is on a, which is not in the service's `hosts`");
    assert!(placed(&world).is_empty());
}

#[test]
fn a_replica_that_starts_empty_on_its_node_stays_the_writer_there() {
    let world = running();
    let written = VolumeCopy { is_written: true, ..world.view().copy_on(VOLUME, node_id("a")).unwrap().clone() };
    world.put(written.clone());
    let start_empty = CopyChoice { absent_on: [node_id("a")].into(), ..choice(None) };
    world.commit(start_empty.plan(&world.view(), "local").unwrap().0).unwrap();
    assert_eq!(world.view().copy_on(VOLUME, node_id("a")), Some(&VolumeCopy { is_written: false, ..written }));
}

#[test]
fn a_replica_keeps_its_copy_when_its_host_is_allowed_again_before_it_has_left() {
    let world = World::current(&["a", "b"]);
    deploy(&world, shop([("db", with_volume(service(2)))]));
    world.set_node("b", NodeState::Unreachable);
    world.apply(shop([("db", with_placement(db(), hosts(&["b"])))]));
    world.plan_once();
    assert_eq!(world.replica("shop-db-0").hostname, host("a"));
    world.set_node("b", NodeState::Ready);
    deploy(&world, shop([("db", with_image(db(), "next"))]));
    assert_eq!((placed(&world), world.deployment("shop").status), (vec!["db a".to_owned()], DeploymentStatus::Active));
}

#[test]
fn starting_empty_ends_the_wait_for_a_volume_missing_from_an_excluded_host() {
    let world = running();
    world.apply(shop([("db", with_placement(db(), hosts(&["b"])))]));
    assert_waits(&world, "is on a, which");
    choose(&world, &CopyChoice { absent_on: [node_id("a")].into(), ..choice(None) }).unwrap();
    assert_eq!(placed(&world), ["db b"]);
}

#[test]
fn a_service_that_only_reads_goes_to_the_copy_that_was_brought_in_for_it() {
    let (world, mut reader) = (World::current(&["a", "b"]), db());
    let Some(Mount::Volume { read_only, .. }) = reader.container.mounts.first_mut() else { panic!("it has a volume") };
    *read_only = true;
    world.put(VolumeCopy { is_written: true, generation: 1, ..choice(Some("b")).selected.unwrap() });
    deploy(&world, shop([("web", reader)]));
    assert_eq!(placed(&world), ["web b"]);
}

#[test]
fn no_volume_moves_from_or_to_a_node_whose_data_is_not_accepted() {
    for restored_node in ["a", "b"] {
        let world = running();
        let record = jaco_types::NodeMark { data_waits: true, ..jaco_types::NodeMark::initial(node_id(restored_node)) };
        world.commit(Transaction::new("test").put(record).clone()).unwrap();
        let error = move_volume(&world, "a", "b").unwrap_err();
        assert!(error.message.contains(&format!("`jaco node accept-data {restored_node}`")), "{error:?}");
        let accepted = intent::accept_data(&world.view(), &node(restored_node).hostname, "local").unwrap();
        world.commit(accepted.unwrap()).unwrap();
        move_volume(&world, "a", "b").unwrap();
    }
}

#[test]
fn new_data_avoids_a_node_whose_data_is_not_accepted_and_old_data_stays_there() {
    let world = running();
    world.put(jaco_types::NodeMark { data_waits: true, ..jaco_types::NodeMark::initial(node_id("b")) });
    world.put(jaco_types::NodeMark { data_waits: true, ..jaco_types::NodeMark::initial(node_id("a")) });
    deploy(&world, shop([("db", with_volume(service(0)))]));
    deploy(&world, shop([("db", with_volume(service(2)))]));
    assert_eq!(placed(&world), ["db a", "db c"]);
}

#[test]
fn the_status_warns_about_a_second_copy_until_it_is_used_or_removed() {
    let world = running();
    let warning = || crate::unassigned_copy_warning(&world.view(), &shop([("db", db())])).unwrap_or_default();
    assert_eq!(warning(), "");
    world.put(VolumeCopy { is_written: true, ..choice(Some("b")).selected.unwrap() });
    world.settle();
    assert!(warning().contains("`jaco volume use shop/data --node b`"), "{}", warning());
    assert_eq!(placed(&world), ["db a"]);
    choose(&world, &choice(Some("b"))).unwrap();
    assert_eq!((warning(), placed(&world).concat()), (String::new(), "db b".to_owned()));
}

#[test]
fn a_forced_drain_is_undone_only_after_its_node_takes_replicas_again() {
    let world = running();
    operate(&world, "a", NodeOperationKind::Drain, true);
    world.settle();
    assert_eq!(choose(&world, &choice(Some("a"))), Err(ErrorCode::Conflict), "it would start empty on a third node");
    world.commit(intent::uncordon(&world.view(), &host("a"), "local").unwrap()).unwrap();
    world.report_ready("a");
    choose(&world, &choice(Some("a"))).unwrap();
    assert_eq!(placed(&world), ["db a"]);
}

#[test]
fn every_replica_of_a_large_service_has_its_record() {
    let world = World::current(&["a", "b", "c"]);
    deploy(&world, shop([("db", with_volume(service(600)))]));
    assert_eq!(world.view().copies_of(VOLUME).map(|copy| copy.writers.len()).sum::<usize>(), 600);
}
