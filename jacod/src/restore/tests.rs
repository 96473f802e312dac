//! Tests restore and recovery on real data directories, with a cluster as `jaco cluster init` creates it.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use jaco_consensus::{DataDirLock, Options, ReplicatedStore};
use jaco_controlplane::{BackupOrigin, Encryption, Staging, decrypt_data_keys, write_backup};
use jaco_identity::{EncryptionSecretKey, NodeDirectory, load_node_id, load_or_create_node_id};
use jaco_proto::v1;
use jaco_state::{Store, Transaction, View};
use jaco_types::{JoinToken, Tombstone};

use super::*;
use crate::config::{HostEnvironment, Interface};
use crate::consensus::joining_machine;
use crate::recover::{self, RecoverArguments};
use crate::trust::Trust;

fn config(data_dir: &Path, hostname: &str) -> Config {
    let environment = HostEnvironment {
        system_hostname: hostname.to_owned(),
        interfaces: vec![Interface { name: "eth0".into(), address: [192, 168, 1, 5].into() }],
        log_override: None,
    };
    Config::parse(&format!("data_dir: {}\n", data_dir.display()), &environment).unwrap()
}

struct Cluster {
    dir: tempfile::TempDir,
    config: Config,
    id: NodeId,
    recovery: RecoveryKey,
    view: View,
    authority: String,
}

impl Cluster {
    /// Returns a stopped cluster with this node and one other.
    async fn stopped() -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path(), "node-a");
        let id = load_or_create_node_id(dir.path(), 0xa).unwrap();
        let clock = Arc::new(SystemClock::new());
        let now_ms = clock.now_ms();
        let store = ReplicatedStore::open(Options::new(dir.path(), id)).await.unwrap();
        let recovery = RecoveryKey::generate().unwrap();
        let request = v1::InitRequest {
            name: "prod".to_owned(),
            recovery_public_key: recovery.public().to_string(),
            ..v1::InitRequest::default()
        };
        joining_machine(&config, &store, clock).init_cluster(request, "local").await.unwrap();
        let seal = NodeDirectory::open(dir.path()).unwrap().encryption_key().unwrap();
        let sealing = Encryption::new(id, seal);
        let other = EncryptionSecretKey::generate().unwrap();
        let mut join = Transaction::new("system");
        let other_id = NodeId(0xb);
        for record in sealing.copies_for(&store.view(), other_id, &other.public()).unwrap() {
            join.put(record);
        }
        let hostname = Hostname::new("node-b").unwrap();
        join.put(Node {
            hostname,
            seal_key: other.public().to_string(),
            ..local_node_record(&config, other_id, now_ms)
        });
        join.put(JoinToken {
            hash: "ab".repeat(32),
            issued_by: "local".into(),
            issued_at_ms: now_ms,
            expires_at_ms: now_ms + 1000,
            used_by: None,
            role: Default::default(),
        });
        store.propose(join).await.unwrap();
        let view = store.view();
        store.shutdown().await;
        let authority = sealing.authority(&view).unwrap().key_pem().to_string();
        Cluster { dir, config, id, recovery, view, authority }
    }

    fn backup(&self) -> Vec<u8> {
        let origin = BackupOrigin { version: VERSION.into(), leader: "node-a".into(), now_ms: 1_700_000_000_000 };
        let mut bytes = Vec::new();
        write_backup(&self.view, &origin, None, &mut bytes).unwrap();
        bytes
    }
}

/// A data directory to restore into, with the files that the command needs.
struct Target {
    _files: tempfile::TempDir,
    data: tempfile::TempDir,
    config: Config,
    arguments: RestoreArguments,
}

fn target(backup: &[u8], recovery: &str) -> Target {
    let (files, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (input, key) = (files.path().join("backup"), files.path().join("key"));
    fs::write(&input, backup).unwrap();
    fs::write(&key, format!("{recovery}\n")).unwrap();
    let arguments = RestoreArguments {
        input,
        images: None,
        name: "fresh".into(),
        recovery_key_file: key,
        old_nodes_are_off: false,
        json: false,
    };
    Target { config: config(data.path(), "node-z"), _files: files, data, arguments }
}

/// Lists everything in a data directory except the lock.
fn names(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name != "lock").collect();
    names.sort();
    names
}

/// Asserts that no file in a data directory contains a cluster secret in plaintext. The node's own keys do not count.
fn assert_no_plaintext_secrets(data_dir: &Path, cluster: &Cluster) {
    let body = cluster.authority.lines().find(|line| !line.starts_with("-----")).unwrap();
    let secrets = [body.to_owned(), cluster.recovery.reveal().to_string()];
    let mut dirs = vec![data_dir.to_owned()];
    let mut searched = 0;
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            let content = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
            assert!(!secrets.iter().any(|secret| content.contains(secret)), "{}", path.display());
            searched += 1;
        }
    }
    assert!(searched > 5, "only {searched} files");
}

