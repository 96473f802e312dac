//! Tests the helper's protocol with the real driver, on requests that need no DRBD.

use super::*;
use crate::Drbd;

fn resource(name: &str, minor: u32) -> Resource {
    Resource { name: name.to_owned(), minor, size: 0, is_sync: false, addresses: None }
}

#[tokio::test]
async fn the_helper_changes_only_its_own_files_and_devices() {
    let directory = tempfile::tempdir().unwrap();
    let (storage, socket) = (directory.path().join("storage"), directory.path().join("socket"));
    for path in [storage.join("db.1.2"), directory.path().join("other.1")] {
        std::fs::create_dir_all(path).unwrap();
    }
    let mut server = JoinSet::new();
    server.spawn(serve(UnixListener::bind(&socket).unwrap(), Arc::new(Drbd::new(&storage)), Duration::MAX));
    let client = Client { socket };
    for (name, minor) in [("../other.1", 100_255), ("..", 100_255), ("handler", 100_255), ("db.1.2", 0)] {
        let error = client.delete(&resource(name, minor)).await.unwrap_err();
        assert_eq!(error.to_string(), "invalid volume name or device number");
    }
    assert!(storage.join("db.1.2").exists() && directory.path().join("other.1").exists());
    client.delete(&resource("db.1.2", 100_255)).await.unwrap();
    assert!(!storage.join("db.1.2").exists());
}

#[tokio::test]
async fn a_request_of_a_daemon_that_has_exited_is_dropped() {
    let storage = tempfile::tempdir().unwrap();
    std::fs::create_dir(storage.path().join("db.1.2")).unwrap();
    let (mut daemon, mut helper) = UnixStream::pair().unwrap();
    write_line(&mut daemon, &Request::Copy(resource("db.1.2", 100_255), Operation::Delete)).await.unwrap();
    // Unlike closing, this also reaches a duplicate of the descriptor in a concurrent fork.
    daemon.into_std().unwrap().shutdown(std::net::Shutdown::Both).unwrap();
    execute(&Drbd::new(storage.path()), &KeyedLock::default(), &mut helper).await.unwrap_err();
    assert!(storage.path().join("db.1.2").exists());
}

#[tokio::test(start_paused = true)]
async fn an_idle_helper_exits_and_the_client_says_how_to_start_it() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    serve(listener, Arc::new(Drbd::new(directory.path())), Duration::from_secs(20)).await.unwrap();
    let error = Client { socket: directory.path().join("missing") }.probe().await.unwrap_err();
    assert!(error.to_string().contains("systemctl start jaco-replication.socket"), "{error}");
}
