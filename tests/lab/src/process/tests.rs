use super::*;

#[test]
fn a_process_name_with_parentheses_is_parsed() {
    let text = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 1 2 0 0 20 0 1 0 987654 1000 10";
    assert_eq!(parse_stat(text), Some(('S', 987_654)));
    assert_eq!(parse_stat("42 (cut off) S 1"), None);
}

#[test]
fn a_record_with_another_start_time_does_not_match_the_process() {
    let own = PidRecord::of(std::process::id()).unwrap();
    assert!(own.is_alive());
    let other = PidRecord { started: own.started + 1, ..own };
    assert!(!other.is_alive());
    assert!(!other.signal(Signal::KILL).unwrap(), "or this test would be dead");
    assert!(other.wait(Duration::from_secs(1)).unwrap());
}

#[test]
fn a_child_is_waited_for_until_a_deadline() {
    let mut child = Command::new("sleep").arg("60").spawn().unwrap();
    let record = PidRecord::of(child.id()).unwrap();
    assert!(wait_child(&mut child, Duration::from_millis(20)).unwrap().is_none());
    record.kill().unwrap();
    assert_eq!(exit_code(wait_child(&mut child, Duration::from_secs(5)).unwrap().unwrap()), 137);
}

#[test]
fn a_command_that_takes_too_long_is_killed() {
    let mut command = Command::new("sh");
    command.args(["-c", "echo begun; sleep 60"]);
    let output = run(command, "sh", Duration::from_millis(200)).unwrap();
    assert_eq!((output.status, output.stdout.as_str()), (137, "begun\n"));
    assert!(output.stderr.contains("200ms"), "{}", output.stderr);
    assert!(output.ok().is_err());
}

#[test]
fn a_pid_reused_by_a_thread_counts_as_exited() {
    std::thread::spawn(|| {
        let link = std::fs::read_link("/proc/thread-self").unwrap();
        let pid = link.file_name().unwrap().to_str().unwrap().parse().unwrap();
        let ended = PidRecord { pid, started: 1 };
        assert!(!ended.signal(Signal::KILL).unwrap());
        assert!(ended.wait(Duration::ZERO).unwrap());
    })
    .join()
    .unwrap();
}

#[test]
fn waiting_for_a_process_includes_its_last_thread() {
    let script = "import ctypes, threading, time\n\
                  threading.Thread(target=time.sleep, args=[60]).start()\n\
                  ctypes.CDLL(None).pthread_exit(0)";
    let mut child = Command::new("python3").args(["-c", script]).spawn().unwrap();
    let record = PidRecord::of(child.id()).unwrap();
    let is_zombie = || if record.is_alive() { Err("it runs".to_owned()) } else { Ok(()) };
    eventually(Duration::from_secs(20), "the first thread has exited", is_zombie).unwrap();
    let has_exited = record.wait(Duration::ZERO).unwrap();
    child.kill().unwrap();
    assert!(!has_exited && record.wait(KILL_TIMEOUT).unwrap());
    child.wait().unwrap();
}
