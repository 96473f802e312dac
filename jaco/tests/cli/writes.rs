//! Tests the commands that make changes.

use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;

use jaco_proto::v1::outcome::State;
use jaco_proto::v1::{ApplyResponse, DeploymentStatus, ErrorDetail, NodeState, Outcome, ReplicaState, StatusResponse};
use jaco_types::{ErrorCode, UserError};
use serde_json::json;

use crate::fake::{Fake, apply_response, state};
use crate::run::{CommandResult, eventually, jaco_at, run, small_project, start};

fn apply(fake: &Fake, flags: &[&str]) -> CommandResult {
    let (_directory, manifest) = small_project();
    let arguments = [&["apply", manifest.to_str().unwrap()], flags].concat();
    run(&mut jaco_at(&fake.socket(), &arguments))
}

#[test]
fn apply_sends_the_files_and_prints_the_revision() {
    let fake = Fake::start();
    let end = apply(&fake, &[]);
    assert_eq!((end.code, end.stdout.as_str(), end.stderr.as_str()), (0, "Applied revision: 5\n", ""));
    let sent = fake.script.applied.lock().unwrap().clone().unwrap();
    assert_eq!(sent.jaco_yaml, "deployment: shop\n");
    assert_eq!(sent.compose_yaml, "services:\n  web:\n    image: web:1\n# x-jaco-reading: compose\n");
    assert_eq!(apply(&fake, &["-q"]).stdout, "5\n");
    let json = apply(&fake, &["-o", "json"]).json();
    assert_eq!(
        (&json["applied_revision"], &json["result"], &json["waited"]),
        (&json!(5), &json!("pending"), &json!(false))
    );
}

#[test]
fn preview_is_sent_only_to_a_daemon_that_supports_previews() {
    let fake = Fake::start();
    let sent = || fake.script.applied.lock().unwrap().clone().unwrap();
    let end = apply(&fake, &["--preview", "pr-1"]);
    assert!(end.code == 7 && end.stderr.contains("does not support --preview") && sent().dry_run, "{end:?}");

    let preview = jaco_proto::v1::Preview { urls: vec!["https://pr-1.shop.test".into()], ..Default::default() };
    fake.script.apply.lock().unwrap().preview = Some(preview);
    let end = apply(&fake, &["--preview", "pr-1", "--ttl", "2h"]);
    assert!(end.code == 0 && end.stdout.ends_with("\nhttps://pr-1.shop.test\n"), "{end:?}");
    assert_eq!(sent().jaco_yaml.replace('"', ""), "deployment: shop--pr-1\n");
    assert!(sent().is_preview && !sent().dry_run && !sent().is_second && sent().ttl_ms == Some(7_200_000));
    assert!(apply(&fake, &["--preview", "feature/x"]).stderr.contains("such as pr-42"));

    let (directory, manifest) = small_project();
    std::fs::write(&manifest, "deployment: shop\nshell_variables: true\n").unwrap();
    std::fs::write(directory.path().join("compose.yml"), "services: {web: {image: 'web:${LOOT:-1}'}}").unwrap();
    for (flags, image) in [(&[][..], "web:secret"), (&["--preview", "pr-1"], "web:1")] {
        let arguments = [&["apply", manifest.to_str().unwrap()], flags].concat();
        assert_eq!(run(jaco_at(&fake.socket(), &arguments).env("LOOT", "secret")).code, 0);
        assert!(sent().compose_yaml.contains(image), "{:?}", sent());
    }
}

#[test]
fn an_apply_is_planned_with_at_most_one_dry_run_and_never_sent_to_a_daemon_that_is_too_old() {
    let fake = Fake::start();
    let (directory, manifest) = small_project();
    let apply = |flags: &[&str]| {
        let end = run(&mut jaco_at(&fake.socket(), &[&["apply", manifest.to_str().unwrap()], flags].concat()));
        let is_applied = !fake.script.applied.lock().unwrap().take().unwrap().dry_run;
        (end.code, std::mem::take(&mut *fake.script.dry_runs.lock().unwrap()), is_applied)
    };
    assert_eq!(apply(&[]), (0, 0, true));

    std::fs::write(directory.path().join("compose.yml"), "services: {web: {build: .}}").unwrap();
    std::fs::write(directory.path().join("Dockerfile"), "FROM scratch").unwrap();
    let all = ["-p", "staging", "--pull", "--copy-compose-data"];
    assert_eq!((apply(&all), apply(&["--dry-run"])), ((0, 1, true), (0, 1, false)));

    fake.script.apply.lock().unwrap().knows_compose_data = false;
    for flags in [&all[..2], &all[2..3], &all[3..]] {
        assert_eq!(apply(flags), (7, 1, false), "{flags:?}");
    }
    assert_eq!(apply(&[]), (0, 1, true));
    fake.script.apply.lock().unwrap().knows_builds = false;
    assert_eq!((apply(&[]), apply(&["--dry-run"])), ((7, 1, false), (7, 1, false)));
}

