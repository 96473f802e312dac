use super::*;

#[test]
fn every_form_of_a_container_cgroup_matches_and_nothing_else_does() {
    let id = "0123456789abcdef".repeat(4);
    for path in [
        format!("12:pids:/docker/{id}"),
        format!("0::/system.slice/docker-{id}.scope"),
        format!("1:name=systemd:/custom/parent/{id}/init"),
        format!("0::/\n5:memory:/../../docker/{id}"),
    ] {
        assert!(is_in_container(&path, &id), "{path}");
    }
    let other_id = "f".repeat(64);
    for path in [format!("0::/docker/{other_id}"), "0::/".to_owned(), String::new(), format!("0::/docker/x{id}")] {
        assert!(!is_in_container(&path, &id), "{path}");
    }
    assert!(!is_in_container("0::/docker/", ""), "an empty id is nobody's");
    assert!(!is_in_container("0::/docker/abc", "abc"), "nor is a short one");
}

#[test]
fn a_process_is_killed_even_without_pidfd_support() {
    use std::os::unix::process::ExitStatusExt;

    let mut child = std::process::Command::new("sleep").arg("10").spawn().unwrap();
    kill(Pid::from_child(&child), Err(Errno::NOSYS)).unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
}
