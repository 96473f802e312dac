//! Tests node, certificate and backup problems, and which problems a caller can select.

use jaco_state::Store;
use jaco_testkit::backup_settings;
use jaco_types::{
    BackupFailure, BackupResult, BackupSettings, BackupSubject, CLUSTER_KEY, CustomCertificate, EncryptedValue,
    ErrorCode, IssuedCertificate, NodeOperation, NodeOperationKind, NodeState, ReplicaDesired, ReplicaState, Route,
    RouteTls,
};

use super::scene::{MINUTE, Scene, summary};
use crate::{Selection, find};

fn drain(scene: &Scene, host: &str) {
    let operation = NodeOperation {
        node: scene.node(host).id,
        kind: NodeOperationKind::Drain,
        force: false,
        requested_by: "local".into(),
        requested_at_ms: 0,
        replicas: Vec::new(),
        migrated: Vec::new(),
        dropped: Vec::new(),
        timed_out: false,
        is_reboot: false,
    };
    scene.write(|transaction| _ = transaction.put(operation));
}

#[test]
fn dead_node_is_the_root_cause_of_its_symptoms_and_a_short_outage_is_expected() {
    let scene = Scene::new();
    scene.set_state("c", NodeState::Unreachable);
    assert_eq!(scene.summary(), "(node_down:c), (replicas_missing:shop/db)");
    scene.set_state("c", NodeState::Down);
    assert_eq!(scene.summary(), "!node_down:c, !replicas_missing:shop/db < node_down:c");
    let [node, service, ..] = &scene.all()[..] else { panic!("too few") };
    assert_eq!([node.since_ms, service.since_ms], [Some(scene.facts.now_ms); 2]);
    assert_eq!(service.what, "shop/db has 0 of 1 replicas: c is not responding");
    scene.set_detail("a", "mesh_peers", "no response from b");
    assert!(scene.summary().ends_with(", node_impaired:a"), "a dead node hides no broken tunnel between others");
}

#[test]
fn the_advice_for_a_dead_node_names_the_backups_before_its_removal() {
    let scene = Scene::new();
    scene.set_state("c", NodeState::Down);
    let advice = || scene.all().into_iter().find(|problem| problem.subject == "c").unwrap().advice;
    let data = jaco_types::VolumeCopy::new("db".into(), scene.node("c").id, "shop".parse().unwrap(), "db".into());
    scene.write(|transaction| _ = transaction.put(jaco_types::VolumeCopy { is_written: true, ..data }));
    assert!(!advice().contains("backup"), "{}", advice());
    scene.write(|transaction| _ = transaction.put(backup_settings("/backups")));
    let (restore, removal) = (advice().find("`jaco backup restore --node c`"), advice().find("node remove"));
    assert!(restore.is_some() && restore < removal, "{}", advice());
}

#[test]
fn a_drained_node_may_be_off_unless_a_replica_has_stayed_on_it() {
    let scene = Scene::new();
    drain(&scene, "b");
    scene.write(|transaction| _ = transaction.delete::<ReplicaDesired>("shop-web-1"));
    scene.set_state("b", NodeState::Down);
    assert_eq!(scene.summary(), "(node_down:b), (replicas_missing:shop/web)");
    drain(&scene, "c");
    scene.set_state("c", NodeState::Down);
    assert!(scene.summary().contains("!node_down:c, !replicas_missing:shop/db < node_down:c"), "{}", scene.summary());
}

#[test]
fn docker_or_disk_failure_is_a_root_cause_with_a_short_one_line_text() {
    let scene = Scene::new();
    scene.set_detail("b", "clock_skew", "9 s ahead");
    scene.report("shop-web-1", ReplicaState::Failed, Some(ErrorCode::DockerError));
    assert_eq!(scene.summary(), "node_impaired:b, replicas_missing:shop/web");
    scene.set_detail("b", "docker", &format!("no\r\n\x1b[2Janswer {}", "é".repeat(9000)));
    scene.set_detail("c", "disk_full", "no room");
    assert_eq!(scene.summary(), "!node_impaired:b, !disk_full:c, replicas_missing:shop/web < node_impaired:b");
    let what = &scene.all()[0].what;
    assert!(
        what.starts_with("b is impaired (clock_skew: 9 s ahead; docker: no [2Janswer é") && what.chars().count() == 401
    );
}

#[test]
fn selection_includes_root_causes_and_scoped_callers_see_no_node_details() {
    let scene = Scene::new();
    scene.set_state("c", NodeState::Down);
    scene.set_detail("a", "ports", "80 of blog is taken");
    let select = |deployment, is_limited| {
        summary(&find(&scene.cluster.store.view(), &scene.facts, Selection { deployment, is_scoped: is_limited }))
    };
    let of_shop = "!node_down:c, !replicas_missing:shop/db < node_down:c";
    assert_eq!(select(None, false), format!("{of_shop}, node_impaired:a"));
    assert_eq!([select(Some("shop"), false), select(None, true), select(Some("blog"), false)], [of_shop, of_shop, ""]);
}