#[test]
fn apply_with_another_name_sends_the_same_files_as_a_second_deployment() {
    let fake = Fake::start();
    fake.script.apply.lock().unwrap().deployment = "staging".into();
    let end = apply(&fake, &["-p", "staging"]);
    assert_eq!((end.code, end.stdout.as_str()), (0, "Applied revision: 5\n"), "{end:?}");
    let sent = fake.script.applied.lock().unwrap().clone().unwrap();
    assert!(sent.is_second && !sent.dry_run && sent.compose_project.is_empty(), "{sent:?}");
    assert_eq!(sent.jaco_yaml.replace('"', ""), "deployment: staging\n");
    assert_eq!(sent.compose_yaml, "services:\n  web:\n    image: web:1\n# x-jaco-reading: compose\n");
}

#[test]
fn apply_reports_whether_the_compose_project_was_set_explicitly() {
    let fake = Fake::start();
    let project = |flags: &[&str]| {
        assert_eq!(apply(&fake, flags).code, 0);
        let sent = fake.script.applied.lock().unwrap().clone().unwrap();
        sent.is_compose_project_chosen.then_some(sent.compose_project)
    };
    assert_eq!(project(&["-e", "COMPOSE_PROJECT_NAME=prod"]).as_deref(), Some("prod"));
    assert_eq!(project(&["-e", "COMPOSE_PROJECT_NAMES=prod"]), None);
    assert_eq!(project(&["-e", "COMPOSE_PROJECT_NAME=prod", "-p", "prod"]), None);
}

#[test]
fn apply_sends_both_the_resolved_and_the_shells_directory_path() {
    let (fake, (_directory, manifest), links) = (Fake::start(), small_project(), tempfile::tempdir().unwrap());
    let (real, link) = (manifest.parent().unwrap().canonicalize().unwrap(), links.path().join("current"));
    std::os::unix::fs::symlink(&real, &link).unwrap();
    let directories = |current: &std::path::Path| {
        assert_eq!(run(jaco_at(&fake.socket(), &["apply"]).current_dir(&link).env("PWD", current)).code, 0);
        fake.script.applied.lock().unwrap().clone().unwrap().compose_folders
    };
    assert_eq!(directories(&link), [real.to_str().unwrap(), link.to_str().unwrap()]);
    assert_eq!(directories(&real), [real.to_str().unwrap()]);
    assert_eq!(directories(links.path()), [real.to_str().unwrap()], "a program changed the directory but not PWD");
}

#[test]
fn an_election_is_waited_out_with_the_same_request_id() {
    let fake = Fake::start();
    let election = || UserError::new(ErrorCode::NoLeader, "an election is running");
    let broken = || UserError::new(ErrorCode::Unreachable, "connection reset");
    let unknown = || UserError::new(ErrorCode::OutcomeUnknown, "deadline exceeded");
    fake.script.rejections.lock().unwrap().extend([election(), election(), unknown(), broken()]);
    let end = apply(&fake, &[]);
    assert_eq!((end.code, end.stdout.as_str()), (0, "Applied revision: 5\n"), "{end:?}");
    let ids = fake.script.request_ids.lock().unwrap();
    assert_eq!(ids.len(), 5);
    assert!(ids.iter().all(|id| *id == ids[0]));
    assert_eq!((ids[0].base_index, ids[0].token.len()), (41, 16));
}

#[test]
fn every_change_has_an_id_of_its_own() {
    let fake = Fake::start();
    run(&mut jaco_at(&fake.socket(), &["rollback", "shop", "--to", "3"]));
    run(&mut jaco_at(&fake.socket(), &["delete", "shop"]));
    let ids = fake.script.request_ids.lock().unwrap();
    assert_eq!(ids.len(), 2);
    assert_ne!(ids[0].token, ids[1].token);
}

