use std::sync::Arc;

use jaco_identity::EncryptionSecretKey;
use jaco_state::{HubLimits, MAX_TRANSACTION_WRITES, MemoryStore, Store};
use jaco_testkit::{ManualClock, deployment_spec, revision_of, service};
use jaco_types::{ClusterMeta, ContainerSpec, DataKey, DeploymentSpec, ErrorCode, NodeId, Permissions, Requester};

use super::*;
use crate::key_rotation::{plan_rotation, rotate};
use crate::testing::{Founded, NOW_MS};
use crate::{ApplyCommand, Deployments};

const PLANTED: &str = "planted-hunter2";

/// Returns a spec with a secret in every field that may contain one.
fn spec_with_secrets(image: &str) -> DeploymentSpec {
    let container: ContainerSpec = serde_json::from_value(serde_json::json!({
        "image": image,
        "command": ["run", "--requirepass", PLANTED],
        "entrypoint": [PLANTED],
        "environment": {"DB_PASSWORD": PLANTED, "LEVEL": "info"},
        "labels": {"auth": PLANTED, "jaco.io/allow-privileged": "true"},
        "healthcheck": {"test": {"shell": format!("ping -a {PLANTED}")}, "interval": 5},
        "logging": {"driver": "splunk", "options": {"splunk-token": PLANTED}},
    }))
    .unwrap();
    deployment_spec("shop", [("web", jaco_types::ServiceSpec { container, ..service(image, 2) })])
}

fn revision(number: u64) -> DeploymentRevision {
    DeploymentRevision {
        jaco_yaml: "deployment: shop\n".to_owned(),
        compose_yaml: format!("services: {{web: {{environment: {{A: {PLANTED}}}}}}}\n"),
        ..revision_of(spec_with_secrets("web:1"), number)
    }
}

fn put(founded: &mut Founded, record: impl Stored) {
    let mut transaction = Transaction::new("test");
    transaction.put(record);
    founded.commit(transaction);
}

fn reach_level(founded: &mut Founded, feature_level: u32) {
    let meta = ClusterMeta { feature_level, ..founded.view().cluster().unwrap().clone() };
    put(founded, meta);
}

fn stored(view: &View, number: u64) -> DeploymentRevision {
    let key = DeploymentRevision::key_of(&jaco_testkit::deployment_name("shop"), number);
    view.get::<DeploymentRevision>(&key).unwrap().clone()
}

/// Returns whether the encoded transaction contains the planted secret in plaintext.
fn has_planted(transaction: &Transaction) -> bool {
    let command = jaco_state::Command::new(transaction.clone()).unwrap();
    let bytes = command.encode_entry(jaco_state::Stamp { incarnation: 1, time_ms: 1 });
    String::from_utf8_lossy(&bytes).contains(PLANTED)
}

/// Commits all remaining steps.
fn finish(founded: &mut Founded) -> Vec<Transaction> {
    let mut steps = Vec::new();
    while let Some(step) = plan_rotation(&founded.view(), &founded.encryption()).unwrap() {
        founded.commit(step.clone());
        steps.push(step);
        assert!(steps.len() < 100, "it never ends");
    }
    steps
}

#[test]
fn a_plaintext_revision_is_encrypted_once_every_node_supports_it() {
    let mut founded = Founded::new(1, "a");
    let plaintext = revision(1);
    put(&mut founded, plaintext.clone());
    assert!(finish(&mut founded).is_empty(), "a member of the version before would not find the environment");
    assert_eq!(*founded.encryption().decrypt_revision(&founded.view(), &plaintext).unwrap(), plaintext);

    reach_level(&mut founded, ENCRYPTED_REVISIONS_LEVEL);
    let steps = finish(&mut founded);
    assert!(steps.len() == 1 && !has_planted(&steps[0]), "{}", steps.len());
    let view = founded.view();
    let encrypted = stored(&view, 1);
    assert!(encrypted.sealed.is_some() && encrypted.compose_yaml.is_empty());
    assert_eq!(*founded.encryption().decrypt_revision(&view, &encrypted).unwrap(), plaintext);

    let (before, after) = (&plaintext.spec.services, &encrypted.spec.services);
    for (name, service) in before {
        assert_eq!(service.hash(), after[name].hash(), "every container would be replaced");
        let container = &after[name].container;
        assert_eq!(container.labels.keys().collect::<Vec<_>>(), ["jaco.io/allow-privileged"]);
        assert_eq!(container.logging.as_ref().unwrap().driver.as_deref(), Some("splunk"));
        assert!(container.healthcheck.as_ref().unwrap().interval.is_some());
    }
}

