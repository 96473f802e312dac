//! Tests terminal output.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Child, Command, Stdio};

use jaco_proto::v1::{DeploymentStatus, NodeState, ReplicaState, StatusResponse};
use jaco_types::{ErrorCode, UserError};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::fake::{FINGERPRINT, Fake, line, state};
use crate::run::{eventually, jaco_at, small_project};

/// Opens a 60x30 pseudo-terminal, and returns the test's side and the child process's side.
pub fn terminal() -> (File, File) {
    terminal_of(60)
}

/// Like [`terminal`], with a different width.
pub fn terminal_of(columns: u16) -> (File, File) {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&ours).unwrap();
    unlockpt(&ours).unwrap();
    let name = ptsname(&ours, Vec::new()).unwrap().into_string().unwrap();
    let theirs =
        File::options().read(true).write(true).custom_flags(OpenptFlags::NOCTTY.bits() as i32).open(name).unwrap();
    tcsetwinsize(&theirs, Winsize { ws_row: 30, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    (File::from(ours), theirs)
}

pub fn read_until(terminal: &mut File, wanted: &str) -> String {
    let mut read = Vec::new();
    let mut buffer = [0; 4096];
    while !String::from_utf8_lossy(&read).contains(wanted) {
        let count = terminal.read(&mut buffer).unwrap();
        assert!(count > 0, "ended before {wanted:?}: {:?}", String::from_utf8_lossy(&read));
        read.extend_from_slice(&buffer[..count]);
    }
    String::from_utf8_lossy(&read).into_owned()
}

/// Starts a watch with keyboard input.
fn watch(fake: &Fake, theirs: &File) -> Child {
    let mut command = jaco_at(&fake.socket(), &["status", "-w"]);
    on(&mut command, theirs).stdin(theirs.try_clone().unwrap()).stderr(Stdio::null()).spawn().unwrap()
}

/// Returns whether a terminal is in canonical mode with echo, as shells expect.
fn is_restored(terminal: &File) -> bool {
    tcgetattr(terminal).unwrap().local_modes.contains(LocalModes::ICANON | LocalModes::ECHO)
}

#[test]
fn watch_redraws_in_place_handles_keys_and_restores_the_terminal() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Failed));
    let (mut ours, theirs) = terminal();
    let mut child = watch(&fake, &theirs);
    let text = read_until(&mut ours, "q quit");
    assert!(text.contains("\x1b[?1049h") && text.contains("FAILED"), "{text:?}");
    assert!(!is_restored(&theirs));
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    read_until(&mut ours, "RUNNING");
    ours.write_all(b"/nothing\r").unwrap();
    read_until(&mut ours, "/ filter: nothing");
    ours.write_all(b"q").unwrap();
    read_until(&mut ours, "\x1b[?1049l");
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert!(is_restored(&theirs));
}

#[test]
fn signals_also_restore_the_terminal() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143), (Signal::HUP, 129)] {
        let (mut ours, theirs) = terminal();
        let mut child = watch(&fake, &theirs);
        read_until(&mut ours, "q quit");
        kill_process(Pid::from_child(&child), signal).unwrap();
        read_until(&mut ours, "\x1b[?1049l");
        assert_eq!(child.wait().unwrap().code(), Some(code));
        assert!(is_restored(&theirs));
    }
}

#[test]
fn copyable_command_is_not_wrapped_on_a_narrow_terminal() {
    let fake = Fake::start();
    let (mut ours, theirs) = terminal();
    let mut command = jaco_at(&fake.socket(), &["node", "issue-join-token"]);
    assert!(on(&mut command, &theirs).status().unwrap().success());
    let text = read_until(&mut ours, FINGERPRINT);
    assert!(text.contains(" jaco node join --peer=10.0.0.1:7000 --token="), "{text:?}");
}

#[test]
fn environment_can_disable_colors() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    for (name, value, colored) in [("TERM", "xterm", true), ("TERM", "dumb", false), ("NO_COLOR", "1", false)] {
        let (mut ours, theirs) = terminal();
        let mut command = jaco_at(&fake.socket(), &["status"]);
        assert!(on(&mut command, &theirs).env(name, value).status().unwrap().success());
        let text = read_until(&mut ours, "web:1");
        assert_eq!(text.contains("\x1b[32mRUNNING\x1b[0m"), colored, "{name}={value}: {text:?}");
        assert_eq!(text.contains('\x1b'), colored, "{name}={value}: {text:?}");
    }
}

