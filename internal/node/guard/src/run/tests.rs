use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn held(name: char, grace: Duration) -> GuardedContainer {
    GuardedContainer { id: String::from(name).repeat(64), grace }
}

fn orders(until: Duration, within: Duration) -> GuardOrders {
    GuardOrders {
        lease_until: until,
        stop_within: within,
        containers: vec![held('a', 60 * SECOND)],
        engine_socket: PathBuf::from("/nonexistent/engine.sock"),
    }
}

#[test]
fn containers_are_stopped_after_the_lease_and_killed_before_the_time_is_over() {
    let orders = orders(100 * SECOND, 10 * SECOND);
    let a = &orders.containers[0];
    let nothing = Due { again: Some(100 * SECOND + PRECEDENCE), ..Due::default() };
    assert_eq!(due(&orders, Duration::ZERO), nothing);
    assert_eq!(due(&orders, 100 * SECOND), nothing);
    let kill_at = 110 * SECOND - KILL_MARGIN;
    let stop = Due { stop: vec![(a, kill_at)], again: Some(kill_at), ..Due::default() };
    assert_eq!(due(&orders, 101 * SECOND), stop);
    let kill = |again| Due { kill: vec![a], again: Some(again), ..Due::default() };
    assert_eq!(due(&orders, kill_at), kill(kill_at + SWEEP));
    assert_eq!(due(&orders, 200 * SECOND), kill(200 * SECOND + SWEEP_LATER));
}

#[test]
fn each_container_has_its_own_time() {
    let mut orders = orders(100 * SECOND, 10 * SECOND);
    orders.containers = vec![held('a', 2 * SECOND), held('b', 6 * SECOND)];
    let [a, b] = orders.containers.as_slice() else { panic!() };
    let (first, second) = (102 * SECOND - KILL_MARGIN, 106 * SECOND - KILL_MARGIN);
    let stopping = due(&orders, 101 * SECOND);
    assert_eq!(stopping, Due { stop: vec![(a, first), (b, second)], again: Some(first), ..Due::default() });
    let after_first = due(&orders, 102 * SECOND);
    assert_eq!(
        (after_first.stop, after_first.kill, after_first.again),
        (vec![(b, second)], vec![a], Some(102 * SECOND + SWEEP))
    );
    assert_eq!(due(&orders, 106 * SECOND).kill, [a, b]);
}

#[test]
fn a_time_that_leaves_no_room_is_a_kill_at_the_end_of_the_lease() {
    let orders = orders(100 * SECOND, SECOND / 10);
    assert_eq!(due(&orders, 99 * SECOND).again, Some(100 * SECOND));
    assert_eq!(due(&orders, 100 * SECOND).kill.len(), 1);
    assert_eq!(due(&orders, 100 * SECOND).again, Some(100 * SECOND + SWEEP));
}

#[test]
fn without_a_lease_nothing_may_run_and_without_containers_nothing_is_due() {
    assert_eq!(due(&orders(Duration::ZERO, 10 * SECOND), 500 * SECOND).kill.len(), 1);
    let nothing = GuardOrders { containers: Vec::new(), ..orders(100 * SECOND, SECOND) };
    assert_eq!(due(&nothing, 500 * SECOND), Due::default());
}

/// Finds a container process in the first scan only, and counts the scans.
#[derive(Clone, Default)]
struct Found(Arc<AtomicUsize>);

impl Processes for Found {
    fn kill(&mut self, containers: &[&str]) -> usize {
        if self.0.fetch_add(1, Ordering::Relaxed) == 0 { containers.len() } else { 0 }
    }
}

#[allow(clippy::disallowed_methods)] // No runtime here.
fn wait_until(holds: impl Fn() -> bool) {
    let end = boot_time() + 10 * SECOND;
    while !holds() {
        assert!(boot_time() < end, "not within 10 s");
        std::thread::sleep(SECOND / 100);
    }
}

/// A guard running in a thread, watching a directory that a daemon writes to.
struct Rig {
    dir: tempfile::TempDir,
    daemon: OrdersDir,
    found: Found,
    guard: Option<std::thread::JoinHandle<Result<(), RunError>>>,
}

impl Rig {
    /// Writes a spec for one container, with a lease of this length.
    fn new(lease: Duration) -> Rig {
        let dir = tempfile::tempdir().unwrap();
        let rig = Rig { daemon: OrdersDir::new(dir.path()), dir, found: Found::default(), guard: None };
        rig.daemon.write(&orders(boot_time() + lease, SECOND / 10)).unwrap();
        rig
    }

    fn start(&mut self) {
        let options = GuardOptions { idle: SECOND / 5, ..GuardOptions::new(self.dir.path()) };
        let mut found = self.found.clone();
        self.guard = Some(std::thread::spawn(move || run_with(&options, &mut found)));
    }

    /// Waits until the guard has scanned for processes this many times.
    fn until_searched(&self, times: usize) {
        wait_until(|| self.found.0.load(Ordering::Relaxed) >= times);
    }

    /// Replaces the spec file atomically, as a daemon does.
    fn replace(&self, change: impl Fn(&str) -> String) {
        let (file, next) = (self.dir.path().join("charge"), self.dir.path().join("next"));
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&next, change(&text)).unwrap();
        std::fs::rename(&next, &file).unwrap();
    }

    fn end(&mut self) -> Result<(), RunError> {
        let guard = self.guard.take().unwrap();
        wait_until(|| guard.is_finished());
        guard.join().unwrap()
    }
}

#[test]
fn a_guard_ends_when_its_daemon_is_gone_and_nothing_is_left() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    // Twenty scans take a second, which is five times this guard's idle timeout.
    rig.until_searched(20);
    rig.daemon = OrdersDir::new(rig.dir.path());
    rig.end().unwrap();
}

#[test]
fn a_guard_that_finds_orders_of_a_newer_format_ends_at_once() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    rig.until_searched(1);
    rig.replace(|text| text.replacen("jaco-guard 1 ", "jaco-guard 2 ", 1));
    let ended = rig.end();
    assert!(matches!(ended, Err(RunError::GuardOrders(OrdersError::Newer { format: 2, .. }))), "{ended:?}");
    assert!(!rig.daemon.is_guarded().unwrap(), "the place is free for the newer one");
}

#[test]
fn after_unreadable_orders_the_ones_before_them_count() {
    let mut rig = Rig::new(Duration::ZERO);
    rig.start();
    rig.until_searched(1);
    rig.replace(|_| "torn".to_owned());
    rig.until_searched(10);
    rig.daemon.write(&GuardOrders::default()).unwrap();
    rig.end().unwrap();
}

#[test]
fn a_guard_that_finds_only_unreadable_orders_ends_at_once() {
    let mut rig = Rig::new(600 * SECOND);
    rig.replace(|_| "torn".to_owned());
    rig.start();
    let ended = rig.end();
    assert!(matches!(ended, Err(RunError::GuardOrders(OrdersError::Damaged { .. }))), "{ended:?}");
    assert!(!rig.daemon.is_guarded().unwrap());
}
