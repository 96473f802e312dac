use std::sync::Arc;

use jaco_identity::SealSecretKey;
use jaco_state::{HubLimits, MAX_TRANSACTION_WRITES, MemoryStore, Store};
use jaco_testkit::{ManualClock, deployment_spec, revision_of, service};
use jaco_types::{ClusterMeta, ContainerSpec, DataKey, DeploymentSpec, ErrorCode, NodeId, Requester, Rights};

use super::*;
use crate::rotation::{plan_rotation, rotate};
use crate::testing::{Founded, NOW_MS};
use crate::{ApplyCommand, Deployments};

const PLANTED: &str = "planted-hunter2";

/// Returns a spec with a secret in every field that may contain one.
fn secretive(image: &str) -> DeploymentSpec {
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
        ..revision_of(secretive("web:1"), number)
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
    while let Some(step) = plan_rotation(&founded.view(), &founded.sealing()).unwrap() {
        founded.commit(step.clone());
        steps.push(step);
        assert!(steps.len() < 100, "it never ends");
    }
    steps
}

#[test]
fn an_old_revision_is_read_in_clear_and_sealed_once_every_node_can_read_the_sealed_form() {
    let mut founded = Founded::new(1, "a");
    let clear = revision(1);
    put(&mut founded, clear.clone());
    assert!(finish(&mut founded).is_empty(), "a member of the version before would not find the environment");
    assert_eq!(*founded.sealing().open_revision(&founded.view(), &clear).unwrap(), clear);

    reach_level(&mut founded, SEALED_REVISIONS_LEVEL);
    let steps = finish(&mut founded);
    assert!(steps.len() == 1 && !has_planted(&steps[0]), "{}", steps.len());
    let view = founded.view();
    let sealed = stored(&view, 1);
    assert!(sealed.sealed.is_some() && sealed.compose_yaml.is_empty());
    assert_eq!(*founded.sealing().open_revision(&view, &sealed).unwrap(), clear);

    let (before, after) = (&clear.spec.services, &sealed.spec.services);
    for (name, service) in before {
        assert_eq!(service.hash(), after[name].hash(), "every container would be replaced");
        let container = &after[name].container;
        assert_eq!(container.labels.keys().collect::<Vec<_>>(), ["jaco.io/allow-privileged"]);
        assert_eq!(container.logging.as_ref().unwrap().driver.as_deref(), Some("splunk"));
        assert!(container.healthcheck.as_ref().unwrap().interval.is_some());
    }
}

#[test]
fn a_new_data_key_seals_revisions_again_in_steps_of_bounded_size() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, SEALED_REVISIONS_LEVEL);
    // Incompressible texts, 1.6 MB in total.
    let noise = |number: u64| {
        let bytes = (0..16_000u64).map(|at| (at * number).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40);
        bytes.map(|number| format!("{number:06x}")).collect::<String>()
    };
    for number in 1..=16 {
        put(&mut founded, DeploymentRevision { compose_yaml: noise(number), ..revision(number) });
    }
    let sealing = finish(&mut founded);
    let rotation = rotate(&founded.view(), &founded.sealing(), "alice").unwrap();
    founded.commit(rotation);
    let again = finish(&mut founded);
    assert!(sealing.len() > 1 && again.len() > 2, "{} and {}", sealing.len(), again.len());
    for step in sealing.iter().chain(&again) {
        assert!(step.writes.len() < MAX_TRANSACTION_WRITES && !has_planted(step));
    }
    let view = founded.view();
    assert_eq!(view.list::<DataKey>().map(|key| key.epoch).collect::<Vec<_>>(), [2], "the old one is gone");
    for number in 1..=16 {
        let sealed = stored(&view, number);
        assert_eq!(sealed.sealed.as_ref().unwrap().epoch, 2);
        let clear = founded.sealing().open_revision(&view, &sealed).unwrap().into_owned();
        assert_eq!(clear.compose_yaml, noise(number));
    }
}

#[test]
fn a_node_without_a_copy_of_the_data_key_neither_seals_nor_opens() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, SEALED_REVISIONS_LEVEL);
    put(&mut founded, revision(1));
    finish(&mut founded);
    let late = Sealing::new(NodeId(9), SealSecretKey::generate().unwrap());
    let view = founded.view();
    let error = late.open_revision(&view, &stored(&view, 1)).unwrap_err();
    assert!(!format!("{error:?}").contains(PLANTED), "{error:?}");
    let mut apply = Transaction::new("test");
    apply.put(revision(2));
    assert_eq!(late.seal_revisions(&view, &mut apply).unwrap_err().code, ErrorCode::Internal);
}

#[test]
fn a_revision_beyond_the_limit_of_a_transaction_is_refused_however_well_it_is_compressed() {
    let mut founded = Founded::new(1, "a");
    reach_level(&mut founded, SEALED_REVISIONS_LEVEL);
    let mut apply = Transaction::new("test");
    apply.put(DeploymentRevision { compose_yaml: "a".repeat(MAX_TRANSACTION_BYTES), ..revision(1) });
    let error = founded.sealing().seal_revisions(&founded.view(), &mut apply).unwrap_err();
    assert_eq!(error.code, ErrorCode::RequestTooLarge);
}

#[tokio::test]
async fn an_applied_revision_is_sealed_and_comes_back_with_a_rollback() {
    let mut founded = Founded::new(1, "a");
    // A revision from before this feature level is in plaintext. Rolling back to it encrypts it.
    put(&mut founded, jaco_testkit::deployed(secretive("web:0")).deployment);
    put(&mut founded, revision(1));
    let deployment = jaco_testkit::deployment_name("shop");
    put(
        &mut founded,
        jaco_types::RevisionCounter { deployment, highest: 1, deleted_at_ms: None, data_nodes: Default::default() },
    );
    reach_level(&mut founded, SEALED_REVISIONS_LEVEL);
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let store = Arc::new(MemoryStore::with_state(clock.clone(), founded.machine.clone(), HubLimits::default()));
    let deployments = Deployments::new(store.clone(), clock).with_sealing(Some(founded.sealing()));
    let command = ApplyCommand {
        spec: secretive("web:2"),
        jaco_yaml: "deployment: shop\n".into(),
        compose_yaml: PLANTED.into(),
        by: Requester::unlimited("alice", Rights::ALL),
        request_id: None,
        nodes_without_data: Default::default(),
    };
    let applied = deployments.apply(command).await.unwrap();
    assert_eq!((applied.revision, applied.compose_after.as_str()), (2, PLANTED));
    assert_eq!(applied.before.unwrap(), revision(1).spec);
    assert!(stored(&store.view(), 2).sealed.is_some());

    let by = Requester::unlimited("local", Rights::ALL);
    let back = deployments.rollback("shop", None, &by, None).await.unwrap();
    assert_eq!((back.after, back.compose_after), (revision(1).spec, revision(1).compose_yaml));
    assert_eq!(*back.before.unwrap(), secretive("web:2"));
    assert!(stored(&store.view(), 1).sealed.is_some());
}