#[test]
fn services_are_scaled_restarted_stopped_and_started() {
    let fake = Fake::start();
    for (words, expected) in [
        (&["scale", "shop/web=3"][..], "Scaling shop/web to 3, as revision 6\n"),
        (&["restart", "shop"], "Restarting shop, as revision 6\n"),
        (&["stop", "shop/web", "shop/db"], "Stopping shop/db, shop/web, as revision 6\n"),
        (&["start", "shop", "blog"], "Starting blog, as revision 6\nStarting shop, as revision 6\n"),
    ] {
        let end = run(&mut jaco_at(&fake.socket(), words));
        assert_eq!((end.code, end.stdout.as_str()), (0, expected), "{end:?}");
    }
}

#[test]
fn an_election_that_does_not_end_is_reported_as_such() {
    let fake = Fake::start();
    let election = UserError::new(ErrorCode::NoLeader, "an election is running");
    fake.script.rejections.lock().unwrap().extend(vec![election; 100]);
    let end = apply(&fake, &["--timeout", "700ms"]);
    assert_eq!((end.code, end.stderr.as_str()), (6, "Error: no_leader: an election is running\n"));
    assert!(fake.script.request_ids.lock().unwrap().len() > 1);
}

#[test]
fn dry_run() {
    let fake = Fake::start();
    assert_eq!(apply(&fake, &["--dry-run"]).code, 0);
    let end = apply(&fake, &["--dry-run", "--exit-code"]);
    assert_eq!((end.code, end.stdout.as_str(), end.stderr.as_str()), (10, "+ service/web\n", ""));
    *fake.script.apply.lock().unwrap() = ApplyResponse { changed: false, diff: None, ..apply_response() };
    let end = apply(&fake, &["--dry-run", "--exit-code"]);
    assert_eq!((end.code, end.stdout.as_str()), (0, "No changes\n"));
    assert!(fake.script.request_ids.lock().unwrap().is_empty());
}

#[test]
fn wait_ends_when_everything_runs() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    let (_directory, manifest) = small_project();
    let arguments = ["apply", manifest.to_str().unwrap(), "--wait", "-o", "json"];
    let child = start(&mut jaco_at(&fake.socket(), &arguments));
    eventually("the client watches", || fake.script.watchers() == 1);
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    let end = CommandResult::from(child.wait_with_output().unwrap());
    assert_eq!((end.code, end.stderr.as_str()), (0, ""), "{end:?}");
    let json = end.json();
    assert_eq!((&json["result"], &json["waited"]), (&json!("active"), &json!(true)));
}

