//! Tests the preview lifecycle: the limit on their number, sleeping, expiry and cleanup.

use super::*;
use crate::previews::{clean_up_previews, confine, record_cleared, record_empty};
use crate::{Autoscaler, Requests, Usage};

const NAME: &str = "shop--pr-1";
const HOUR_MS: u64 = 3_600_000;

/// Returns a spec with a routed `web` and a `db` with a volume.
fn shop(name: &str) -> DeploymentSpec {
    let web = with_dependency(service(3), "db", DependencyCondition::Healthy, true);
    let route = RouteSpec {
        domain: Domain::new("shop.test").unwrap(),
        path: String::new(),
        service: service_name("web"),
        port: 80,
        tls: RouteTls::Auto,
        strip_path: false,
        options: Default::default(),
    };
    let volumes = [(VolumeName::new("data").unwrap(), VolumeSpec::default())].into();
    DeploymentSpec { routes: vec![route], volumes, ..spec(name, [("web", web), ("db", with_volume(service(1)))]) }
}

fn confined(world: &World, mut spec: DeploymentSpec) -> DeploymentSpec {
    confine(&world.view(), &mut spec, Some(HOUR_MS)).unwrap();
    spec
}

fn with_preview() -> World {
    let world = World::current(&["a", "b"]);
    world.apply(shop("shop"));
    world.apply(confined(&world, shop(NAME)));
    world.settle();
    world
}

/// Runs one pass of a leader whose clock is ahead by `ahead_ms`.
fn pass(world: &World, ahead_ms: u64) {
    for transaction in clean_up_previews(&world.view(), TERM, world.clock.now_ms() + ahead_ms) {
        world.commit(transaction).unwrap();
    }
    world.settle();
}

fn record(world: &World) -> Option<Preview> {
    world.view().preview(&deployment(NAME)).cloned()
}

fn copies(world: &World, name: &str) -> Vec<VolumeCopy> {
    world.view().list::<VolumeCopy>().filter(|copy| copy.deployment.as_str() == name).cloned().collect()
}

#[test]
fn a_preview_that_is_confined_to_workers_never_runs_on_a_manager() {
    let world = World::current(&["a", "b"]);
    world.apply(shop("shop"));
    let unconfined = confined(&world, shop(NAME));
    let preview_rules = Some(Box::new(PreviewRules { node_role: Some(NodeRole::Worker), ..PreviewRules::default() }));
    world.apply(DeploymentSpec { preview_rules, ..shop("shop") });
    let refused = intent::apply(&world.view(), &World::request(unconfined)).err().unwrap();
    assert!(refused.message.contains("node_role"), "{refused}");

    let mut branch = shop(NAME);
    branch
        .services
        .values_mut()
        .for_each(|own| own.node_rules.constraints.push(Constraint::on_role(NodeRole::Manager)));
    let mut preview = confined(&world, branch);
    assert_eq!(intent::adjust_role_constraints(&world.view(), &mut preview), None);
    world.apply(preview);
    let nodes = || {
        world.settle();
        std::collections::BTreeSet::from_iter(world.view().replicas_of(&deployment(NAME)).map(|replica| replica.node))
    };
    assert_eq!(nodes(), [].into());
    let node = world.view().get::<Node>(&node_id("b").to_string()).unwrap().clone();
    world.put(Node { role: NodeRole::Worker, ..node });
    assert_eq!(nodes(), [node_id("b")].into());
}

#[test]
fn of_twenty_applies_at_once_only_as_many_as_the_limit_succeed() {
    let world = World::current(&["a"]);
    let preview_rules = Some(Box::new(PreviewRules { max: 3, ..PreviewRules::default() }));
    world.apply(DeploymentSpec { preview_rules, ..shop("shop") });
    let requests = Vec::from_iter((0..20).map(|n| World::request(confined(&world, shop(&format!("shop--pr-{n}"))))));
    for _ in 0..5 {
        let view = world.view();
        let waiting = requests.iter().filter(|request| view.preview(&request.spec.name).is_none());
        for applied in waiting.filter_map(|request| intent::apply(&view, request).ok()) {
            drop(world.commit(applied.transaction));
        }
    }
    assert_eq!((world.view().count::<Preview>(), world.view().count::<Deployment>()), (3, 4));
}

#[test]
fn a_preview_expires_by_the_clusters_time_after_its_last_apply() {
    let world = with_preview();
    pass(&world, 9 * HOUR_MS);
    assert!(!record(&world).unwrap().has_ended, "the leader's clock alone has decided");
    world.wait(3000);
    let again = ApplyRequest { now_ms: world.clock.now_ms(), ..World::request(confined(&world, shop(NAME))) };
    world.commit(intent::apply(&world.view(), &again).unwrap().transaction).unwrap();
    world.wait(3000);
    (0..2).for_each(|_| pass(&world, 0));
    assert!(!record(&world).unwrap().has_ended);
    world.wait(4000);
    (0..2).for_each(|_| pass(&world, 0));
    assert!(record(&world).unwrap().has_ended && world.replicas(NAME).is_empty());
    assert_eq!((world.audited("preview_expired").len(), world.replicas("shop").len()), (1, 4));
}