#[test]
fn missing_or_expiring_certificate_is_a_problem() {
    const DAY: u64 = 24 * 60 * MINUTE;
    let mut scene = Scene::new();
    scene.change::<Route>("shop.test", |route| route.tls = RouteTls::Internal);
    assert_eq!(scene.summary(), "!certificate:shop.test");
    assert!(scene.all()[0].what.starts_with("shop.test has no certificate: "));
    let (name, now_ms) = (jaco_types::Domain::new("shop.test").unwrap(), scene.facts.now_ms);
    let issued = IssuedCertificate {
        chain: String::new(),
        key: EncryptedValue { epoch: 1, bytes: String::new() },
        issuer: String::new(),
        serial: String::new(),
        not_before_ms: now_ms,
        not_after_ms: now_ms + 90 * DAY,
        stored_at_ms: now_ms,
    };
    scene.write(|transaction| _ = transaction.put(CustomCertificate { domains: vec![name.clone()], name, issued }));
    for (days, expected) in [(1, ""), (84, "certificate:shop.test"), (3, "!certificate:shop.test")] {
        scene.pass(days * DAY);
        assert_eq!(scene.summary(), expected);
    }
}

#[test]
fn backups_that_fail_together_have_one_cause() {
    let scene = Scene::new();
    let drill = Some(jaco_types::Schedule { cron: "0 5 * * 0".into(), time_zone: "UTC".into() });
    let settings = BackupSettings { since_ms: scene.facts.now_ms, drill, ..backup_settings("/backups") };
    scene.write(|transaction| _ = transaction.put(settings));
    assert_eq!(scene.summary(), "");
    for subject in [BackupSubject::Store, BackupSubject::Drill] {
        let failure = Some(BackupFailure { code: "unreachable".into(), message: "no response".into() });
        let result = BackupResult { failure, started_at_ms: scene.facts.now_ms, ..BackupResult::new(subject) };
        scene.write(|transaction| _ = transaction.put(result));
    }
    assert_eq!(scene.summary(), "backup:repository/store, backup:repository/verify < backup:repository/store");
    scene.change::<BackupSettings>(CLUSTER_KEY, |settings| settings.node = Some(scene.node("a").hostname));
    scene.set_state("a", NodeState::Down);
    assert!(scene.summary().ends_with("backup:repository/store < node_down:a, backup:repository/verify < node_down:a"));
    scene.change::<BackupSettings>(CLUSTER_KEY, |settings| settings.is_paused = true);
    assert!(scene.all().iter().any(|problem| problem.what == "backups are paused"));
}

#[test]
fn problem_takes_its_start_time_from_its_firing_alert() {
    let scene = Scene::new();
    scene.set_detail("b", "clock_skew", "9 s ahead");
    assert_eq!(scene.all()[0].since_ms, None);
    let alert =
        jaco_types::Alert { kind: "node_impaired".into(), subject: "b".into(), since_ms: 7, ..Default::default() };
    let state = jaco_types::AlertState { alerts: [("node_impaired:b".into(), alert)].into(), ..Default::default() };
    scene.write(|transaction| _ = transaction.put(state));
    assert_eq!(scene.all()[0].since_ms, Some(7));
}

#[test]
fn a_diverged_copy_is_a_problem_once_its_node_is_back() {
    use jaco_types::{CopyState, Divergence, VolumeCopy};
    let scene = Scene::new();
    let copy = VolumeCopy::new("jaco_shop_db".into(), scene.node("b").id, "shop".parse().unwrap(), "db".into());
    scene.write(|transaction| _ = transaction.put(copy.superseded()));
    assert_eq!(scene.summary(), "");
    let state = CopyState::Diverged(Divergence { from_ms: Some(60_000), until_ms: 94_999 });
    scene.write(|transaction| _ = transaction.put(VolumeCopy { state, ..copy }));
    assert_eq!(scene.summary(), "data_diverged:shop/db@b");
    let problem = &scene.all()[0];
    assert!(problem.what.contains("writes from 1970-01-01T00:01:00Z until 1970-01-01T00:01:34Z"), "{problem:?}");
    assert!(problem.advice.starts_with("`jaco volume open shop/db --node b --as NAME`"), "{problem:?}");
    scene.set_state("b", NodeState::Down);
    assert!(scene.summary().contains("(data_diverged:shop/db@b)"), "{}", scene.summary());
}

#[test]
fn a_running_replica_on_a_node_that_cannot_serve_is_missing() {
    use jaco_types::{ENGINE_DETAIL, EVICTED_DETAIL, MESH_ISOLATED_DETAIL};
    let summary = |details: &[&str]| {
        let scene = Scene::new();
        details.iter().for_each(|detail| scene.set_detail("c", detail, "no response"));
        scene.summary()
    };
    for details in [&[ENGINE_DETAIL][..], &[MESH_ISOLATED_DETAIL, EVICTED_DETAIL]] {
        assert_eq!(summary(details), "!node_impaired:c, !replicas_missing:shop/db < node_impaired:c");
    }
    assert_eq!(summary(&[MESH_ISOLATED_DETAIL]), "!node_impaired:c");
    assert_eq!(summary(&[EVICTED_DETAIL]), "", "it serves again");
}

