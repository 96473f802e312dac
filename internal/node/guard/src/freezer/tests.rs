//! Tests the freezer against a fake Docker daemon that only tracks which containers are paused.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::freeze;

struct Rig {
    paused: Arc<Mutex<BTreeSet<String>>>,
    daemon: BufReader<UnixStream>,
    freezer: JoinHandle<()>,
    _dir: tempfile::TempDir,
}

/// The fake daemon fails to pause `broken`, and `ended` is not running.
fn response(paused: &mut BTreeSet<String>, request: &str) -> u16 {
    let [_, _, _, container, action] = request.split(' ').nth(1).unwrap().split('/').collect::<Vec<_>>()[..] else {
        panic!("{request}")
    };
    let has_changed = match (action, container) {
        ("pause", "broken") => return 500,
        ("pause", "ended") => false,
        ("pause", _) => paused.insert(container.to_owned()),
        _ => paused.remove(container),
    };
    if has_changed { 204 } else { 409 }
}

impl Rig {
    fn start(freeze_request: &str, paused_before: &[&str]) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine");
        let paused = Arc::new(Mutex::new(paused_before.iter().map(|name| (*name).to_owned()).collect()));
        let (listener, engine_paused) = (UnixListener::bind(&socket).unwrap(), Arc::clone(&paused));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let head: Vec<String> =
                    BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
                let status = response(&mut engine_paused.lock().unwrap(), &head[0]);
                (&stream).write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).unwrap();
            }
        });
        let (mut daemon, own) = UnixStream::pair().unwrap();
        let input = BufReader::new(own.try_clone().unwrap());
        let freezer = std::thread::spawn(move || drop(freeze(&socket, input, own)));
        writeln!(daemon, "{freeze_request}").unwrap();
        Rig { paused, daemon: BufReader::new(daemon), freezer, _dir: dir }
    }

    fn line(&mut self) -> String {
        self.daemon.by_ref().lines().next().unwrap().unwrap()
    }

    fn thaw(&mut self) -> String {
        writeln!(self.daemon.get_mut()).unwrap();
        self.line()
    }

    fn paused(&self) -> Vec<String> {
        self.paused.lock().unwrap().iter().cloned().collect()
    }
}

#[test]
fn it_unpauses_only_the_containers_that_it_paused() {
    let mut rig = Rig::start("60000 db ended users web", &["users"]);
    assert_eq!(rig.line(), "frozen");
    assert_eq!(rig.paused(), ["db", "users", "web"]);
    assert_eq!(rig.thaw(), "thawed");
    assert_eq!(rig.paused(), ["users"]);
}

#[test]
fn the_freeze_ends_with_the_daemon() {
    let mut rig = Rig::start("3600000 db", &[]);
    assert_eq!(rig.line(), "frozen");
    drop(rig.daemon);
    rig.freezer.join().unwrap();
    assert!(rig.paused.lock().unwrap().is_empty());
}

#[test]
fn the_freeze_times_out_while_the_daemon_hangs() {
    let mut rig = Rig::start("100 db", &[]);
    let last = (0..2).map(|_| rig.line()).find(|line| line != "frozen");
    assert_eq!((last.as_deref(), rig.paused().len()), (Some("late"), 0));
}

#[test]
fn unpausing_a_container_fails_the_freeze() {
    let mut rig = Rig::start("60000 db web", &[]);
    assert_eq!(rig.line(), "frozen");
    rig.paused.lock().unwrap().remove("web");
    assert!(rig.thaw().starts_with("failed: another process"));
    assert!(rig.paused().is_empty());
}

#[test]
fn unpausing_a_container_that_a_user_had_paused_fails_the_freeze() {
    let mut rig = Rig::start("60000 db users", &["users"]);
    assert_eq!(rig.line(), "frozen");
    rig.paused.lock().unwrap().remove("users");
    assert!(rig.thaw().starts_with("failed: another process"));
    assert!(rig.paused().is_empty());
}

#[test]
fn a_container_that_cannot_be_paused_leaves_none_frozen() {
    let mut rig = Rig::start("60000 db broken web", &[]);
    assert_eq!(rig.line(), "failed: Docker responded with status 500");
    assert!(rig.paused().is_empty());
}

/// Spawns a shell with the container runtime's process name and these trailing arguments. It exits when its input
/// closes.
fn runtime_process(dir: &std::path::Path, arguments: &str) -> Child {
    let runc = dir.join("runc");
    drop(std::os::unix::fs::symlink("/bin/sh", &runc));
    let mut command = Command::new(runc);
    command.args(["-c", "echo; read line"]).args(arguments.split(' '));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    child
}

#[test]
fn only_execs_starting_in_containers_that_it_paused_are_killed() {
    let (dir, id) = (tempfile::tempdir().unwrap(), std::process::id());
    for (rest_of_request, response) in [("", "frozen"), (" broken", "failed: Docker responded with status 500")] {
        let processes = [
            format!("exec --detach --pid-file file db-{id}"),
            format!("exec --detach --pid-file file users-{id}"),
            format!("exec --detach --pid-file db-{id} other-{id}"),
            format!("resume db-{id}"),
        ];
        let processes = processes.map(|arguments| runtime_process(dir.path(), &arguments));
        let mut rig = Rig::start(&format!("60000 db-{id} users-{id}{rest_of_request}"), &[&format!("users-{id}")]);
        assert_eq!(rig.line(), response);
        assert_eq!(processes.map(|mut child| child.wait().unwrap().signal()), [Some(9), None, None, None]);
        // Without its Docker daemon, the freezer would assume that it paused `users`, and kill the processes of the
        // next iteration.
        drop(rig.daemon);
        rig.freezer.join().unwrap();
    }
}