#[test]
fn a_name_is_free_again_only_when_its_data_is_gone() {
    for is_node_removed in [false, true] {
        let world = with_preview();
        let [data] = copies(&world, NAME).try_into().unwrap();
        let (data_node, other) = if data.node == node_id("a") { ("a", "b") } else { ("b", "a") };
        world.commit(intent::delete(&world.view(), &deployment(NAME), "local").unwrap().transaction).unwrap();
        world.settle();
        assert!(
            world.view().is_data_of_ended_preview(&data)
                && !world.view().is_data_of_ended_preview(&copies(&world, "shop")[0])
        );
        let clear =
            |node| world.commit(record_cleared(&world.view(), &record(&world).unwrap(), node_id(node)).unwrap());
        clear(other).unwrap();
        world.set_node(data_node, NodeState::Down);
        pass(&world, 0);
        assert_eq!(world.try_apply(confined(&world, shop(NAME))).unwrap_err().code, ErrorCode::Conflict);

        if is_node_removed {
            world.remove_node(data_node);
        } else {
            world.set_node(data_node, NodeState::Ready);
            world
                .commit(intent::delete_copy_record(&world.view(), &data.volume, data.node, "system").unwrap())
                .unwrap();
            pass(&world, 0);
            assert!(record(&world).is_some(), "the node may have a volume without a record");
            clear(data_node).unwrap();
        }
        pass(&world, 0);
        assert!(record(&world).is_none() && copies(&world, NAME).is_empty() && copies(&world, "shop").len() == 1);
        world.apply(confined(&world, shop(NAME)));
        world.settle();
        assert_eq!(world.view().get::<Deployment>(NAME).unwrap().status, DeploymentStatus::Active);
    }
}

#[test]
fn a_preview_starts_on_a_node_only_when_that_has_found_no_data_under_its_name() {
    let world = World::current(&["a", "b"]);
    world.apply(shop("shop"));
    let unconfirmed = ApplyRequest { nodes_without_data: [].into(), ..World::request(confined(&world, shop(NAME))) };
    world.commit(intent::apply(&world.view(), &unconfirmed).unwrap().transaction).unwrap();
    world.settle();
    assert!(world.replicas(NAME).is_empty() && copies(&world, NAME).is_empty());

    world.commit(record_empty(&world.view(), &deployment(NAME), node_id("b")).unwrap()).unwrap();
    world.settle();
    assert_eq!(Vec::from_iter(world.replicas(NAME).iter().map(|replica| replica.node)), [node_id("b"); 2]);
}

#[test]
fn all_services_of_a_preview_sleep_and_wake_together() {
    let (world, mut autoscaler, mut changes) = (with_preview(), Autoscaler::default(), Vec::new());
    let data = copies(&world, NAME);
    for second in 0..1500 {
        let per_second = if (1000..1100).contains(&second) { 1.0 } else { 0.0 };
        let requests = [(format!("{NAME}/web"), Requests { per_second, in_flight: 0 })].into();
        let usage = Usage { requests, ..Usage::default() };
        for transaction in autoscaler.pass(&world.view(), TERM, Duration::from_secs(second), &usage) {
            world.commit(transaction).unwrap();
            world.settle();
            changes.push((second, world.replicas(NAME).len()));
        }
    }
    assert_eq!(changes, [(300, 0), (1000, 2), (1400, 0)]);
    assert_eq!(copies(&world, NAME), data);
}

#[test]
fn a_job_wakes_a_preview() {
    let (world, mut autoscaler, mut spec) = (with_preview(), Autoscaler::default(), shop(NAME));
    let seed = ServiceSpec {
        job: Some(JobSpec::default()),
        ..with_dependency(service(0), "db", DependencyCondition::Healthy, true)
    };
    spec.services.insert(service_name("seed"), seed);
    world.apply(confined(&world, spec));
    world.settle();
    let mut scale = |second| {
        for transaction in autoscaler.pass(&world.view(), TERM, Duration::from_secs(second), &Usage::default()) {
            world.commit(transaction).unwrap();
        }
        world.view().get::<Deployment>(NAME).unwrap().autoscaled.get("db").copied()
    };
    assert_eq!([scale(0), scale(300)], [None, Some(0)]);
    world.settle();
    let run = intent::run_job(
        &world.view(),
        &deployment(NAME),
        &service_name("seed"),
        &Requester::local(),
        world.clock.now_ms(),
    );
    world.commit(run.unwrap()).unwrap();
    world.plan_all();
    assert!(world.replicas(NAME).iter().all(|replica| !replica.is_run()), "it has not waited for the database");
    world.settle();
    assert!(world.replicas(NAME).iter().any(ReplicaDesired::is_run));
    assert_eq!([scale(301), scale(900)], [None, None]);
}

#[test]
fn a_preview_that_no_request_would_wake_never_sleeps() {
    let world = with_preview();
    let changes: [fn(&mut DeploymentSpec); 3] = [
        |spec| spec.routes.clear(),
        |spec| spec.routes[0].tls = RouteTls::Passthrough,
        |spec| spec.services.get_mut("web").unwrap().restart = RestartMode::No,
    ];
    for change in changes {
        let mut spec = shop(NAME);
        change(&mut spec);
        assert!(confined(&world, spec).services.values().all(|service| service.autoscale.is_none()));
    }
}

#[test]
fn no_backup_restore_is_suggested_for_a_preview_whose_node_has_left() {
    let world = with_preview();
    world.put(jaco_testkit::backup_settings("/backups"));
    for (name, is_backed_up) in [("shop", true), (NAME, false)] {
        let replica = world.replica(&format!("{name}-db-0"));
        copies(&world, name).into_iter().for_each(|copy| world.put(VolumeCopy { is_written: true, ..copy }));
        let advice = crate::data::lost_data(&world.view(), &replica).unwrap();
        assert_eq!(advice.contains("restore --missing"), is_backed_up, "{advice}");
    }
}
