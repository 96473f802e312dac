//! Tests that text is wrapped between words on a terminal, and only there.

use std::io::Read;
use std::process::Command;

use jaco_proto::v1::{DeploymentStatus, DiffUpdate, GetDeploymentResponse, Problem, ReplicaState};
use jaco_types::{ErrorCode, UserError};

use crate::fake::{Fake, audit_event, line, state};
use crate::run::{jaco, jaco_at, run, small_project};
use crate::terminal::{read_until, terminal_of};

/// A message that spans two lines and contains a path and a command to copy.
const REASON: &str = "it could not read /etc/storefront/production/settings.yaml, which another program has locked; \
                      `jaco get replica shop-web-0` tells everything about it";

/// Returns everything that a command writes to a terminal of this width, without colors.
fn shown(mut command: Command, columns: u16) -> String {
    let (mut ours, theirs) = terminal_of(columns);
    command.stdout(theirs.try_clone().unwrap()).stderr(theirs).env("TERM", "xterm").env("NO_COLOR", "1");
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut text = Vec::new();
    // A pseudo-terminal reports EOF as an error.
    ours.read_to_end(&mut text).ok();
    child.wait().unwrap();
    String::from_utf8(text).unwrap().replace("\r\n", "\n")
}

#[track_caller]
fn assert_fits(text: &str, columns: usize) {
    for line in text.lines() {
        assert!(console::measure_text_width(line) <= columns, "{line:?} is wider than {columns} in\n{text}");
    }
}

fn in_one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn rejected_delete(fake: &Fake, flags: &[&str]) -> Command {
    fake.script.rejections.lock().unwrap().push_back(UserError::new(ErrorCode::Conflict, REASON));
    jaco_at(&fake.socket(), &[&["delete", "shop"], flags].concat())
}

#[test]
fn an_error_breaks_at_80_columns_or_fewer_and_is_one_line_for_programs() {
    let fake = Fake::start();
    assert_eq!(
        shown(rejected_delete(&fake, &[]), 200),
        "Error: conflict: it could not read /etc/storefront/production/settings.yaml,\n  \
         which another program has locked; `jaco get replica shop-web-0` tells\n  everything about it\n"
    );
    assert_eq!(
        shown(rejected_delete(&fake, &[]), 50),
        "Error: conflict: it could not read\n  /etc/storefront/production/settings.yaml, which\n  \
         another program has locked;\n  `jaco get replica shop-web-0` tells everything\n  about it\n"
    );
    assert_eq!(run(&mut rejected_delete(&fake, &[])).stderr, format!("Error: conflict: {REASON}\n"));
    let json = ["-o", "json"];
    assert_eq!(shown(rejected_delete(&fake, &json), 50), run(&mut rejected_delete(&fake, &json)).stderr);
}

#[test]
fn each_stream_is_wrapped_only_if_it_is_the_terminal() {
    let fake = Fake::start();
    let (_ours, theirs) = terminal_of(50);
    assert_eq!(run(rejected_delete(&fake, &[]).stdout(theirs)).stderr, format!("Error: conflict: {REASON}\n"));
    let (_ours, theirs) = terminal_of(50);
    let end = run(jaco_at(&fake.socket(), &["node", "issue-join-token"]).stderr(theirs));
    assert_eq!(end.stdout.lines().count(), 2, "{end:?}");
}

#[test]
fn warnings_and_notes_are_wrapped_and_warnings_in_json_are_not() {
    let fake = Fake::start();
    let note = shown(jaco_at(&fake.socket(), &["down", "-v", "shop"]), 50);
    assert!(
        note.contains(
            "Note: -v means --verbose here. Named volumes are\n  kept; remove them with `jaco volume remove`"
        ),
        "{note}"
    );
    *fake.script.stale.lock().unwrap() = Some(9_000);
    let warning = shown(jaco_at(&fake.socket(), &["get", "deployments", "-q"]), 50);
    assert!(warning.starts_with("Warning: stale: the connected node has had no\n  quorum for"), "{warning}");
    let json = shown(jaco_at(&fake.socket(), &["get", "deployments", "-o", "json"]), 50);
    serde_json::from_str::<serde_json::Value>(json.lines().next().unwrap()).unwrap();
}

