//! Tests that replicas leave a node that cannot serve, and that this is never worse than the fault.

use jaco_types::{
    DISK_PRESSURE_DETAIL, ENGINE_DETAIL, MESH_ISOLATED_DETAIL, PERMANENT_DETAIL, REPEATED_DETAIL, ReplaceOrder,
    Reschedule,
};

use super::anonymous::{reported, with_file};
use super::moves::report_anonymous_volumes;
use super::*;
use crate::Evictions;

/// A cluster and its leader's in-memory eviction state.
struct Fixture {
    world: World,
    evictions: Evictions,
    seconds: u64,
}

impl Fixture {
    fn running(nodes: &[&str], web: ServiceSpec) -> Fixture {
        let world = World::current(nodes);
        world.apply(spec("shop", [("web", web)]));
        world.settle();
        Fixture { world, evictions: Evictions::default(), seconds: 0 }
    }

    fn report(&self, node: &str, detail: &str, is_present: bool) {
        let mut status = self.world.view().get::<NodeStatus>(&node_id(node).to_string()).unwrap().clone();
        status.details.retain(|key, _| key != detail);
        status.details.extend(is_present.then(|| (detail.to_owned(), String::new())));
        self.world.put(status);
    }

    /// Runs the leader for this many seconds, during which no node reports anything.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.seconds += 1;
            for transaction in self.evictions.evaluate(&self.world.view(), TERM, Duration::from_secs(self.seconds)) {
                self.world.commit(transaction).unwrap();
            }
            self.world.wait(1);
        }
    }

    fn evicted(&self) -> usize {
        self.world.view().list::<NodeStatus>().filter(|status| status.is_evicted()).count()
    }

    fn host(&self) -> String {
        self.world.replica("shop-web-0").hostname.to_string()
    }

    fn fail_to_create(&self, details: &[&str]) {
        let failed = observation(&self.world.replica("shop-web-0"), ReplicaState::Failed, Some(ErrorCode::DockerError));
        let details =
            details.iter().chain([&REPEATED_DETAIL]).map(|key| ((*key).to_owned(), "true".to_owned())).collect();
        self.world.put(ReplicaObserved { started_at_ms: None, details, ..failed });
        self.world.plan_all();
    }
}

const THREE: [&str; 3] = ["a", "b", "c"];

fn stop_first(mut web: ServiceSpec) -> ServiceSpec {
    web.update_config.order = Some(ReplaceOrder::StopFirst);
    web
}

#[test]
fn a_replica_is_evicted_for_a_docker_outage_but_not_for_a_docker_restart() {
    for web in [service(1), stop_first(service(1))] {
        let mut fixture = Fixture::running(&THREE, web);
        for _restart in 0..3 {
            fixture.report("a", ENGINE_DETAIL, true);
            fixture.pass(19);
            fixture.report("a", ENGINE_DETAIL, false);
            fixture.pass(1);
        }
        assert_eq!(fixture.host(), "a");
        fixture.report("a", ENGINE_DETAIL, true);
        fixture.pass(21);
        assert_eq!(
            (fixture.world.ids("shop").len(), fixture.host().as_str()),
            (1, "b"),
            "that node cannot report a stop"
        );
        fixture.report("a", ENGINE_DETAIL, false);
        fixture.pass(20);
        assert_eq!(fixture.evicted(), 1, "a restarted daemon may not have found the fault yet");
        fixture.pass(1);
        assert_eq!((fixture.evicted(), fixture.host().as_str()), (0, "b"));
    }
}

#[test]
fn a_replica_leaves_an_isolated_node_start_first() {
    let mut fixture = Fixture::running(&THREE, service(1));
    fixture.report("a", MESH_ISOLATED_DETAIL, true);
    fixture.pass(11);
    assert_eq!(fixture.world.spread("shop"), [("a".to_owned(), 1), ("b".to_owned(), 1)].into());
    fixture.world.settle();
    assert_eq!(fixture.world.spread("shop"), [("b".to_owned(), 1)].into());
}

