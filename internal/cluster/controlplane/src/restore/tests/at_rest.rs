//! Checks that no cluster secret appears in the log, snapshots or backups.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use jaco_identity::EncryptionSecretKey;
use jaco_state::{Store, SystemClock, Transaction, View};
use jaco_types::{ClusterMeta, DeploymentRevision, NodeId};

use super::offline::open;
use crate::backup::{BackupOrigin, ReaderVersion, read_backup, write_backup};
use crate::encryption::Encryption;
use crate::feature_level::ENCRYPTED_REVISIONS_LEVEL;
use crate::key_rotation::plan_rotation;
use crate::restore::new_incarnation::{NewIncarnation, Origin, begin_incarnation, decrypt_data_keys};
use crate::testing::{Founded, NOW_MS, node_with_keys};
use crate::{ApplyCommand, Deployments};
use jaco_consensus::ReplicatedStore;

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    haystack.windows(needle.len()).any(|window| window == needle)
}

/// Returns all files under a directory, recursively.
fn files(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push((path.display().to_string(), fs::read(&path).unwrap()));
        }
    }
    found
}

/// A secret that a user has written into a manifest.
const PLANTED: &str = "planted-in-a-manifest";

/// Returns the strings that must not be found: the CA key or part of it, the tokens, and the planted secret.
fn secrets(founded: &Founded) -> Vec<Vec<u8>> {
    let body: Vec<&str> = founded.authority_key.lines().filter(|line| !line.starts_with("-----")).collect();
    let first_line = body.first().unwrap().as_bytes().to_vec();
    vec![
        b"PRIVATE KEY".to_vec(),
        first_line,
        founded.token.as_bytes().to_vec(),
        founded.recovery.reveal().as_bytes().to_vec(),
        PLANTED.as_bytes().to_vec(),
    ]
}

fn uncompressed(backup: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(backup), &mut bytes).unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_in_the_log_a_snapshot_or_a_backup_and_the_recovery_key_restores() {
    let dir = tempfile::tempdir().unwrap();
    let founded = Founded::new(1, "a");
    let store = open(dir.path(), founded.node.id, None).await;
    let mut first = founded.first.clone();
    first.writes.retain(|write| !matches!(write, jaco_state::Write::Put(jaco_types::Entity::ClusterMeta(_))));
    first.checks.clear();
    let cluster = ClusterMeta { feature_level: ENCRYPTED_REVISIONS_LEVEL, ..founded.view().cluster().unwrap().clone() };
    store.initialize(cluster, first).await.unwrap();
    let store: Arc<ReplicatedStore> = Arc::new(store);
    let deployments =
        Deployments::new(store.clone(), Arc::new(SystemClock::new())).with_encryption(Some(founded.encryption()));
    let mut service = jaco_testkit::service("web:1", 1);
    service.container.environment.insert("A".to_owned(), PLANTED.to_owned());
    service.container.command = Some(vec!["--requirepass".to_owned(), PLANTED.to_owned()]);
    let apply = ApplyCommand {
        spec: jaco_testkit::deployment_spec("shop", [("web", service)]),
        jaco_yaml: format!("deployment: shop # {PLANTED}\n"),
        compose_yaml: format!("services: {{web: {{environment: {{A: {PLANTED}}}}}}}\n"),
        requester: jaco_types::Requester::unscoped("alice", jaco_types::Permissions::ALL),
        request_id: None,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    deployments.apply(apply.clone()).await.unwrap();
    // The search must cover the log before and after a snapshot, and a rotated data key.
    let rotation: Transaction = crate::key_rotation::rotate(&store.view(), &founded.encryption(), "alice").unwrap();
    store.propose(rotation).await.unwrap();
    store.compact().await.unwrap();
    while let Some(step) = plan_rotation(&store.view(), &founded.encryption()).unwrap() {
        store.propose(step).await.unwrap();
    }
    let view: View = store.view();
    let mut backup = Vec::new();
    let origin = BackupOrigin { version: "0.0.1".into(), leader: "a".into(), now_ms: NOW_MS };
    write_backup(&view, &origin, None, &mut backup).unwrap();
    store.shutdown().await;

    let mut searched = files(dir.path());
    assert!(searched.iter().any(|(name, _)| name.contains("snapshots/")), "{:?}", searched.iter().map(|f| &f.0));
    assert!(searched.iter().any(|(_, bytes)| contains(bytes, b"bootstrap")), "the search finds what is there");
    searched.push(("backup".to_owned(), uncompressed(&backup)));
    for (name, bytes) in &searched {
        for secret in secrets(&founded) {
            assert!(!contains(bytes, &secret), "{name} has {}", String::from_utf8_lossy(&secret));
        }
    }

    let backup =
        read_backup(backup.as_slice(), ReaderVersion { version: "0.0.1", feature_level: ENCRYPTED_REVISIONS_LEVEL })
            .unwrap();
    let keys = decrypt_data_keys(&backup.machine.view(), &founded.recovery).unwrap();
    let encryption_key = EncryptionSecretKey::generate().unwrap();
    let new = NewIncarnation {
        feature_level: jaco_consensus::FEATURE_LEVEL,
        origin: Origin::Backup,
        node: node_with_keys(9, "fresh", &encryption_key),
        incarnation: 5,
        now_ms: NOW_MS,
        old_nodes_are_off: true,
        repository: None,
    };
    let encryption = Encryption::new(NodeId(9), encryption_key);
    let machine = begin_incarnation(backup.machine, &new, &keys, &encryption).unwrap();
    let view = machine.view();
    assert_eq!(encryption.authority(&view).unwrap().key_pem().as_str(), founded.authority_key);
    let revision = view.list::<DeploymentRevision>().next().unwrap();
    let plaintext = encryption.decrypt_revision(&view, revision).unwrap();
    assert_eq!((&*plaintext.spec, &plaintext.compose_yaml), (&apply.spec, &apply.compose_yaml));
    assert!(founded.encryption().decrypt_revision(&view, revision).is_err(), "the old members cannot open it any more");
}