#[test]
fn apply_shows_what_each_replica_is_doing() {
    let fake = Fake::start();
    fake.script.change(state(DeploymentStatus::Pending, ReplicaState::Pulling));
    let (_directory, manifest) = small_project();
    let (mut ours, theirs) = terminal();
    let mut command = jaco_at(&fake.socket(), &["apply", manifest.to_str().unwrap(), "--wait"]);
    let mut child =
        command.stdout(Stdio::piped()).stderr(theirs.try_clone().unwrap()).env("TERM", "xterm").spawn().unwrap();
    let text = read_until(&mut ours, "pulling web:1");
    assert!(text.contains("shop-web-0"), "{text:?}");
    fake.script.change(state(DeploymentStatus::Active, ReplicaState::Running));
    read_until(&mut ours, "running");
    eventually("the client ends", || child.try_wait().unwrap().is_some());
    let output = child.wait_with_output().unwrap();
    assert_eq!((output.status.code(), output.stdout.as_slice()), (Some(0), &b"Applied revision: 5\n"[..]));
}

/// The end of the sequence that erases the rows above the cursor.
const ERASE: &str = "A\x1b[J";

/// Returns the line after the one that contains this text.
fn line_after<'a>(text: &'a str, wanted: &str) -> &'a str {
    text.lines().skip_while(|line| !line.contains(wanted)).nth(1).unwrap_or_else(|| panic!("{text:?}"))
}

#[test]
fn a_meter_replaces_its_own_line_but_no_line_of_the_log() {
    for is_logged in [false, true] {
        let fake = Fake::start();
        fake.script.members.lock().unwrap()[0].status = NodeState::Ready.into();
        fake.script.rejections.lock().unwrap().push_back(UserError::new(ErrorCode::NoLeader, "an election"));
        let (mut ours, theirs) = terminal();
        let mut command = jaco_at(&fake.socket(), &["cluster", "upgrade", "--url", "https://releases.test/1"]);
        command.args(is_logged.then_some("-v")).stderr(theirs.try_clone().unwrap());
        assert!(on(&mut command, &theirs).status().unwrap().success());
        let text = read_until(&mut ours, "n1: done");
        let before = if is_logged { "call failed, retrying" } else { "n1: upgrading" };
        let last = line_after(&text, before);
        assert!(last.contains("n1: done"), "{text:?}");
        assert_eq!(last.contains(ERASE), !is_logged, "{text:?}");
    }
}

#[test]
fn the_wait_for_a_delete_does_not_erase_a_warning() {
    let fake = Fake::start();
    fake.script.change(StatusResponse { index: 91, ..state(DeploymentStatus::Active, ReplicaState::Running) });
    *fake.script.has_lost_quorum.lock().unwrap() = true;
    let (mut ours, theirs) = terminal();
    let mut command = jaco_at(&fake.socket(), &["delete", "shop", "--wait"]);
    let mut child = on(&mut command, &theirs).stderr(theirs.try_clone().unwrap()).spawn().unwrap();
    let mut text = read_until(&mut ours, "the node has no quorum");
    fake.script.change(None);
    text += &read_until(&mut ours, "Deleted deployment");
    assert!(child.wait().unwrap().success());
    assert!(!line_after(&text, "the node has no quorum").contains(ERASE), "{text:?}");
}

#[test]
fn log_lines_have_a_color_per_replica_unless_colors_are_off() {
    let fake = Fake::start();
    *fake.script.logs.lock().unwrap() = vec![line("one"), line("last")];
    for (variable, expected) in
        [("LANG", "\x1b[0;36m[shop-web-0@n1]\x1b[0m last"), ("NO_COLOR", "\n[shop-web-0@n1] last")]
    {
        let (mut ours, theirs) = terminal();
        let mut command = jaco_at(&fake.socket(), &["logs", "shop"]);
        let mut child = on(&mut command, &theirs).env(variable, "1").stderr(Stdio::null()).spawn().unwrap();
        let text = read_until(&mut ours, "last");
        assert!(text.contains(expected), "{variable}: {text:?}");
        child.wait().unwrap();
    }
}

fn on<'a>(command: &'a mut Command, terminal: &File) -> &'a mut Command {
    command.stdout(terminal.try_clone().unwrap()).env("TERM", "xterm")
}
