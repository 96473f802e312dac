use super::*;

fn spec() -> GuardSpec {
    let container = GuardedContainer { id: "a".repeat(64), grace: Duration::from_secs(10) };
    GuardSpec {
        lease_until: Duration::from_millis(12_345),
        stop_within: Duration::from_secs(10),
        containers: vec![container],
        engine_socket: PathBuf::from("/run/docker.sock"),
    }
}

#[test]
fn a_spec_round_trips_and_its_format_is_stable() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path().join("guard"));
    assert_eq!(directory.read().unwrap(), None);
    directory.write(&spec()).unwrap();
    assert_eq!(directory.read().unwrap(), Some(spec()));
    let text = fs::read_to_string(directory.path().join(SPEC_FILE)).unwrap();
    let id = "a".repeat(64);
    let body = format!(
        r#"{{"lease_until":{{"secs":12,"nanos":345000000}},"stop_within":{{"secs":10,"nanos":0}},"containers":[{{"id":"{id}","grace":{{"secs":10,"nanos":0}}}}],"engine_socket":"/run/docker.sock"}}"#
    );
    assert_eq!(text, format!("jaco-guard 1 {}\n{body}", boot_id().unwrap()));
}

#[test]
fn a_spec_without_the_newest_field_is_readable() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    let body = r#"{"lease_until":{"secs":12,"nanos":0},"stop_within":{"secs":10,"nanos":0},"containers":[]}"#;
    fs::write(dir.path().join(SPEC_FILE), format!("jaco-guard 1 {}\n{body}", boot_id().unwrap())).unwrap();
    let spec = directory.read().unwrap().unwrap();
    assert_eq!((spec.lease_until, spec.engine_socket), (Duration::from_secs(12), default_socket()));
}

#[test]
fn a_spec_from_another_boot_is_ignored_and_an_unreadable_one_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    directory.write(&spec()).unwrap();
    let file = dir.path().join(SPEC_FILE);
    let boot = boot_id().unwrap();
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text.replace(&boot, "another-boot")).unwrap();
    assert_eq!(directory.read().unwrap(), None);
    for text in ["", "jaco-guard 1", "\0\0\0\n{}", &format!("{MAGIC} {FORMAT} {boot}\n{{torn")] {
        fs::write(&file, text).unwrap();
        assert!(matches!(directory.read(), Err(GuardDirError::Corrupt { .. })), "{text:?}");
    }
    fs::write(&file, format!("{MAGIC} {} {boot}\nanything", FORMAT + 1)).unwrap();
    assert!(matches!(directory.read(), Err(GuardDirError::Newer { format, .. }) if format == FORMAT + 1));
}

/// Waits until a lock is released. Other tests spawn processes, and each child holds all open files between fork and
/// exec.
fn is_released(mut is_held: impl FnMut() -> Result<bool, GuardDirError>) -> bool {
    let end = std::time::Instant::now() + Duration::from_secs(10);
    while std::time::Instant::now() < end {
        if !is_held().unwrap() {
            return true;
        }
        std::thread::yield_now();
    }
    false
}

#[test]
fn a_guard_sees_whether_its_daemon_runs() {
    let dir = tempfile::tempdir().unwrap();
    let (daemon, guard) = (GuardDir::new(dir.path()), GuardDir::new(dir.path()));
    assert!(!guard.has_daemon().unwrap());
    daemon.write(&spec()).unwrap();
    assert!(guard.has_daemon().unwrap());
    drop(daemon);
    assert!(is_released(|| guard.has_daemon()));
}

#[test]
fn the_service_manager_is_tried_first_until_a_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path().join("guard"));
    let manager = std::os::unix::net::UnixListener::bind(dir.path().join("guard.sock")).unwrap();
    manager.set_nonblocking(true).unwrap();
    let mut missing = Command::new("/nonexistent");
    // While the manager may still start the guard, the daemon starts none itself.
    for _ in 0..10 {
        assert!(!directory.start(&mut missing).unwrap());
        manager.accept().unwrap();
    }
    let long_ago = |requested_at: Duration| requested_at - ACTIVATION_TIMEOUT;
    let mut starts = directory.starts.lock().unwrap();
    starts.requested_at = starts.requested_at.map(long_ago);
    drop(starts);
    assert!(matches!(directory.start(&mut missing), Err(GuardDirError::Start(_))), "it starts one itself");
    assert!(manager.accept().is_err());
    let lock = directory.lock().unwrap();
    assert!(directory.start(&mut missing).unwrap());
    drop(lock);
    assert!(is_released(|| directory.start(&mut missing)));
    manager.accept().unwrap();
}

#[test]
fn a_guard_that_exits_immediately_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    let mut broken = Command::new("false");
    let error = (0..1_000_000).find_map(|_| directory.start(&mut broken).err()).unwrap();
    assert!(error.to_string().contains("exit status: 1"), "{error}");
}

#[test]
fn the_lock_shows_whether_a_guard_runs() {
    let dir = tempfile::tempdir().unwrap();
    let directory = GuardDir::new(dir.path());
    assert!(!directory.is_guarded().unwrap());
    let lock = directory.lock().unwrap();
    assert!(directory.is_guarded().unwrap());
    drop(lock);
    assert!(is_released(|| directory.is_guarded()));
}