/// Opens a data directory as the daemon does. Returns its credentials and its state.
async fn start(data_dir: &Path) -> (Trust, View) {
    let lock = DataDirLock::acquire(data_dir).unwrap();
    assert!(!Staging::finish(&lock).unwrap());
    let trust = Trust::load(data_dir).unwrap().unwrap();
    let id = load_node_id(data_dir).unwrap().unwrap();
    assert_eq!(id, trust.record.node_id);
    let options = Options { incarnation: Some(trust.record.incarnation), ..Options::new(data_dir, id) };
    let store = ReplicatedStore::open(options).await.unwrap();
    store.ready().await.unwrap();
    let mut transaction = Transaction::new("test");
    transaction.audit("apply", [("deployment", "x")]);
    store.propose(transaction).await.unwrap();
    let view = store.view();
    store.shutdown().await;
    (trust, view)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_becomes_a_cluster_of_one_on_a_fresh_host() {
    let cluster = Cluster::stopped().await;
    let target = target(&cluster.backup(), &cluster.recovery.reveal());
    // A daemon has run in this directory before.
    let id = load_or_create_node_id(target.data.path(), 0x77).unwrap();
    let store = ReplicatedStore::open(Options::new(target.data.path(), id)).await.unwrap();
    store.shutdown().await;
    drop(store);

    let restored = run(&target.arguments, &target.config).unwrap();
    assert_eq!((restored.hostname.as_str(), restored.configured_hostname.as_deref()), ("fresh", Some("node-z")));
    assert_eq!(restored.snapshot_index, cluster.view.index());
    assert_eq!(names(target.data.path()), ["node", "raft"]);
    for secret in ["node.key", "seal.key", "join.json"] {
        let mode = fs::metadata(target.data.path().join("node").join(secret)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{secret}");
    }
    let (trust, view) = start(target.data.path()).await;
    assert_ne!(trust.record.node_id, id, "a new identity");
    assert_ne!(trust.record.incarnation, cluster.view.incarnation());
    assert_eq!(trust.record.incarnation, view.incarnation());
    let members: Vec<&Node> = view.list::<Node>().collect();
    assert_eq!(members.len(), 1);
    assert_eq!((members[0].hostname.as_str(), members[0].id), ("fresh", trust.record.node_id));
    let tombstones: Vec<NodeId> = view.list::<Tombstone>().map(|tombstone| tombstone.node).collect();
    assert_eq!(tombstones, [NodeId(0xa), NodeId(0xb)]);
    assert_eq!(view.count::<JoinToken>(), 0);
    assert_eq!(view.audit().filter(|event| event.event == "restore_completed").count(), 1);
    let sealing = Encryption::new(trust.record.node_id, trust.seal_key);
    assert_eq!(sealing.authority(&view).unwrap().key_pem().as_str(), cluster.authority);
    assert_no_plaintext_secrets(target.data.path(), &cluster);
    // A second restore is rejected, because the directory is no longer empty.
    let error = run(&target.arguments, &target.config).unwrap_err();
    assert_eq!(error.code, ErrorCode::RestoreNotEmpty);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_restore_leaves_nothing() {
    let cluster = Cluster::stopped().await;
    let backup = cluster.backup();
    let key = cluster.recovery.reveal().to_string();
    for part in 0..64 {
        let target = target(&backup[..backup.len() * part / 64], &key);
        let error = run(&target.arguments, &target.config).unwrap_err();
        assert_eq!(error.code, ErrorCode::BackupIncompatible, "{part}/64: {error:?}");
        assert_eq!(fs::read_dir(target.data.path()).unwrap().count(), 0, "{part}/64");
    }
    let other = RecoveryKey::generate().unwrap().reveal().to_string();
    for (recovery, name) in [(other.as_str(), "fresh"), ("typing error", "fresh"), (key.as_str(), "no_host!")] {
        let mut target = target(&backup, recovery);
        target.arguments.name = name.to_owned();
        let error = run(&target.arguments, &target.config).unwrap_err();
        assert_eq!(error.code, ErrorCode::ValidationFailed, "{error:?}");
        assert!(!error.message.contains(&key));
        assert_eq!(fs::read_dir(target.data.path()).unwrap().count(), 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_cluster_is_not_overwritten_and_a_running_daemon_is_not_disturbed() {
    let cluster = Cluster::stopped().await;
    let mut target = target(&cluster.backup(), &cluster.recovery.reveal());
    target.config = cluster.config.clone();
    let before = names(cluster.dir.path());
    assert_eq!(run(&target.arguments, &target.config).unwrap_err().code, ErrorCode::RestoreNotEmpty);
    assert_eq!(names(cluster.dir.path()), before);
    let daemon = DataDirLock::acquire(cluster.dir.path()).unwrap();
    let error = run(&target.arguments, &target.config).unwrap_err();
    assert_eq!(error.code, ErrorCode::Conflict, "{error:?}");
    let recover = RecoverArguments { yes: true, old_nodes_are_off: false, json: false };
    assert_eq!(recover::run(&recover, &cluster.config).unwrap_err().code, ErrorCode::Conflict);
    drop(daemon);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_nodes_becomes_a_cluster_of_its_own() {
    let cluster = Cluster::stopped().await;
    let unsure = RecoverArguments { yes: false, old_nodes_are_off: false, json: false };
    let error = recover::run(&unsure, &cluster.config).unwrap_err();
    assert_eq!(error.code, ErrorCode::Usage);
    assert!(error.message.contains("rejected until they rejoin"), "{}", error.message);
    assert_eq!(names(cluster.dir.path()), ["node", "raft"]);

    let sure = RecoverArguments { yes: true, ..unsure };
    let recovered = recover::run(&sure, &cluster.config).unwrap();
    assert!(recovered.to_string().contains("node-b"), "{recovered}");
    assert_eq!(names(cluster.dir.path()), ["before-recover-1", "node", "raft"]);
    let (trust, view) = start(cluster.dir.path()).await;
    assert_eq!(trust.record.node_id, cluster.id);
    assert_ne!(trust.record.incarnation, cluster.view.incarnation());
    let members: Vec<NodeId> = view.list::<Node>().map(|node| node.id).collect();
    assert_eq!(members, [cluster.id]);
    assert_eq!(view.audit().filter(|event| event.event == "cluster_recovered").count(), 1);
    let sealing = Encryption::new(cluster.id, trust.seal_key);
    assert_eq!(sealing.authority(&view).unwrap().key_pem().as_str(), cluster.authority);
    assert_no_plaintext_secrets(cluster.dir.path(), &cluster);
    // The recovery key still decrypts the encrypted values.
    decrypt_data_keys(&view, &cluster.recovery).unwrap();
}

#[test]
fn a_node_without_a_cluster_has_nothing_to_recover() {
    let dir = tempfile::tempdir().unwrap();
    let sure = RecoverArguments { yes: true, old_nodes_are_off: true, json: true };
    let error = recover::run(&sure, &config(dir.path(), "node-a")).unwrap_err();
    assert_eq!(error.code, ErrorCode::ClusterUninitialized);
}

/// Returns the error code of the dry run. The key file is missing, so a run that passes the data directory checks fails
/// there.
async fn error_of_plan(config: &Config, flags: &[&str]) -> ErrorCode {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        arguments: crate::restore_repository::Arguments,
    }
    let dir = tempfile::tempdir().unwrap();
    let key = format!("--recovery-key-file={}", dir.path().join("key").display());
    let repository = format!("--repository={}", dir.path().display());
    let words = ["restore-repository", "--dry-run", key.as_str(), repository.as_str()];
    let line = <Line as clap::Parser>::try_parse_from(words.iter().chain(flags)).unwrap();
    Box::pin(crate::restore_repository::run(&line.arguments, config)).await.unwrap_err().code
}

#[tokio::test(flavor = "multi_thread")]
async fn check_data_dir_rejects_a_stopped_member_but_a_plain_dry_run_does_not() {
    const CHECK: &[&str] = &["--check-data-dir"];
    let cluster = Cluster::stopped().await;
    assert_eq!(error_of_plan(&cluster.config, CHECK).await, ErrorCode::RestoreNotEmpty);
    assert_eq!(error_of_plan(&cluster.config, &[]).await, ErrorCode::ValidationFailed);

    let dir = tempfile::tempdir().unwrap();
    let data_dir = dir.path().join("data");
    let fresh = config(&data_dir, "node-z");
    assert_eq!(error_of_plan(&fresh, CHECK).await, ErrorCode::ValidationFailed);
    assert!(!data_dir.exists());
    let _daemon = DataDirLock::acquire(&data_dir).unwrap();
    assert_eq!(error_of_plan(&fresh, CHECK).await, ErrorCode::ValidationFailed, "it is stopped after the question");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_lock_rejects_only_a_daemon_in_the_same_data_directory() {
    const CHECK: &[&str] = &["--check-data-dir", "--check-lock"];
    let dir = tempfile::tempdir().unwrap();
    let (used_dir, other_dir) = (dir.path().join("used"), dir.path().join("other"));
    let (used, other) = (config(&used_dir, "node-z"), config(&other_dir, "node-z"));
    let daemon = DataDirLock::acquire(&used_dir).unwrap();
    assert_eq!(error_of_plan(&used, CHECK).await, ErrorCode::Conflict);
    assert_eq!(error_of_plan(&other, CHECK).await, ErrorCode::ValidationFailed);
    assert!(!other_dir.exists());
    drop(daemon);
    assert_eq!(error_of_plan(&used, CHECK).await, ErrorCode::ValidationFailed);
}