#[test]
fn data_and_pinned_replicas_stay_and_can_still_be_changed() {
    for web in [
        with_volume(service(1)),
        ServiceSpec { reschedule: Reschedule::Always, ..with_volume(service(1)) },
        with_placement(service(1), hosts(&["a"])),
        with_placement(service(1), Placement::Global),
        ServiceSpec { reschedule: Reschedule::Never, ..service(1) },
    ] {
        let mut fixture = Fixture::running(&THREE, web.clone());
        let before = fixture.world.replicas("shop");
        fixture.report("a", MESH_ISOLATED_DETAIL, true);
        fixture.pass(60);
        assert_eq!((fixture.evicted(), fixture.world.replicas("shop")), (1, before));
        let revision = fixture.world.apply(spec("shop", [("web", with_image(web, "web:2"))]));
        fixture.world.settle();
        assert!(fixture.world.replicas("shop").iter().all(|replica| replica.revision == revision));
    }
}

#[test]
fn a_replica_leaves_only_a_volume_of_its_image_and_only_if_it_may_always_move() {
    for (reschedule, path, host) in
        [(Reschedule::Always, "/data", "b"), (Reschedule::Auto, "/data", "a"), (Reschedule::Always, "./app.db", "a")]
    {
        let mut fixture = Fixture::running(&THREE, ServiceSpec { reschedule, ..with_file(service(1)) });
        fixture.world.put(reported(1, "a", "web", path));
        report_anonymous_volumes(&fixture.world, "shop-web-0");
        let hosts = [true, false].map(|is_failing| {
            fixture.report("a", MESH_ISOLATED_DETAIL, is_failing);
            fixture.pass(21);
            fixture.world.settle();
            fixture.host()
        });
        assert_eq!(hosts, [host; 2], "{reschedule:?} {path}");
    }
}

#[test]
fn a_node_with_a_stalled_disk_keeps_its_replicas_but_not_one_that_it_has_not_learned_of() {
    let mut fixture = Fixture::running(&THREE, service(3));
    fixture.world.apply(spec("shop", [("web", service(4))]));
    fixture.world.plan_all();
    let host_of_new = |fixture: &Fixture| fixture.world.replica("shop-web-3").hostname.to_string();
    assert_eq!(host_of_new(&fixture), "a");
    fixture.report("a", DISK_PRESSURE_DETAIL, true);
    fixture.world.plan_all();
    fixture.report("a", jaco_types::DISK_STALLED_DETAIL, true);
    fixture.pass(60);
    assert_eq!((fixture.host(), host_of_new(&fixture)), ("a".to_owned(), "b".to_owned()));
}

#[test]
fn a_node_under_memory_pressure_keeps_its_replicas_but_gets_no_new_one() {
    let mut fixture = Fixture::running(&THREE, service(3));
    fixture.report("a", jaco_types::MEMORY_PRESSURE_DETAIL, true);
    fixture.pass(60);
    fixture.world.apply(spec("shop", [("web", service(4))]));
    fixture.world.plan_all();
    assert_eq!((fixture.host().as_str(), fixture.world.replica("shop-web-3").hostname.as_str()), ("a", "b"));
}

#[test]
fn replicas_are_evicted_to_nodes_under_memory_pressure_if_there_are_no_others() {
    let mut fixture = Fixture::running(&THREE, service(1));
    for node in ["b", "c"] {
        fixture.report(node, jaco_types::MEMORY_PRESSURE_DETAIL, true);
    }
    fixture.report("a", ENGINE_DETAIL, true);
    fixture.pass(60);
    assert_eq!(fixture.host(), "b");
}

#[test]
fn the_run_of_a_job_and_a_one_off_avoid_a_node_that_an_eviction_has_emptied() {
    let mut fixture = Fixture::running(&THREE, service(3));
    fixture.report("a", jaco_types::PACKET_LOSS_DETAIL, true);
    let view = fixture.world.view();
    let shop = view.active_spec(&deployment("shop")).unwrap();
    assert_eq!(intent::one_off_node(&view, shop, &service_name("tool"), &service(0)).unwrap(), node_id("b"));
    fixture.pass(11);
    fixture.world.settle();
    super::jobs::migrating(&fixture.world, "web:2", 3);
    assert_ne!(fixture.world.replica("shop-job-1").node, node_id("a"));
}

