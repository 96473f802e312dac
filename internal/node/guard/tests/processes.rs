//! Tests the guard with real processes and, if available, a real Docker daemon.
//!
//! An updater process renews the lease as the daemon does. When the updater is killed or stopped, the guard must kill
//! the guarded process in time.
// Test code: it may panic.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use jaco_guard::{GuardDir, GuardOptions, GuardSpec, GuardedContainer, Processes, boot_time, run, run_with};
use rustix::process::{Pid, Signal, kill_process};

const LEASE_TTL: Duration = Duration::from_millis(1_500);
const STOP_TIMEOUT: Duration = Duration::from_millis(1_500);
const DIR: &str = "JACO_GUARD_TEST_DIR";
const CONTAINER: &str = "JACO_GUARD_TEST_CONTAINER";
const VICTIM: &str = "JACO_GUARD_TEST_VICTIM";
const ENGINE: &str = "/var/run/docker.sock";

/// Kills one known process instead of searching by cgroup.
struct Victim(i32);

impl Processes for Victim {
    fn kill(&mut self, containers: &[&str]) -> usize {
        assert_eq!(containers.len(), 1);
        usize::from(kill_process(Pid::from_raw(self.0).unwrap(), Signal::KILL).is_ok())
    }
}

#[allow(clippy::disallowed_methods)] // No runtime here: real processes take real time.
fn pause(time: Duration) {
    std::thread::sleep(time);
}

fn spec(container: &str) -> GuardSpec {
    let guarded = GuardedContainer { id: container.to_owned(), grace: Duration::from_secs(10) };
    GuardSpec {
        lease_until: boot_time() + LEASE_TTL,
        stop_within: STOP_TIMEOUT,
        containers: vec![guarded],
        engine_socket: PathBuf::from("/nonexistent/engine.sock"),
    }
}

/// Not a real test: the process that renews the lease, as the daemon does.
#[test]
fn updater() {
    let (Some(dir), Ok(container)) = (std::env::var_os(DIR), std::env::var(CONTAINER)) else { return };
    let dir = GuardDir::new(PathBuf::from(dir));
    loop {
        dir.write(&spec(&container)).unwrap();
        pause(Duration::from_millis(200));
    }
}

/// Not a real test: the guard process.
#[test]
fn guard() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let options = GuardOptions::new(dir);
    match std::env::var(VICTIM) {
        Ok(pid) => run_with(&options, &mut Victim(pid.parse().unwrap())).unwrap(),
        Err(_) => run(&options).unwrap(),
    }
}

/// Returns a command that runs this test binary with only the test `name`.
fn test_command(name: &str, dir: &Path, container: &str, victim: Option<u32>) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", name, "--nocapture"]).env(DIR, dir).env(CONTAINER, container);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    match victim {
        Some(victim) => command.env(VICTIM, victim.to_string()),
        None => command.env_remove(VICTIM),
    };
    command
}

/// Kills the process when dropped.
struct KillOnDrop(Child);

impl KillOnDrop {
    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(i32::try_from(self.0.id()).unwrap()).unwrap(), signal).unwrap();
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_until(what: &str, timeout: Duration, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < timeout, "not within {timeout:?}: {what}");
        pause(Duration::from_millis(10));
    }
}

/// Sends the updater a signal after a few lease renewals. Returns how long the guarded process kept running.
fn lose_updater(signal: Signal) -> Duration {
    let dir = tempfile::tempdir().unwrap();
    let id = "e".repeat(64);
    let mut victim = KillOnDrop(Command::new("sleep").arg("60").spawn().unwrap());
    let updater = KillOnDrop(test_command("updater", dir.path(), &id, None).spawn().unwrap());
    let directory = GuardDir::new(dir.path());
    wait_until("orders", Duration::from_secs(5), || directory.read().unwrap().is_some());
    let guard = KillOnDrop(test_command("guard", dir.path(), &id, Some(victim.0.id())).spawn().unwrap());
    wait_until("a guard", Duration::from_secs(5), || directory.is_guarded().unwrap());
    pause(2 * (LEASE_TTL + STOP_TIMEOUT));
    assert!(victim.0.try_wait().unwrap().is_none(), "a lease that is renewed ends nothing");
    updater.signal(signal);
    let lost = Instant::now();
    wait_until("the end of the guarded process", Duration::from_secs(10), || victim.0.try_wait().unwrap().is_some());
    let lived = lost.elapsed();
    drop((updater, guard));
    lived
}

