//! Tests the problems that are derived from node health data, and how that data is collected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{BoxFuture, Store};
use jaco_types::{DeploymentRevision, ErrorCode, Node, ReplicaState, UserError};

use super::scene::{MINUTE, Scene, summary};
use crate::{DiskForecaster, ProblemDetector, RecentResponses, Selection, Sources};

const GIB: u64 = 1 << 30;

/// Two nodes each serve 100 requests every 10 s, and `a` fails `errors` of its requests.
fn serve(scene: &mut Scene, responses: &mut [RecentResponses; 2], seconds: u64, errors: u64) {
    for _ in 0..seconds / 10 {
        scene.pass(10_000);
        for (responses, (host, errors)) in responses.iter_mut().zip([("a", errors), ("b", 0)]) {
            responses.add("shop.test".into(), scene.facts.now_ms, 100, errors);
            let vitals = v1::Vitals { routes: responses.report(scene.facts.now_ms), ..Default::default() };
            scene.facts.vitals.insert(scene.node(host).id, vitals);
        }
    }
}

#[test]
fn a_route_fails_when_its_errors_last_and_not_after_a_burst() {
    let (mut scene, mut responses) = (Scene::new(), Default::default());
    serve(&mut scene, &mut responses, 60, 100);
    for _ in 0..36 {
        serve(&mut scene, &mut responses, 10, 1);
        assert_eq!(scene.summary(), "");
    }
    serve(&mut scene, &mut responses, 300, 9);
    assert_eq!(scene.summary(), "", "4.5 % of all");
    serve(&mut scene, &mut responses, 300, 0);
    let began_ms = scene.facts.now_ms + 10_000;
    serve(&mut scene, &mut responses, 600, 12);
    assert_eq!((scene.summary().as_str(), scene.all()[0].since_ms), ("!route_errors:shop.test", Some(began_ms)));
    scene.report("shop-web-0", ReplicaState::Failed, Some(ErrorCode::RestartExhausted));
    assert_eq!(scene.summary(), "!route_errors:shop.test < replicas_loop:shop/web, replicas_loop:shop/web");
    scene.report("shop-web-0", ReplicaState::Running, None);
    serve(&mut scene, &mut responses, 20, 0);
    assert_eq!(scene.summary(), "");
    assert!(responses[0].report(scene.facts.now_ms + 5 * MINUTE).is_empty());
}

#[test]
fn the_errors_of_a_service_without_replicas_are_expected() {
    let (mut scene, mut responses) = (Scene::new(), Default::default());
    let key = DeploymentRevision::key_of(&"shop".parse().unwrap(), 1);
    scene.change::<DeploymentRevision>(&key, |revision| {
        Arc::make_mut(&mut revision.spec).services.get_mut("web").unwrap().replicas = 0;
    });
    serve(&mut scene, &mut responses, 300, 100);
    assert_eq!(scene.summary(), "(route_errors:shop.test)");
}

#[test]
fn only_a_steadily_growing_disk_is_forecast_to_fill_up() {
    let mut scene = Scene::new();
    let mut with = |hour: [f32; 12], six_hours: [f32; 12], free_gib: u64| {
        let (mut watch, in_bytes) = (DiskForecaster::default(), |gib: f32| gib * GIB as f32);
        watch.update_rates([&hour.map(in_bytes), &six_hours.map(in_bytes)]);
        watch.report("/data".into(), free_gib * GIB, 100 * GIB, 7);
        let disks = vec![watch.report("/data".into(), free_gib * GIB, 100 * GIB, 8)];
        scene.facts.vitals.insert(scene.node("a").id, v1::Vitals { disks, ..Default::default() });
        assert!(scene.all().iter().all(|problem| problem.since_ms == Some(7)));
        String::from_iter(scene.all().into_iter().map(|problem| problem.what))
    };
    let (flat, rising) = ([5.0; 12], std::array::from_fn(|point| point as f32));
    assert_eq!(with(flat, rising, 19), "the disk that holds /data on a will be full within 10 h at the current rate");
    assert_eq!(with(flat, rising, 49), "");
    assert!(with(rising, [f32::NAN; 12], 49).contains("within 5 h"));
    let one_pull = std::array::from_fn(|point| if point < 5 { 1.0 } else { 40.0 + point as f32 / 100.0 });
    let come_and_go = std::array::from_fn(|point| (point % 3 * point) as f32);
    assert_eq!(with(one_pull, come_and_go, 3), "");
    assert_eq!(with(flat, flat, 1), "the disk that holds /data on a (107.4GB) is nearly full");
}

