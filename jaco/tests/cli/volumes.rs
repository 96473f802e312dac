//! Tests listing, pruning and moving volumes.

use jaco_proto::v1::{ListVolumesResponse, Volume};
use jaco_types::{ErrorCode, UserError};
use tonic::Status;

use crate::fake::Fake;
use crate::fake_volumes::volume;
use crate::run::{jaco_at, run};

fn with_volumes(volumes: Vec<Volume>, replaced: Vec<Volume>) -> Fake {
    let fake = Fake::start();
    let listed = ListVolumesResponse { volumes, replaced, ..Default::default() };
    fake.script.volumes.lists.lock().unwrap().push_back(Ok(listed));
    fake
}

fn used() -> Volume {
    Volume { bytes: Some(7_000), ..volume("data", &["db"]) }
}

fn kept() -> Volume {
    Volume { engine_name: "kept".into(), is_anonymous: true, bytes: Some(40_000_000), ..volume("old-0:/data", &[]) }
}

fn replaced() -> Volume {
    Volume { engine_name: "aside".into(), replaced_at_ms: 1_700_000_000_000, bytes: Some(2_500), ..volume("data", &[]) }
}

#[test]
fn the_list_has_the_sizes_of_kept_anonymous_volumes_and_of_replaced_content() {
    let fake = with_volumes(vec![used(), kept()], vec![replaced()]);
    let end = run(&mut jaco_at(&fake.socket(), &["volume", "list"]));
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let expected = [
        "shop/data n2 db valid",
        "shop/old-0:/data n2 - valid, 40.0MB",
        "shop/data@2023-11-14T22:13:20Z n2 - replaced, 2.5kB",
    ];
    assert_eq!(Vec::from_iter(end.stdout.lines().skip(1).map(words)), expected, "{end:?}");
    let json = run(&mut jaco_at(&fake.socket(), &["volume", "list", "-o", "json"])).json();
    assert_eq!((&json["volumes"][1]["bytes"], &json["replaced"][0]["bytes"]), (&40_000_000.into(), &2_500.into()));
}

#[test]
fn prune_lists_what_it_deletes_and_notes_when_a_rollback_would_start_empty() {
    const NOTE: &str =
        "If a rollback or scale-up brings back a replica that used one of these anonymous volumes, it starts empty.";
    let fake = with_volumes(vec![used(), volume("named", &[]), kept()], vec![replaced()]);
    for (flags, heading, removed) in
        [(&["--dry-run"][..], "Would remove:", &[][..]), (&[], "Removed:", &["kept", "aside"])]
    {
        let end = run(jaco_at(&fake.socket(), &["volume", "prune"]).args(flags));
        let lines =
            [heading, "  shop/old-0:/data on n2, 40.0MB", "  shop/data@2023-11-14T22:13:20Z on n2, 2.5kB", NOTE];
        assert_eq!(Vec::from_iter(end.stdout.lines()), lines, "{end:?}");
        assert_eq!(*fake.script.volumes.removed.lock().unwrap(), removed);
    }
    let fake = with_volumes(vec![used()], vec![Volume { is_anonymous: true, ..replaced() }]);
    let end = run(&mut jaco_at(&fake.socket(), &["volume", "prune"]));
    assert!(end.stdout.starts_with("Removed:") && !end.stdout.contains(NOTE), "{end:?}");
}

#[test]
fn prune_keeps_an_outdated_copy_while_the_valid_copys_node_is_unresponsive() {
    let fake = Fake::start();
    let older = Volume { engine_name: "older".into(), source: "db-0:/data".into(), is_older: true, ..kept() };
    let unanswered = [("n3".to_owned(), "the Docker daemon is not responding".to_owned())].into();
    let listed = ListVolumesResponse {
        volumes: vec![older, kept()],
        replaced: vec![replaced()],
        unanswered,
        ..Default::default()
    };
    fake.script.volumes.lists.lock().unwrap().push_back(Ok(listed));
    let end = run(&mut jaco_at(&fake.socket(), &["volume", "prune"]));
    assert_eq!(*fake.script.volumes.removed.lock().unwrap(), ["kept"], "{end:?}");
}

#[test]
fn removal_counts_down_on_a_terminal_unless_yes_is_passed() {
    let fake = with_volumes(vec![used()], Vec::new());
    let (mut ours, theirs) = crate::terminal::terminal();
    let remove = |flags: &[&str]| {
        let mut command = jaco_at(&fake.socket(), &["volume", "remove", "shop/data"]);
        command.args(flags).stdout(std::process::Stdio::null()).stderr(theirs.try_clone().unwrap()).spawn().unwrap()
    };
    let mut counting = remove(&[]);
    crate::terminal::read_until(&mut ours, "--yes skips this wait: 5 4");
    rustix::process::kill_process(rustix::process::Pid::from_child(&counting), rustix::process::Signal::INT).unwrap();
    assert!(!counting.wait().unwrap().success() && fake.script.volumes.removed.lock().unwrap().is_empty());
    assert!(remove(&["--yes"]).wait().unwrap().success());
    std::io::Write::write_all(&mut &theirs, b"END").unwrap();
    assert!(!crate::terminal::read_until(&mut ours, "END").contains("Ctrl-C"));
    assert_eq!(fake.script.volumes.removed.lock().unwrap().len(), 1);
}

#[test]
fn removal_warns_about_what_it_deletes_before_the_attempt() {
    let fake = with_volumes(vec![used()], Vec::new());
    let remove = || run(&mut jaco_at(&fake.socket(), &["volume", "remove", "shop/data"]));
    let mounted = UserError::new(ErrorCode::Conflict, "shop-db-0 mounts it");
    *fake.script.volumes.remove_rejection.lock().unwrap() = Some(jaco_proto::to_status(&mounted));
    let warning = "Warning: this deletes shop/data on n2, the current copy; without it, db will start with an empty \
                   volume. To back it up first, run `jaco volume backup shop/data FILE --node n2`\n";
    assert_eq!(remove().stderr, format!("{warning}Error: conflict: shop-db-0 mounts it\n"));

    *fake.script.volumes.remove_rejection.lock().unwrap() = None;
    let end = remove();
    assert_eq!((end.code, end.stdout.as_str()), (0, "Removed shop/data from n2.\n"));
    assert_eq!(end.stderr, warning);
}

#[test]
fn a_move_whose_source_is_dead_blames_that_node_and_not_the_socket() {
    let fake = with_volumes(vec![used()], Vec::new());
    let volumes = &fake.script.volumes;
    let try_move = || run(&mut jaco_at(&fake.socket(), &["volume", "move", "shop/data", "n1", "--timeout", "2s"]));
    *volumes.move_failure.lock().unwrap() = Some(Status::unavailable("h2 protocol error"));
    let end = try_move();
    let lost = format!("lost the connection to {}", fake.socket().display());
    assert!(end.code != 0 && end.stderr.contains(&lost), "{end:?}");
    // The source node dies during the move, or just before it.
    for moment in [&volumes.move_failure, &volumes.move_rejection] {
        let dead = UserError::new(ErrorCode::Unreachable, "n2 is not responding").with("hostname", "n2");
        *moment.lock().unwrap() = Some(jaco_proto::to_status(&dead));
        let end = try_move();
        assert!(end.code != 0 && end.stderr.contains("n2 is not responding"), "{end:?}");
        assert!(!end.stderr.contains("jaco.sock"), "{end:?}");
    }
}