#[test]
fn wait_continues_while_the_node_has_no_quorum() {
    let fake = Fake::start();
    *fake.script.has_lost_quorum.lock().unwrap() = true;
    fake.script
        .change(StatusResponse { stale_ms: Some(6_000), ..state(DeploymentStatus::Pending, ReplicaState::Pulling) });
    let (_directory, manifest) = small_project();
    let mut child = start(&mut jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--wait"]));
    let mut read = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let warning = read.find(|line| !line.starts_with("shop-web-0")).unwrap();
    assert!(warning.contains("no quorum") && !warning.starts_with("Error"), "{warning}");
    *fake.script.has_lost_quorum.lock().unwrap() = false;
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    eventually("the client watches again", || fake.script.watchers() == 2);
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    assert_eq!(read.last().unwrap(), "shop-web-0: running");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn change_with_an_unknown_outcome_is_not_reported_as_rejected() {
    let fake = Fake::start();
    let rejections = |count| {
        let unknown = UserError::new(ErrorCode::OutcomeUnknown, "the leader has gone");
        [vec![unknown], vec![UserError::new(ErrorCode::QuorumLost, "cannot reach a quorum"); count]].concat()
    };
    fake.script.rejections.lock().unwrap().extend(rejections(2));
    assert_eq!(apply(&fake, &[]).code, 0);
    fake.script.rejections.lock().unwrap().extend(rejections(100));
    let end = apply(&fake, &["--timeout", "1s"]);
    assert!(end.stderr.starts_with("Error: outcome_unknown: "), "{end:?}");
}

#[test]
fn wait_exits_with_9_when_a_replica_fails_permanently() {
    let fake = Fake::start();
    let mut failed = state(DeploymentStatus::Pending, ReplicaState::Failed);
    failed.replicas[0].code = Some("restart_exhausted".into());
    failed.replicas[0].message = Some("no settings".into());
    let details = [("exit_code", "3"), ("last_log", "panic: no settings\n")];
    failed.replicas[0].details = details.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let details = [("cause", "restart_exhausted"), ("exit_code", "3")].map(|(name, value)| (name.into(), value.into()));
    let error =
        ErrorDetail { code: "rollout_aborted".into(), message: "shop-web-0 failed".into(), details: details.into() };
    let outcome = Outcome { state: State::Failed.into(), revision: 5, error: Some(error), ..Outcome::default() };
    failed.deployments[0].outcome = Some(outcome);
    fake.script.change(failed);
    let end = apply(&fake, &["--wait"]);
    assert_eq!((end.code, end.stdout.as_str()), (9, "Applied revision: 5\n"));
    let lines: Vec<&str> = end.stderr.lines().collect();
    assert_eq!(
        lines[..5],
        [
            "shop-web-0: failed: restart_exhausted: no settings (exit 3)",
            "✗ shop-web-0: restart_exhausted: no settings (exit 3)",
            "  last log lines:",
            "    panic: no settings",
            "  more: jaco logs shop/web",
        ]
    );
    assert!(lines[5].starts_with("Error: rollout_aborted: ") && lines[5].contains("shop-web-0"), "{end:?}");
    let error = apply(&fake, &["--wait", "-o", "json"]).error();
    assert_eq!(
        (&error["details"]["cause"], &error["details"]["exit_code"]),
        (&"restart_exhausted".into(), &"3".into())
    );
}

#[test]
fn in_a_pipe_a_wait_prints_each_change_once() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    let (_directory, manifest) = small_project();
    let mut child = start(&mut jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--wait"]));
    let mut read = BufReader::new(child.stderr.take().unwrap()).lines();
    assert_eq!(read.next().unwrap().unwrap(), "shop-web-0: pulling web:1");
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    assert_eq!(read.next().unwrap().unwrap(), "shop-web-0: running");
    assert!(read.next().is_none());
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_change_to_no_replicas_waits_until_the_containers_are_gone() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Stopped));
    let (_directory, manifest) = small_project();
    let mut child = start(&mut jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--wait"]));
    let mut read = BufReader::new(child.stderr.take().unwrap()).lines();
    assert_eq!(read.next().unwrap().unwrap(), "shop-web-0: stopping on n1");
    assert!(child.try_wait().unwrap().is_none());
    fake.script
        .change(StatusResponse { replicas: Vec::new(), ..state(DeploymentStatus::Active, ReplicaState::Running) });
    assert_eq!(read.next().unwrap().unwrap(), "shop-web-0: removed");
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

/// Image pull progress produces no event.
#[test]
fn wait_polls_during_an_image_pull_even_without_a_terminal() {
    let (fake, (_directory, manifest)) = (Fake::start(), small_project());
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    let arguments = ["apply", manifest.to_str().unwrap(), "--wait", "--timeout", "30s"];
    let mut child = start(&mut jaco_at(&fake.socket(), &arguments));
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "shop-web-0: pulling web:1");
    *fake.script.status.lock().unwrap() = Some(state(DeploymentStatus::Active, ReplicaState::Running));
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn wait_exits_with_8_on_timeout_and_reports_what_is_missing() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    let end = apply(&fake, &["--wait", "--timeout", "500ms"]);
    assert_eq!((end.code, end.stdout.as_str()), (8, "Applied revision: 5\n"));
    let error = end.stderr.lines().last().unwrap();
    assert!(error.starts_with("Error: wait_timeout: ") && error.contains("shop-web-0 pulling web:1"), "{end:?}");
}

#[test]
fn rollback_and_delete_print_their_results() {
    let fake = Fake::start();
    let end = run(&mut jaco_at(&fake.socket(), &["rollback", "shop", "--to", "3"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "Rolled back to revision: 3\n"));
    assert!(end.stderr.starts_with("Revision 3 is identical to"), "the fake's diff is empty: {end:?}");
    let end = run(&mut jaco_at(&fake.socket(), &["delete", "shop"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "Deleted deployment: shop\n"));
}

#[test]
fn delete_waits_until_nothing_is_left() {
    let fake = Fake::start();
    fake.script.change(StatusResponse {
        deployments: Vec::new(),
        index: 91,
        ..state(DeploymentStatus::Active, ReplicaState::Running)
    });
    let child = start(&mut jaco_at(&fake.socket(), &["delete", "shop", "--wait"]));
    eventually("the client watches", || fake.script.watchers() == 1);
    fake.script.change(None);
    let end = CommandResult::from(child.wait_with_output().unwrap());
    assert_eq!((end.code, end.stdout.as_str()), (0, "Deleted deployment: shop\n"), "{end:?}");
    assert!(end.stderr.ends_with("shop-web-0: removed\n"), "{end:?}");
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Stopped));
    let end = run(&mut jaco_at(&fake.socket(), &["delete", "shop", "--wait", "--timeout", "400ms"]));
    assert!(end.code == 8 && end.stderr.contains("replica/shop-web-0"), "{end:?}");
}

#[test]
fn delete_does_not_wait_for_a_node_that_is_down() {
    let fake = Fake::start();
    fake.script.members.lock().unwrap()[0].status = NodeState::Down.into();
    fake.script.change(StatusResponse {
        deployments: Vec::new(),
        index: 91,
        ..state(DeploymentStatus::Active, ReplicaState::Stopped)
    });
    let end = run(&mut jaco_at(&fake.socket(), &["delete", "shop", "--wait", "--timeout", "8s"]));
    assert_eq!((end.code, end.stdout.as_str()), (0, "Deleted deployment: shop\n"), "{end:?}");
    assert!(end.stderr.contains("Note: shop-web-0 is on n1, which is down"), "{end:?}");
}

#[test]
fn cluster_init_enables_the_unit_where_there_is_systemd() {
    let fake = Fake::start();
    let tools = tempfile::tempdir().unwrap();
    let called = tools.path().join("called");
    let systemctl = tools.path().join("systemctl");
    std::fs::write(&systemctl, format!("#!/bin/sh\necho \"$@\" > {}\n", called.display())).unwrap();
    std::fs::set_permissions(&systemctl, std::fs::Permissions::from_mode(0o755)).unwrap();
    let init = |flags: &[&str], path: &std::path::Path| {
        let arguments = [&["cluster", "init", "--name", "prod", "-o", "json"], flags].concat();
        // `cluster init` works only on the node itself, so it must ignore the remote daemon in the environment.
        run(jaco_at(&fake.socket(), &arguments).env("PATH", path).env("JACO_SERVER", "h:7000"))
    };
    let json = init(&[], tools.path()).json();
    assert_eq!(
        (&json["cluster_id"], &json["cluster_name"], &json["systemd_enabled"]),
        (&"c0ffee".into(), &"prod".into(), &true.into())
    );
    assert_eq!(std::fs::read_to_string(&called).unwrap(), "enable jaco.service\n");
    std::fs::remove_file(&called).unwrap();
    assert_eq!(init(&["--no-systemd-enable"], tools.path()).json()["systemd_enabled"], false);
    assert!(!called.exists());
    std::fs::write(&systemctl, "#!/bin/sh\necho 'Unit jaco.service does not exist' >&2\nexit 1\n").unwrap();
    assert_eq!(init(&[], tools.path()).json()["systemd_enabled"], false);
    let nothing = tempfile::tempdir().unwrap();
    let end = run(jaco_at(&fake.socket(), &["cluster", "init"]).env("PATH", nothing.path()));
    assert!(
        end.code == 0
            && end.stdout.starts_with("cluster_id: c0ffee\n")
            && end.stdout.contains("systemctl was not found"),
        "{end:?}"
    );
}

#[test]
fn variables_come_from_the_command_line_and_from_the_shell_when_named() {
    let fake = Fake::start();
    let (directory, manifest) = small_project();
    std::fs::write(directory.path().join("compose.yml"), "services:\n  web:\n    image: web:${TAG:?}\n").unwrap();
    let applied = |flags: &[&str]| {
        let arguments = [&["apply", manifest.to_str().unwrap()], flags].concat();
        let end = run(jaco_at(&fake.socket(), &arguments).env("TAG", "shell"));
        (end.code, fake.script.applied.lock().unwrap().take().map(|sent| sent.compose_yaml), end.stderr)
    };
    for (flags, tag) in [(&["-e", "TAG=2"][..], "2"), (&["-e", "TAG"], "shell")] {
        let (code, sent, errors) = applied(flags);
        assert!(
            code == 0 && sent.as_ref().is_some_and(|sent| sent.contains(&format!("web:{tag}"))),
            "{sent:?} {errors}"
        );
    }
    let (code, sent, errors) = applied(&[]);
    assert!(code == 3 && sent.is_none() && errors.contains("it is set in this shell, so pass -e TAG"), "{errors}");
    let (code, _, errors) = applied(&["-e", "NOPE"]);
    assert!(code == 2 && errors.contains("-e NOPE=VALUE"), "{errors}");
    let file = directory.path().join("release.env");
    std::fs::write(&file, "TAG=3\n").unwrap();
    let (_, sent, errors) = applied(&["--env-file", file.to_str().unwrap()]);
    assert!(sent.is_some_and(|sent| sent.contains("web:3")), "{errors}");
}