#[test]
fn the_peers_of_an_isolated_node_are_not_impaired_for_missing_it() {
    let scene = Scene::new();
    scene.set_detail("a", jaco_types::MESH_PEERS_DETAIL, "c is not responding");
    assert_eq!(scene.summary(), "node_impaired:a");
    scene.set_detail("c", jaco_types::MESH_ISOLATED_DETAIL, "no response");
    assert!(!scene.summary().contains("node_impaired:a"), "{}", scene.summary());
}

#[test]
fn a_disk_without_inodes_is_full() {
    let scene = Scene::new();
    scene.set_detail("c", jaco_types::DISK_PRESSURE_DETAIL, "the disk containing /data has almost no free inodes");
    assert_eq!(scene.summary(), "!disk_full:c");
    assert!(scene.all()[0].what.contains("inodes"));
    scene.set_state("c", NodeState::Down);
    assert_eq!(scene.all()[0].what, "c is down; before that, the disk containing /data has almost no free inodes");
}

#[test]
fn a_hung_disk_is_named_as_the_cause_of_a_down_node() {
    let scene = Scene::new();
    scene.set_detail("c", jaco_types::DISK_HUNG_DETAIL, "the disk has stopped responding");
    scene.set_state("c", NodeState::Down);
    assert_eq!(scene.all()[0].what, "c is down; before that, the disk has stopped responding");
}

#[test]
fn flapping_node_has_one_problem_that_spans_its_outages() {
    let mut scene = Scene::new();
    let after_each_outage = [(); 4].map(|()| {
        scene.set_state("a", NodeState::Down);
        scene.pass(MINUTE);
        scene.set_state("a", NodeState::Ready);
        scene.summary()
    });
    assert_eq!(after_each_outage, ["", "", "node_flapping:a", "node_flapping:a"]);
    assert_eq!(scene.all()[0].since_ms, Some(scene.facts.now_ms - 2 * MINUTE), "the first two were no flapping yet");
    scene.pass(10 * MINUTE);
    assert_eq!(scene.summary(), "");
}

#[test]
fn an_unavailable_port_is_shown_in_the_notation_of_docker() {
    let scene = Scene::new();
    scene.set_detail("a", "ports", "tcp/8080: address in use");
    assert_eq!(scene.all()[0].what, "a is impaired (cannot open port 8080/tcp: address in use)");
}

#[test]
fn floating_ip_is_critical_only_while_no_node_serves_it() {
    use jaco_types::FloatingIp;
    let scene = Scene::new();
    let [a, b] = ["a", "b"].map(|host| scene.node(host).id);
    let new = FloatingIp::new([192, 0, 2, 100].into(), String::new(), String::new());
    let moving = FloatingIp { candidates: [a, b].into(), ..new.failed_over_to(a) };
    let active = FloatingIp { is_active: true, ..moving.clone() };
    let failure = Some("no link".to_owned());
    for (ip, expected, text) in [
        (new.clone(), "!floating_ip:IP", "is not on any responding node"),
        (FloatingIp { is_paused: true, ..new }, "floating_ip:IP", "is paused"),
        (moving.clone(), "(floating_ip:IP)", "is moving to a"),
        (FloatingIp { failure: failure.clone(), ..moving }, "!floating_ip:IP", "failed on a: no link"),
        (FloatingIp { failure, ..active.clone() }, "floating_ip:IP", "failed on a: no link"),
        (FloatingIp { candidates: [a].into(), ..active.clone() }, "floating_ip:IP", "only a can hold it"),
        (active, "", ""),
    ] {
        scene.write(|transaction| _ = transaction.put(ip));
        assert_eq!(scene.summary(), expected.replace("IP", "192.0.2.100"));
        assert!(scene.all().iter().all(|problem| problem.what.contains(text)), "{text}");
    }
    scene.set_state("b", NodeState::Down);
    assert!(!scene.summary().contains("floating_ip"), "a failed candidate is reported only as a node");
}

#[test]
fn dns_name_is_a_problem_while_it_fails_or_is_paused() {
    use jaco_types::{DnsName, Domain};
    let scene = Scene::new();
    for (failure, is_paused, expected, text) in [
        (Some("refused".to_owned()), false, "dns_records:shop.test", "refused"),
        (None, true, "dns_records:shop.test", "paused"),
        (None, false, "", ""),
    ] {
        let (name, (addresses, foreign_addresses)) = (Domain::new("shop.test").unwrap(), Default::default());
        let record = DnsName { name, ttl: 60, addresses, foreign_addresses, failure, is_paused };
        scene.write(|transaction| _ = transaction.put(record));
        assert_eq!(scene.summary(), expected);
        assert!(scene.all().iter().all(|problem| problem.what.contains(text)), "{text}");
    }
}
