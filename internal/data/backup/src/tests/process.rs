//! Tests the helper with the real restic, and with scripts that simulate a hanging one.

use std::sync::Arc;
use std::time::Duration;

use crate::helper::HelperRequest;
use crate::helper::frames::Kind;
use crate::launch::{find_executable, launch};
use crate::{Access, Address, Command, HelperResources, InProcess, Restic, ResticBinary, Secrets};

#[tokio::test]
async fn restic_names_its_failures_and_reads_without_a_lock() {
    if find_executable("restic", "restic").is_err() {
        return println!("SKIPPED restic_names_its_failures_and_reads_without_a_lock: restic is not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let run = async |password: &str, command| {
        let address = Address::Directory(dir.path().join("with a, blank").display().to_string());
        let access = Access { address, other_node: None, secrets: Secrets::default().with_password(password) };
        let result =
            ResticBinary { launcher: Arc::new(InProcess), tunnels: None }.run(&access, &command, &|_| {}).await;
        result.map_err(|error| error.details["reason"].clone())
    };
    assert_eq!(run("sesame", Command::Open).await.unwrap_err(), "missing");
    let address = dir.path().join("with a, blank");
    let restic = |arguments: &[&str]| {
        let mut restic = std::process::Command::new(find_executable("restic", "restic").unwrap());
        restic.args(["--quiet", "--no-cache"]).args(arguments);
        assert!(restic.env("RESTIC_REPOSITORY", &address).env("RESTIC_PASSWORD", "sesame").status().unwrap().success());
    };
    restic(&["init"]);
    restic(&["backup", address.join("config").to_str().unwrap()]);
    assert_eq!(run("other", Command::Snapshots).await.unwrap_err(), "wrong_key");
    // Old versions take a lock for some commands despite --no-lock.
    std::fs::remove_dir(address.join("locks")).unwrap();
    std::fs::write(address.join("locks"), "").unwrap();
    for command in [Command::Open, Command::Snapshots, Command::Check] {
        assert_eq!(run("sesame", command).await.unwrap().omission, None);
    }
    let snapshot = address.join("snapshots").read_dir().unwrap().next().unwrap().unwrap().path();
    let mut bytes = std::fs::read(&snapshot).unwrap();
    bytes[20] ^= 1;
    std::fs::remove_file(&snapshot).unwrap();
    std::fs::write(&snapshot, bytes).unwrap();
    assert!(run("sesame", Command::Snapshots).await.unwrap().omission.is_some());
}

#[tokio::test]
async fn child_is_interrupted_and_its_secrets_are_deleted_when_the_daemon_disconnects() {
    let script = "trap 'echo >\"$1\"; exit' INT; pwd; while :; do sleep 0.05; done";
    let marker = tempfile::NamedTempFile::new().unwrap();
    let arguments = ["-c", script, "sh", marker.path().to_str().unwrap()].map(str::to_owned).into();
    let order = HelperRequest {
        program: "/bin/sh".into(),
        arguments,
        files: [("key".into(), "k".to_owned().into())].into(),
        ..HelperRequest::default()
    };
    let (input, mut frames) = launch(&InProcess, HelperResources::default(), &order).await.unwrap();
    let (Kind::Stdout, dir) = frames.next().await.unwrap() else { panic!("no output") };
    let key = std::path::Path::new(std::str::from_utf8(&dir).unwrap().trim()).join("key");
    assert!(key.exists());
    drop(input);
    tokio::time::timeout(Duration::from_secs(30), async { while frames.next().await.is_ok() {} }).await.unwrap();
    assert!(!key.exists() && marker.path().metadata().unwrap().len() == 1);
}
