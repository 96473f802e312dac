use super::*;

#[test]
fn a_bound_socket_has_its_mode_and_a_stale_one_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("run/jaco.sock");
    drop(bind_control(&path).unwrap());
    assert!(path.exists(), "a socket file stays behind a process that was killed");
    let listener = bind_control(&path).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, CONTROL_MODE);
    assert!(matches!(bind_control(&path), Err(SocketError::InUse { .. })));
    drop(listener);
}

#[test]
fn directory_creation_error_names_the_socket() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, b"").unwrap();
    let error = bind_control(&file.join("below/jaco.sock")).unwrap_err();
    assert!(error.to_string().contains("jaco.sock"), "{error}");
}