#[test]
fn a_key_rotation_reencrypts_revisions_in_bounded_steps() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, ENCRYPTED_REVISIONS_LEVEL);
    // Incompressible texts, 1.6 MB in total.
    let noise = |number: u64| {
        let bytes = (0..16_000u64).map(|at| (at * number).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40);
        bytes.map(|number| format!("{number:06x}")).collect::<String>()
    };
    for number in 1..=16 {
        put(&mut founded, DeploymentRevision { compose_yaml: noise(number), ..revision(number) });
    }
    let first_steps = finish(&mut founded);
    let rotation = rotate(&founded.view(), &founded.encryption(), "alice").unwrap();
    founded.commit(rotation);
    let again = finish(&mut founded);
    assert!(first_steps.len() > 1 && again.len() > 2, "{} and {}", first_steps.len(), again.len());
    for step in first_steps.iter().chain(&again) {
        assert!(step.writes.len() < MAX_TRANSACTION_WRITES && !has_planted(step));
    }
    let view = founded.view();
    assert_eq!(view.list::<DataKey>().map(|key| key.epoch).collect::<Vec<_>>(), [2], "the old one is gone");
    for number in 1..=16 {
        let encrypted = stored(&view, number);
        assert_eq!(encrypted.sealed.as_ref().unwrap().epoch, 2);
        let plaintext = founded.encryption().decrypt_revision(&view, &encrypted).unwrap().into_owned();
        assert_eq!(plaintext.compose_yaml, noise(number));
    }
}

#[test]
fn a_node_without_the_data_key_cannot_encrypt_or_decrypt() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, ENCRYPTED_REVISIONS_LEVEL);
    put(&mut founded, revision(1));
    finish(&mut founded);
    let late = Encryption::new(NodeId(9), EncryptionSecretKey::generate().unwrap());
    let view = founded.view();
    let error = late.decrypt_revision(&view, &stored(&view, 1)).unwrap_err();
    assert!(!format!("{error:?}").contains(PLANTED), "{error:?}");
    let mut apply = Transaction::new("test");
    apply.put(revision(2));
    assert_eq!(late.encrypt_revisions(&view, &mut apply).unwrap_err().code, ErrorCode::Internal);
}

#[test]
fn an_oversized_revision_is_rejected_however_well_it_compresses() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, ENCRYPTED_REVISIONS_LEVEL);
    let mut apply = Transaction::new("test");
    apply.put(DeploymentRevision { compose_yaml: "a".repeat(MAX_TRANSACTION_BYTES), ..revision(1) });
    let error = founded.encryption().encrypt_revisions(&founded.view(), &mut apply).unwrap_err();
    assert_eq!(error.code, ErrorCode::RequestTooLarge);
}

#[tokio::test]
async fn an_applied_revision_is_encrypted_and_restored_by_a_rollback() {
    let mut founded = Founded::new(1, "a");
    // A revision from before this feature level is in plaintext. Rolling back to it encrypts it.
    put(&mut founded, jaco_testkit::deployed(spec_with_secrets("web:0")).deployment);
    put(&mut founded, revision(1));
    let deployment = jaco_testkit::deployment_name("shop");
    put(
        &mut founded,
        jaco_types::RevisionCounter { deployment, highest: 1, deleted_at_ms: None, data_nodes: Default::default() },
    );
    reach_level(&mut founded, ENCRYPTED_REVISIONS_LEVEL);
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let store = Arc::new(MemoryStore::with_state(clock.clone(), founded.machine.clone(), HubLimits::default()));
    let deployments = Deployments::new(store.clone(), clock).with_encryption(Some(founded.encryption()));
    let command = ApplyCommand {
        spec: spec_with_secrets("web:2"),
        jaco_yaml: "deployment: shop\n".into(),
        compose_yaml: PLANTED.into(),
        requester: Requester::unscoped("alice", Permissions::ALL),
        request_id: None,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    let applied = deployments.apply(command).await.unwrap();
    assert_eq!((applied.revision, applied.compose_after.as_str()), (2, PLANTED));
    assert_eq!(applied.before.unwrap(), revision(1).spec);
    assert!(stored(&store.view(), 2).sealed.is_some());

    let by = Requester::unscoped("local", Permissions::ALL);
    let back = deployments.rollback("shop", None, &by, None).await.unwrap();
    assert_eq!((back.after, back.compose_after), (revision(1).spec, revision(1).compose_yaml));
    assert_eq!(*back.before.unwrap(), spec_with_secrets("web:2"));
    assert!(stored(&store.view(), 1).sealed.is_some());
}
