use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn container(name: char, grace: Duration) -> GuardedContainer {
    GuardedContainer { id: String::from(name).repeat(64), grace }
}

fn spec(until: Duration, within: Duration) -> GuardSpec {
    GuardSpec {
        lease_until: until,
        stop_within: within,
        containers: vec![container('a', 60 * SECOND)],
        engine_socket: PathBuf::from("/nonexistent/engine.sock"),
    }
}

#[test]
fn containers_are_stopped_after_the_lease_and_killed_before_the_deadline() {
    let spec = spec(100 * SECOND, 10 * SECOND);
    let a = &spec.containers[0];
    let nothing = Due { next_at: Some(100 * SECOND + STOP_DELAY), ..Due::default() };
    assert_eq!(due(&spec, Duration::ZERO), nothing);
    assert_eq!(due(&spec, 100 * SECOND), nothing);
    let kill_at = 110 * SECOND - KILL_MARGIN;
    let stop = Due { stop: vec![(a, kill_at)], next_at: Some(kill_at), ..Due::default() };
    assert_eq!(due(&spec, 101 * SECOND), stop);
    let kill = |next_at| Due { kill: vec![a], next_at: Some(next_at), ..Due::default() };
    assert_eq!(due(&spec, kill_at), kill(kill_at + SCAN_INTERVAL));
    assert_eq!(due(&spec, 200 * SECOND), kill(200 * SECOND + SLOW_SCAN_INTERVAL));
}

#[test]
fn each_container_has_its_own_grace_period() {
    let mut spec = spec(100 * SECOND, 10 * SECOND);
    spec.containers = vec![container('a', 2 * SECOND), container('b', 6 * SECOND)];
    let [a, b] = spec.containers.as_slice() else { panic!() };
    let (first, second) = (102 * SECOND - KILL_MARGIN, 106 * SECOND - KILL_MARGIN);
    let stopping = due(&spec, 101 * SECOND);
    assert_eq!(stopping, Due { stop: vec![(a, first), (b, second)], next_at: Some(first), ..Due::default() });
    let after_first = due(&spec, 102 * SECOND);
    assert_eq!(
        (after_first.stop, after_first.kill, after_first.next_at),
        (vec![(b, second)], vec![a], Some(102 * SECOND + SCAN_INTERVAL))
    );
    assert_eq!(due(&spec, 106 * SECOND).kill, [a, b]);
}

#[test]
fn a_very_short_stop_timeout_kills_when_the_lease_expires() {
    let spec = spec(100 * SECOND, SECOND / 10);
    assert_eq!(due(&spec, 99 * SECOND).next_at, Some(100 * SECOND));
    assert_eq!(due(&spec, 100 * SECOND).kill.len(), 1);
    assert_eq!(due(&spec, 100 * SECOND).next_at, Some(100 * SECOND + SCAN_INTERVAL));
}

#[test]
fn without_a_lease_nothing_may_run_and_without_containers_nothing_is_due() {
    assert_eq!(due(&spec(Duration::ZERO, 10 * SECOND), 500 * SECOND).kill.len(), 1);
    let nothing = GuardSpec { containers: Vec::new(), ..spec(100 * SECOND, SECOND) };
    assert_eq!(due(&nothing, 500 * SECOND), Due::default());
}

/// Finds a container process in the first scan only, and counts the scans.
#[derive(Clone, Default)]
struct ScanCounter(Arc<AtomicUsize>);

impl Processes for ScanCounter {
    fn kill(&mut self, containers: &[&str]) -> usize {
        if self.0.fetch_add(1, Ordering::Relaxed) == 0 { containers.len() } else { 0 }
    }
}

#[allow(clippy::disallowed_methods)] // No runtime here.
fn wait_until(holds: impl Fn() -> bool) {
    let join = boot_time() + 10 * SECOND;
    while !holds() {
        assert!(boot_time() < join, "not within 10 s");
        std::thread::sleep(SECOND / 100);
    }
}

/// A guard running in a thread, watching a directory that a daemon writes to.
struct Rig {
    dir: tempfile::TempDir,
    daemon: GuardDir,
    scans: ScanCounter,
    guard: Option<std::thread::JoinHandle<Result<(), RunError>>>,
}

impl Rig {
    /// Writes a spec for one container, with a lease of this length.
    fn new(lease: Duration) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        let rig = Rig { daemon: GuardDir::new(dir.path()), dir, scans: ScanCounter::default(), guard: None };
        rig.daemon.write(&spec(boot_time() + lease, SECOND / 10)).unwrap();
        rig
    }

    fn start(&mut self) {
        let options = GuardOptions { idle_timeout: SECOND / 5, ..GuardOptions::new(self.dir.path()) };
        let mut scans = self.scans.clone();
        self.guard = Some(std::thread::spawn(move || run_with(&options, &mut scans)));
    }

    /// Waits until the guard has scanned for processes this many times.
    fn wait_for_scans(&self, times: usize) {
        wait_until(|| self.scans.0.load(Ordering::Relaxed) >= times);
    }

    /// Replaces the spec file atomically, as a daemon does.
    fn replace(&self, change: impl Fn(&str) -> String) {
        let (file, next) = (self.dir.path().join("charge"), self.dir.path().join("next"));
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&next, change(&text)).unwrap();
        std::fs::rename(&next, &file).unwrap();
    }

    fn join(&mut self) -> Result<(), RunError> {
        let guard = self.guard.take().unwrap();
        wait_until(|| guard.is_finished());
        guard.join().unwrap()
    }
}

#[test]
fn a_guard_exits_when_its_daemon_is_gone_and_nothing_is_left() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    // Twenty scans take a second, which is five times this guard's idle timeout.
    rig.wait_for_scans(20);
    rig.daemon = GuardDir::new(rig.dir.path());
    rig.join().unwrap();
}

#[test]
fn a_guard_exits_immediately_on_a_spec_in_a_newer_format() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    rig.wait_for_scans(1);
    rig.replace(|text| text.replacen("jaco-guard 1 ", "jaco-guard 2 ", 1));
    let result = rig.join();
    assert!(matches!(result, Err(RunError::Spec(GuardDirError::Newer { format: 2, .. }))), "{result:?}");
    assert!(!rig.daemon.is_guarded().unwrap(), "the place is free for the newer one");
}

#[test]
fn an_unreadable_spec_leaves_the_previous_one_in_force() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    rig.wait_for_scans(1);
    rig.replace(|_| "torn".to_owned());
    rig.wait_for_scans(10);
    rig.daemon.write(&GuardSpec::default()).unwrap();
    rig.join().unwrap();
}

#[test]
fn a_guard_without_any_readable_spec_exits_immediately() {
    let mut rig = Rig::new(600 * SECOND);
    rig.replace(|_| "torn".to_owned());
    rig.start();
    let result = rig.join();
    assert!(matches!(result, Err(RunError::Spec(GuardDirError::Corrupt { .. }))), "{result:?}");
    assert!(!rig.daemon.is_guarded().unwrap());
}