#[test]
fn a_replica_stays_with_a_database_that_only_it_can_reach_and_does_not_wait_for_one_that_has_failed() {
    let dependent = || with_dependency(service(1), "db", DependencyCondition::Healthy, true);
    for (detail, web, host) in [
        (MESH_ISOLATED_DETAIL, dependent(), "a"),
        (MESH_ISOLATED_DETAIL, service(2), "a"),
        (MESH_ISOLATED_DETAIL, service(1), "b"),
        (ENGINE_DETAIL, dependent(), "b"),
    ] {
        let mut fixture = Fixture::running(&THREE, service(1));
        let db = with_placement(with_volume(service(1)), hosts(&["a"]));
        fixture.world.apply(spec("shop", [("db", db), ("web", web)]));
        fixture.world.settle();
        assert_eq!(fixture.host(), "a");
        fixture.report("a", detail, true);
        fixture.pass(60);
        assert_eq!(
            (fixture.host().as_str(), fixture.world.replica("shop-web-0").waiting_on),
            (host, Vec::new()),
            "{detail}"
        );
    }
}

#[test]
fn nothing_more_leaves_an_evicted_node_that_serves_again() {
    let mut fixture = Fixture::running(&THREE, service(1));
    let set_others =
        |fixture: &Fixture, is_full| ["b", "c"].map(|node| fixture.report(node, DISK_PRESSURE_DETAIL, is_full));
    set_others(&fixture, true);
    fixture.report("a", ENGINE_DETAIL, true);
    fixture.pass(21);
    fixture.report("a", ENGINE_DETAIL, false);
    set_others(&fixture, false);
    fixture.pass(1);
    assert_eq!((fixture.evicted(), fixture.host().as_str()), (1, "a"));
}

#[test]
fn a_deployment_is_pending_while_nobody_can_observe_its_replica() {
    let mut fixture = Fixture::running(&THREE, with_volume(service(1)));
    let statuses = [true, false].map(|is_failing| {
        fixture.report("a", ENGINE_DETAIL, is_failing);
        fixture.pass(1);
        fixture.world.view().get::<Deployment>("shop").unwrap().status
    });
    assert_eq!(statuses, [DeploymentStatus::Pending, DeploymentStatus::Active]);
}

#[test]
fn a_move_goes_on_to_a_third_node_if_its_target_is_evicted() {
    let mut fixture = Fixture::running(&["a", "b", "c", "d", "e"], service(1));
    fixture.report("a", MESH_ISOLATED_DETAIL, true);
    fixture.pass(11);
    fixture.report("b", ENGINE_DETAIL, true);
    fixture.pass(31);
    assert_eq!(fixture.host(), "c");
}

#[test]
fn an_exclusive_replica_moves_only_after_its_node_has_reported_the_stop() {
    let exclusive = ServiceSpec { exclusive: true, ..service(1) };
    let mut fixture = Fixture::running(&THREE, exclusive.clone());
    fixture.report("a", ENGINE_DETAIL, true);
    fixture.pass(120);
    assert_eq!((fixture.evicted(), fixture.host().as_str()), (1, "a"), "with live-restore its container still runs");

    let mut fixture = Fixture::running(&THREE, exclusive);
    fixture.report("a", MESH_ISOLATED_DETAIL, true);
    fixture.pass(120);
    assert!(fixture.world.ids("shop").is_empty());
    fixture.world.settle();
    assert_eq!(fixture.host(), "b");
}