#[derive(Default)]
struct Others {
    queries: AtomicUsize,
    is_partitioned: AtomicBool,
}

impl Sources for Others {
    fn local_health(&self) -> v1::Vitals {
        v1::Vitals { disks: vec![Default::default()], ..Default::default() }
    }

    fn fetch_health<'a>(&'a self, node: &'a Node) -> BoxFuture<'a, Result<v1::Vitals, UserError>> {
        self.queries.fetch_add(1, Relaxed);
        let log_export = Some(v1::vitals::ExportFailure::default());
        let responses = node.hostname.as_str() == "b" && !self.is_partitioned.load(Relaxed);
        let response = responses.then(|| v1::Vitals { log_export, ..self.local_health() });
        Box::pin(std::future::ready(response.ok_or_else(|| UserError::new(ErrorCode::Unreachable, "no response"))))
    }

    fn no_quorum_for(&self) -> Option<Duration> {
        self.is_partitioned.load(Relaxed).then_some(Duration::from_secs(9))
    }
}

#[tokio::test(start_paused = true)]
async fn node_queries_are_cached_and_an_unresponsive_node_becomes_unseen() {
    let (scene, others) = (Scene::new(), Arc::new(Others::default()));
    let own = scene.node("a");
    let detector = ProblemDetector::new(own.id, own.hostname, scene.cluster.clock.clone(), others.clone());
    let detect = async || {
        let findings = detector.detect(&scene.cluster.store.view(), Selection::default()).await;
        format!(
            "{} | {}",
            summary(&findings.problems),
            String::from_iter(findings.unobserved_nodes.iter().map(|name| name.as_str()))
        )
    };
    assert_eq!([detect().await, detect().await], ["log_export:b | c"; 2]);
    assert_eq!(others.queries.load(Relaxed), 2);
    others.is_partitioned.store(true, Relaxed);
    tokio::time::advance(Duration::from_secs(30)).await;
    assert_eq!(detect().await, "!no_majority:a, log_export:b | c");
    tokio::time::advance(Duration::from_secs(31)).await;
    assert_eq!(detect().await, "!no_majority:a | bc");
}

#[tokio::test(start_paused = true)]
async fn the_status_of_a_deployment_queries_no_worker_that_it_does_not_concern() {
    let (scene, others) = (Scene::new(), Arc::new(Others::default()));
    let (own, worker) = (scene.node("a"), Node { role: jaco_types::NodeRole::Worker, ..scene.node("c") });
    scene.cluster.write(|all| _ = all.put(worker)).unwrap();
    let detector = ProblemDetector::new(own.id, own.hostname, scene.cluster.clock.clone(), others.clone());
    for (deployment, queries) in [(Some("elsewhere"), 1), (None, 2)] {
        detector.detect(&scene.cluster.store.view(), Selection { deployment, is_scoped: false }).await;
        assert_eq!(others.queries.load(Relaxed), queries);
    }
}

#[test]
fn limit_that_docker_ignores_is_a_problem_once_a_replica_on_the_node_sets_it() {
    let mut scene = Scene::new();
    for host in ["a", "b"] {
        let vitals = v1::Vitals { ignored_limits: vec!["memory".into()], ..Default::default() };
        scene.facts.vitals.insert(scene.node(host).id, vitals);
    }
    let limit = |resources: jaco_types::Resources| {
        let key = jaco_types::Stored::key(scene.cluster.store.view().list::<DeploymentRevision>().next().unwrap());
        scene.change(&key, |revision: &mut DeploymentRevision| {
            Arc::make_mut(&mut revision.spec).services.get_mut("web").unwrap().container.resources = resources;
        });
        scene.summary()
    };
    assert_eq!(limit(jaco_types::Resources { nano_cpus: Some(1), ..Default::default() }), "");
    assert!(limit(jaco_types::Resources { memory: Some(GIB), ..Default::default() }).contains("node_impaired"));
}