#[test]
fn the_guarded_process_is_killed_in_time_after_the_updater_is_killed() {
    let lived = lose_updater(Signal::KILL);
    assert!(lived > LEASE_TTL - Duration::from_millis(500) && lived < LEASE_TTL + STOP_TIMEOUT, "{lived:?}");
}

#[test]
fn the_guarded_process_is_killed_in_time_after_the_updater_is_stopped() {
    let lived = lose_updater(Signal::STOP);
    assert!(lived > LEASE_TTL - Duration::from_millis(500) && lived < LEASE_TTL + STOP_TIMEOUT, "{lived:?}");
}

#[test]
fn a_guard_is_started_once_and_again_when_it_was_killed() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    let mut command = test_command("guard", dir.path(), "", Some(1));
    // The spec has no containers, so no guard touches PID 1.
    wait_until("a guard", Duration::from_secs(5), || directory.start(&mut command).unwrap());
    wait_until("a guard", Duration::from_secs(5), || directory.start(&mut command).unwrap());
    let guards = || -> Vec<i32> {
        let marker = format!("{DIR}={}", dir.path().display());
        std::fs::read_dir("/proc")
            .unwrap()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter(|pid: &i32| {
                let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
                environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes())
            })
            .collect()
    };
    let first = guards();
    assert_eq!(first.len(), 1);
    kill_process(Pid::from_raw(first[0]).unwrap(), Signal::KILL).unwrap();
    wait_until("the lock is free", Duration::from_secs(5), || !directory.is_guarded().unwrap());
    wait_until("a guard", Duration::from_secs(5), || directory.start(&mut command).unwrap());
    let second = guards();
    assert!(second.len() == 1 && second != first);
    kill_process(Pid::from_raw(second[0]).unwrap(), Signal::KILL).unwrap();
}

fn docker(arguments: &[&str]) -> Option<String> {
    let output = Command::new("docker").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Imports a uniquely named image that contains only busybox.
fn import() -> Option<String> {
    let root = tempfile::tempdir().unwrap();
    let bin = root.path().join("bin");
    std::fs::create_dir(&bin).unwrap();
    std::fs::copy("/bin/busybox", bin.join("busybox")).ok()?;
    for applet in ["sh", "sleep"] {
        std::os::unix::fs::symlink("busybox", bin.join(applet)).unwrap();
    }
    let tar = root.path().join("root.tar");
    let status = Command::new("tar").arg("-C").arg(root.path()).arg("-cf").arg(&tar).arg("bin").status().ok()?;
    let name = format!("jaco-guard-test:{}", root.path().file_name()?.to_str()?.trim_start_matches('.').to_lowercase());
    status.success().then(|| docker(&["import", tar.to_str()?, &name])).flatten().map(|_| name)
}

/// Lets the lease expire for a container that ignores its stop signal. The guard must kill it in time, even if the
/// Docker socket does not exist.
fn expire_container_lease(name: &str, socket: &str) {
    let Some(image) = import() else {
        println!("SKIPPED {name}: no container engine, or no static busybox");
        return;
    };
    let script = "trap '' TERM; while :; do sleep 1; done";
    let id = docker(&["run", "-d", "--label", "jaco-guard-test", &image, "/bin/sh", "-c", script]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    directory.write(&GuardSpec { engine_socket: PathBuf::from(socket), ..spec(&id) }).unwrap();
    let until = directory.read().unwrap().unwrap().lease_until;
    let options = GuardOptions::new(dir.path());
    let guard = std::thread::spawn(move || run(&options));
    let runs = || docker(&["inspect", "-f", "{{.State.Running}}", &id]).as_deref() == Some("true");
    assert!(runs());
    let mut exited_at = None;
    let begun = Instant::now();
    while exited_at.is_none() && begun.elapsed() < Duration::from_secs(15) {
        if !runs() {
            exited_at = Some(boot_time());
        }
    }
    directory.write(&GuardSpec::default()).unwrap();
    docker(&["rm", "-f", &id]);
    docker(&["rmi", "-f", &image]);
    let exited_at = exited_at.expect("the container was not stopped");
    assert!(
        exited_at > until && exited_at < until + STOP_TIMEOUT + Duration::from_secs(1),
        "{:?} after {until:?}",
        exited_at - until
    );
    // The guard exits on its own after an idle minute, which the test does not wait for.
    drop(guard);
}

#[test]
fn a_container_that_ignores_its_stop_signal_is_killed() {
    expire_container_lease("a_container_that_ignores_its_stop_signal_is_killed", ENGINE);
}

#[test]
fn a_container_is_killed_while_docker_is_unreachable() {
    expire_container_lease("a_container_is_killed_while_docker_is_unreachable", "/nonexistent/engine.sock");
}