/// Starts a cluster that has [`REASON`] in every field that can hold a long text.
fn troubled() -> Fake {
    let fake = Fake::start();
    let mut status = state(DeploymentStatus::Pending, ReplicaState::Failed);
    status.replicas[0].code = Some("restart_exhausted".into());
    status.replicas[0].message = Some(REASON.into());
    status.deployments[0].status_details = [("reason".into(), REASON.into())].into();
    status.problems = vec![Problem { what: REASON.into(), advice: REASON.into(), ..Problem::default() }];
    let deployment = GetDeploymentResponse { deployment: status.deployments.first().cloned(), ..Default::default() };
    fake.script.active.lock().unwrap().insert("shop".into(), deployment);
    fake.script.change(status);
    fake.script.members.lock().unwrap()[0].status_details = [("reason".into(), REASON.into())].into();
    *fake.script.audit.lock().unwrap() = vec![audit_event(7, "apply", &[("reason", REASON)])];
    fake
}

#[test]
fn results_fit_the_terminal_and_lose_no_word() {
    let fake = troubled();
    for command in ["status", "get replica shop-web-0", "get deployment shop", "cluster status", "node list", "audit"] {
        let words = Vec::from_iter(command.split(' '));
        for columns in [80, 60] {
            let text = shown(jaco_at(&fake.socket(), &words), columns);
            assert_fits(&text, columns.into());
            assert!(in_one_line(&text).contains(REASON), "{command}:\n{text}");
            assert!(text.contains("`jaco get replica shop-web-0`"), "{command}:\n{text}");
        }
    }
    assert_fits(&shown(jaco_at(&fake.socket(), &["status"]), 200), 80);
    assert!(run(&mut jaco_at(&fake.socket(), &["status"])).stdout.contains(&format!("\n  fix: {REASON}\n")));
}

#[test]
fn wrapped_plan_lines_have_a_hanging_indent() {
    let fake = Fake::start();
    let update = DiffUpdate {
        kind: "service".into(),
        name: "web".into(),
        field: "image".into(),
        old: Some("registry.example/shop/web:1".into()),
        new: Some("registry.example/shop/web:2".into()),
    };
    fake.script.apply.lock().unwrap().diff.as_mut().unwrap().updates = vec![update];
    let (_directory, manifest) = small_project();
    assert_eq!(
        shown(jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--dry-run"]), 60),
        "+ service/web\n~ service/web image: registry.example/shop/web:1 ->\n  registry.example/shop/web:2\n"
    );
}

#[test]
fn progress_replaces_all_rows_of_a_wrapped_step() {
    let fake = Fake::start();
    let mut status = state(DeploymentStatus::Pending, ReplicaState::Pulling);
    // With its indentation, it takes two rows.
    let image = format!("registry.example/{}:1", "a".repeat(50));
    status.replicas[0].image.clone_from(&image);
    fake.script.change(status);
    let (_directory, manifest) = small_project();
    let (mut ours, theirs) = terminal_of(60);
    let mut command = jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--wait"]);
    command.stdout(theirs.try_clone().unwrap()).stderr(theirs).env("TERM", "xterm").env("NO_COLOR", "1");
    let mut child = command.spawn().unwrap();
    let text = read_until(&mut ours, "\x1b[J");
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    assert!(child.wait().unwrap().success());
    assert!(text.starts_with(&format!("… shop-web-0 pulling\r\n  {image}\r\n0 of 1 steps")), "{text:?}");
    assert!(text.contains("\x1b[4A\x1b[J"), "{text:?}");
}

#[test]
fn help_is_wrapped_around_its_examples() {
    let text = shown(jaco(&["help", "rollback"]), 50);
    assert_fits(&text, 50);
    assert!(text.contains("jaco rollback shop --to 3") && text.contains("`jaco history shop`"), "{text}");
    assert_fits(&shown(jaco(&[]), 60), 60);
}

#[test]
fn the_users_own_output_and_files_and_scripts_are_never_wrapped() {
    let fake = troubled();
    *fake.script.logs.lock().unwrap() = vec![line(REASON)];
    fake.script.active.lock().unwrap().get_mut("shop").unwrap().compose_yaml = format!("# {REASON}\n");
    let on_terminal = |words: &[&str]| shown(jaco_at(&fake.socket(), words), 50);
    assert_eq!(on_terminal(&["logs", "shop"]), format!("[shop-web-0@n1] {REASON}\n"));
    assert!(on_terminal(&["exec", "shop/web", "echo", REASON]).contains(REASON));
    assert!(on_terminal(&["get", "deployment", "shop"]).ends_with(&format!("\n# {REASON}\n")));
    assert_eq!(on_terminal(&["completions", "bash"]), run(&mut jaco(&["completions", "bash"])).stdout);
}