#[test]
fn a_fault_of_half_of_the_nodes_evicts_none_and_others_are_evicted_one_at_a_time() {
    let evicted_after = |nodes: &[&str], failing: &[&str], seconds| {
        let mut fixture = Fixture::running(nodes, service(5));
        failing.iter().for_each(|node| fixture.report(node, MESH_ISOLATED_DETAIL, true));
        fixture.pass(seconds);
        fixture.evicted()
    };
    assert_eq!(evicted_after(&["a", "b"], &["a"], 100), 0);
    assert_eq!(evicted_after(&THREE, &["a", "b"], 100), 0);
    assert_eq!([40, 41].map(|seconds| evicted_after(&["a", "b", "c", "d", "e"], &["a", "b"], seconds)), [1, 2]);
}

#[test]
fn the_last_node_to_recover_from_a_shared_fault_gets_the_full_timeout() {
    let mut fixture = Fixture::running(&THREE, service(3));
    THREE.iter().for_each(|node| fixture.report(node, ENGINE_DETAIL, true));
    fixture.pass(60);
    ["a", "b"].iter().for_each(|node| fixture.report(node, ENGINE_DETAIL, false));
    let evicted = [19, 2].map(|seconds| {
        fixture.pass(seconds);
        fixture.evicted()
    });
    assert_eq!(evicted, [0, 1]);
}

#[test]
fn nothing_is_evicted_while_an_older_leader_could_take_over() {
    let mut fixture = Fixture::running(&THREE, service(1));
    fixture.world.put(ClusterMeta { feature_level: ClusterMeta::CONDITIONS_LEVEL - 1, ..cluster_meta() });
    fixture.report("a", ENGINE_DETAIL, true);
    fixture.pass(60);
    assert_eq!(fixture.evicted(), 0);
}

#[test]
fn replicas_stop_returning_to_a_node_that_fails_again_and_again() {
    let mut fixture = Fixture::running(&THREE, service(3));
    let returns = [(); 5].map(|()| {
        for is_failing in [true, false] {
            fixture.report("a", MESH_ISOLATED_DETAIL, is_failing);
            fixture.pass(45);
            fixture.world.settle();
        }
        fixture.world.spread("shop").contains_key("a")
    });
    assert_eq!(returns, [true, true, false, false, false]);
}

#[test]
fn a_node_with_a_full_disk_keeps_its_replicas_and_gets_only_those_that_can_go_nowhere_else() {
    let mut fixture = Fixture::running(&THREE, service(1));
    fixture.report("a", DISK_PRESSURE_DETAIL, true);
    fixture.pass(60);
    let pinned = with_placement(service(1), hosts(&["a"]));
    fixture.world.apply(spec("shop", [("web", service(1)), ("more", service(4)), ("pinned", pinned)]));
    fixture.world.settle();
    assert_eq!((fixture.host().as_str(), fixture.world.spread("shop")["a"]), ("a", 2));
}

#[test]
fn a_replica_that_cannot_be_created_is_tried_on_two_more_nodes() {
    for web in [service(1), stop_first(service(1))] {
        let fixture = Fixture::running(&["a", "b", "c", "d"], web);
        fixture.fail_to_create(&[PERMANENT_DETAIL]);
        assert_eq!(fixture.host(), "a", "a bad image");
        let hosts = [(); 4].map(|()| {
            fixture.fail_to_create(&[]);
            fixture.host()
        });
        assert_eq!(hosts, ["b", "c", "c", "c"]);
    }
}

#[test]
fn rebalancing_returns_no_replica_to_a_node_that_could_not_create_it() {
    let fixture = Fixture::running(&THREE, service(3));
    fixture.fail_to_create(&[]);
    fixture.world.settle();
    assert!(!fixture.world.spread("shop").contains_key("a"));
}

#[test]
fn an_eviction_goes_on_to_another_node_if_the_first_cannot_create_the_container() {
    let mut fixture = Fixture::running(&THREE, service(1));
    fixture.report("a", MESH_ISOLATED_DETAIL, true);
    fixture.pass(11);
    fixture.fail_to_create(&[]);
    fixture.world.settle();
    assert_eq!(fixture.world.spread("shop"), [("c".to_owned(), 1)].into());
}
