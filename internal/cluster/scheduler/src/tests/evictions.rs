//! Tests that replicas leave a node that cannot serve, and that this is never worse than the fault.

use jaco_types::{
    DISK_PRESSURE_DETAIL, ENGINE_DETAIL, MESH_ISOLATED_DETAIL, PERMANENT_DETAIL, REPEATED_DETAIL, ReplaceOrder,
    Reschedule,
};

use super::moves::report_anonymous_volumes;
use super::unnamed::{reported, with_file};
use super::*;
use crate::Evictions;

/// A cluster and its leader's in-memory eviction state.
struct Led {
    world: World,
    evictions: Evictions,
    seconds: u64,
}

impl Led {
    fn running(nodes: &[&str], web: ServiceSpec) -> Led {
        let world = World::current(nodes);
        world.apply(spec("shop", [("web", web)]));
        world.settle();
        Led { world, evictions: Evictions::default(), seconds: 0 }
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
            for transaction in self.evictions.judge(&self.world.view(), TERM, Duration::from_secs(self.seconds)) {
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
fn a_replica_leaves_a_node_without_its_engine_but_not_for_a_restart_of_that() {
    for web in [service(1), stop_first(service(1))] {
        let mut led = Led::running(&THREE, web);
        for _restart in 0..3 {
            led.report("a", ENGINE_DETAIL, true);
            led.pass(19);
            led.report("a", ENGINE_DETAIL, false);
            led.pass(1);
        }
        assert_eq!(led.host(), "a");
        led.report("a", ENGINE_DETAIL, true);
        led.pass(21);
        assert_eq!((led.world.ids("shop").len(), led.host().as_str()), (1, "b"), "that node cannot report a stop");
        led.report("a", ENGINE_DETAIL, false);
        led.pass(20);
        assert_eq!(led.evicted(), 1, "a restarted daemon may not have found the fault yet");
        led.pass(1);
        assert_eq!((led.evicted(), led.host().as_str()), (0, "b"));
    }
}

#[test]
fn a_replica_leaves_an_isolated_node_start_first() {
    let mut led = Led::running(&THREE, service(1));
    led.report("a", MESH_ISOLATED_DETAIL, true);
    led.pass(11);
    assert_eq!(led.world.spread("shop"), [("a".to_owned(), 1), ("b".to_owned(), 1)].into());
    led.world.settle();
    assert_eq!(led.world.spread("shop"), [("b".to_owned(), 1)].into());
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
        let mut led = Led::running(&THREE, web.clone());
        let before = led.world.replicas("shop");
        led.report("a", MESH_ISOLATED_DETAIL, true);
        led.pass(60);
        assert_eq!((led.evicted(), led.world.replicas("shop")), (1, before));
        let revision = led.world.apply(spec("shop", [("web", with_image(web, "web:2"))]));
        led.world.settle();
        assert!(led.world.replicas("shop").iter().all(|replica| replica.revision == revision));
    }
}

#[test]
fn a_replica_leaves_only_a_volume_of_its_image_and_only_if_it_may_always_move() {
    for (reschedule, path, host) in
        [(Reschedule::Always, "/data", "b"), (Reschedule::Auto, "/data", "a"), (Reschedule::Always, "./app.db", "a")]
    {
        let mut led = Led::running(&THREE, ServiceSpec { reschedule, ..with_file(service(1)) });
        led.world.put(reported(1, "a", "web", path));
        report_anonymous_volumes(&led.world, "shop-web-0");
        let hosts = [true, false].map(|is_failing| {
            led.report("a", MESH_ISOLATED_DETAIL, is_failing);
            led.pass(21);
            led.world.settle();
            led.host()
        });
        assert_eq!(hosts, [host; 2], "{reschedule:?} {path}");
    }
}

#[test]
fn a_node_with_a_stalled_disk_keeps_its_replicas_but_not_one_that_it_has_not_learned_of() {
    let mut led = Led::running(&THREE, service(3));
    led.world.apply(spec("shop", [("web", service(4))]));
    led.world.plan_all();
    let host_of_new = |led: &Led| led.world.replica("shop-web-3").hostname.to_string();
    assert_eq!(host_of_new(&led), "a");
    led.report("a", jaco_types::DISK_STALLED_DETAIL, true);
    led.pass(60);
    assert_eq!((led.host(), host_of_new(&led)), ("a".to_owned(), "b".to_owned()));
}

#[test]
fn the_run_of_a_job_and_a_one_off_avoid_a_node_that_an_eviction_has_emptied() {
    let mut led = Led::running(&THREE, service(3));
    led.report("a", jaco_types::PACKET_LOSS_DETAIL, true);
    let view = led.world.view();
    let shop = view.active_spec(&deployment("shop")).unwrap();
    assert_eq!(intent::one_off_node(&view, shop, &service_name("tool"), &service(0)).unwrap(), node_id("b"));
    led.pass(11);
    led.world.settle();
    super::jobs::migrating(&led.world, "web:2", 3);
    assert_ne!(led.world.replica("shop-job-1").node, node_id("a"));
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
        let mut led = Led::running(&THREE, service(1));
        let db = with_placement(with_volume(service(1)), hosts(&["a"]));
        led.world.apply(spec("shop", [("db", db), ("web", web)]));
        led.world.settle();
        assert_eq!(led.host(), "a");
        led.report("a", detail, true);
        led.pass(60);
        assert_eq!((led.host().as_str(), led.world.replica("shop-web-0").waiting_on), (host, Vec::new()), "{detail}");
    }
}

#[test]
fn nothing_more_leaves_an_evicted_node_that_serves_again() {
    let mut led = Led::running(&THREE, service(1));
    let set_others = |led: &Led, is_full| ["b", "c"].map(|node| led.report(node, DISK_PRESSURE_DETAIL, is_full));
    set_others(&led, true);
    led.report("a", ENGINE_DETAIL, true);
    led.pass(21);
    led.report("a", ENGINE_DETAIL, false);
    set_others(&led, false);
    led.pass(1);
    assert_eq!((led.evicted(), led.host().as_str()), (1, "a"));
}

#[test]
fn a_deployment_is_pending_while_nobody_can_observe_its_replica() {
    let mut led = Led::running(&THREE, with_volume(service(1)));
    let statuses = [true, false].map(|is_failing| {
        led.report("a", ENGINE_DETAIL, is_failing);
        led.pass(1);
        led.world.view().get::<Deployment>("shop").unwrap().status
    });
    assert_eq!(statuses, [DeploymentStatus::Pending, DeploymentStatus::Active]);
}

#[test]
fn a_move_goes_on_to_a_third_node_if_its_target_is_evicted() {
    let mut led = Led::running(&["a", "b", "c", "d", "e"], service(1));
    led.report("a", MESH_ISOLATED_DETAIL, true);
    led.pass(11);
    led.report("b", ENGINE_DETAIL, true);
    led.pass(31);
    assert_eq!(led.host(), "c");
}

#[test]
fn an_exclusive_replica_moves_only_after_its_node_has_reported_the_stop() {
    let exclusive = ServiceSpec { exclusive: true, ..service(1) };
    let mut led = Led::running(&THREE, exclusive.clone());
    led.report("a", ENGINE_DETAIL, true);
    led.pass(120);
    assert_eq!((led.evicted(), led.host().as_str()), (1, "a"), "with live-restore its container still runs");

    let mut led = Led::running(&THREE, exclusive);
    led.report("a", MESH_ISOLATED_DETAIL, true);
    led.pass(120);
    assert!(led.world.ids("shop").is_empty());
    led.world.settle();
    assert_eq!(led.host(), "b");
}

#[test]
fn a_fault_of_half_of_the_nodes_evicts_none_and_others_are_evicted_one_at_a_time() {
    let evicted_after = |nodes: &[&str], failing: &[&str], seconds| {
        let mut led = Led::running(nodes, service(5));
        failing.iter().for_each(|node| led.report(node, MESH_ISOLATED_DETAIL, true));
        led.pass(seconds);
        led.evicted()
    };
    assert_eq!(evicted_after(&["a", "b"], &["a"], 100), 0);
    assert_eq!(evicted_after(&THREE, &["a", "b"], 100), 0);
    assert_eq!([40, 41].map(|seconds| evicted_after(&["a", "b", "c", "d", "e"], &["a", "b"], seconds)), [1, 2]);
}

#[test]
fn the_node_that_recovers_last_from_a_shared_fault_gets_the_whole_wait() {
    let mut led = Led::running(&THREE, service(3));
    THREE.iter().for_each(|node| led.report(node, ENGINE_DETAIL, true));
    led.pass(60);
    ["a", "b"].iter().for_each(|node| led.report(node, ENGINE_DETAIL, false));
    let evicted = [19, 2].map(|seconds| {
        led.pass(seconds);
        led.evicted()
    });
    assert_eq!(evicted, [0, 1]);
}

#[test]
fn nothing_is_evicted_while_an_older_leader_could_take_over() {
    let mut led = Led::running(&THREE, service(1));
    led.world.put(ClusterMeta { feature_level: ClusterMeta::CONDITIONS_LEVEL - 1, ..cluster_meta() });
    led.report("a", ENGINE_DETAIL, true);
    led.pass(60);
    assert_eq!(led.evicted(), 0);
}

#[test]
fn replicas_stop_returning_to_a_node_that_fails_again_and_again() {
    let mut led = Led::running(&THREE, service(3));
    let returns = [(); 5].map(|()| {
        for is_failing in [true, false] {
            led.report("a", MESH_ISOLATED_DETAIL, is_failing);
            led.pass(45);
            led.world.settle();
        }
        led.world.spread("shop").contains_key("a")
    });
    assert_eq!(returns, [true, true, false, false, false]);
}

#[test]
fn a_node_with_a_full_disk_keeps_its_replicas_and_gets_only_those_that_can_go_nowhere_else() {
    let mut led = Led::running(&THREE, service(1));
    led.report("a", DISK_PRESSURE_DETAIL, true);
    led.pass(60);
    let pinned = with_placement(service(1), hosts(&["a"]));
    led.world.apply(spec("shop", [("web", service(1)), ("more", service(4)), ("pinned", pinned)]));
    led.world.settle();
    assert_eq!((led.host().as_str(), led.world.spread("shop")["a"]), ("a", 2));
}

#[test]
fn a_replica_that_cannot_be_created_is_tried_on_two_more_nodes() {
    for web in [service(1), stop_first(service(1))] {
        let led = Led::running(&["a", "b", "c", "d"], web);
        led.fail_to_create(&[PERMANENT_DETAIL]);
        assert_eq!(led.host(), "a", "a bad image");
        let hosts = [(); 4].map(|()| {
            led.fail_to_create(&[]);
            led.host()
        });
        assert_eq!(hosts, ["b", "c", "c", "c"]);
    }
}

#[test]
fn levelling_brings_no_replica_back_to_a_node_that_could_not_create_it() {
    let led = Led::running(&THREE, service(3));
    led.fail_to_create(&[]);
    led.world.settle();
    assert!(!led.world.spread("shop").contains_key("a"));
}

#[test]
fn an_eviction_goes_on_to_another_node_if_the_first_cannot_create_the_container() {
    let mut led = Led::running(&THREE, service(1));
    led.report("a", MESH_ISOLATED_DETAIL, true);
    led.pass(11);
    led.fail_to_create(&[]);
    led.world.settle();
    assert_eq!(led.world.spread("shop"), [("c".to_owned(), 1)].into());
}
