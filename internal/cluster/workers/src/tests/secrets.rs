//! Searches everything that a worker has received or saved for planted secrets.

use std::collections::BTreeSet;

use jaco_controlplane::rotate;
use jaco_identity::{Ciphertext, EncryptionContext};
use jaco_state::{EntryMeta, ReceivedRecord, Store, View};
use jaco_types::{Authority, DataKey, DeploymentRevision, MeshPeer, Node, NodeId, ReplicaDesired, Secret};

use super::rig::{DB, Rig, VAULT, WEB, Worker, keys_of, settle};

/// Returns all the text that the worker's keys reveal of a view.
fn readable_text(worker: &Worker, view: &View) -> String {
    let (keyring, mut text) = (worker.encryption.keyring(view).unwrap(), String::new());
    for record in view.records() {
        text += &String::from_utf8_lossy(&record.body);
        let mut entity = record.entity.clone().unwrap();
        let context = EncryptionContext { kind: entity.kind().as_str(), key: &record.key };
        for value in entity.encrypted_values_mut().into_iter().filter(|value| !value.bytes.is_empty()) {
            let plaintext = keyring.decrypt(context, &Ciphertext::from_record(value).unwrap());
            text += &String::from_utf8_lossy(&plaintext.unwrap());
        }
        if let Some(revision) = record.entity::<DeploymentRevision>() {
            text += &serde_json::to_string(&worker.encryption.decrypt_revision(view, revision).unwrap()).unwrap();
        }
    }
    text
}

fn owners_in(text: &str) -> BTreeSet<String> {
    let name = |rest: &str| rest.chars().take_while(char::is_ascii_lowercase).collect();
    text.split("planted-").skip(1).map(name).collect()
}

/// Returns the owners of the secrets in any message that the worker has received.
fn ever_received(worker: &Worker) -> Vec<String> {
    let (mut view, mut text) = (View::empty(), String::new());
    for update in worker.link.received.lock().unwrap().clone() {
        let records = update.records.into_iter();
        let records =
            records.map(|own| ReceivedRecord { kind: own.kind, key: own.key, version: own.version, body: own.body });
        view = view.with_received(EntryMeta { index: update.index, term: update.term, time_ms: 0 }, records);
        text += &readable_text(worker, &view);
    }
    Vec::from_iter(owners_in(&text))
}

/// Returns the owners of the secrets in the worker's saved assignment.
fn on_disk(rig: &Rig, node: NodeId) -> Vec<String> {
    let restarted = rig.open(node);
    Vec::from_iter(owners_in(&readable_text(&restarted, &restarted.store.view())))
}

#[tokio::test(start_paused = true)]
async fn a_worker_receives_and_saves_the_secrets_of_its_own_services_only() {
    let rig = Rig::start().await;
    for (node, service) in [(WEB, "web"), (DB, "db"), (VAULT, "vault")] {
        let worker = rig.connect(node).await;
        assert_eq!(ever_received(&worker), [service]);
        assert_eq!(on_disk(&rig, node), [service]);
        let view = worker.store.view();
        assert_eq!(Vec::from_iter(keys_of::<Secret>(&view)), [service]);
        assert!(view.list::<Authority>().all(|authority| authority.key.bytes.is_empty()));
        assert!(worker.encryption.authority(&view).is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_workers_keys_decrypt_nothing_of_a_manager_or_of_another_worker() {
    let rig = Rig::start().await;
    let (web, db) = (rig.connect(WEB).await, rig.connect(DB).await);
    let keyring = web.encryption.keyring(&web.store.view()).unwrap();
    for (view, name, is_readable) in
        [(web.store.view(), "web", true), (db.store.view(), "db", false), (rig.view(), "web", false)]
    {
        let secret = view.get::<Secret>(name).unwrap();
        assert_eq!(keyring.decrypt_text(secret, &secret.value).is_ok(), is_readable);
    }
    assert!(rig.view().list::<DataKey>().all(|key| !key.copies.contains_key(&WEB.to_string())));
}

#[tokio::test(start_paused = true)]
async fn secrets_follow_a_replica_to_its_new_worker_and_leave_the_old_one() {
    let rig = Rig::start().await;
    let (web, vault) = (rig.connect(WEB).await, rig.connect(VAULT).await);
    let replica = rig.view().on_node::<ReplicaDesired>(WEB).next().unwrap().clone();
    let mut transaction = jaco_state::Transaction::new(jaco_types::Actor::System);
    transaction.delete::<jaco_types::ReplicaObserved>(replica.id.as_str());
    transaction.put(ReplicaDesired { node: VAULT, ..replica });
    rig.leader().propose(transaction).await.unwrap();
    settle().await;
    assert_eq!(ever_received(&vault), ["vault", "web"]);
    assert_eq!(on_disk(&rig, WEB), [""; 0]);
    assert_eq!(web.store.view().count::<DeploymentRevision>(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_a_worker_with_the_ingress_receives_certificates() {
    let rig = Rig::start().await;
    let vault = rig.connect(VAULT).await;
    for (has_ingress, owners) in [(true, &["certificate", "vault"][..]), (false, &["vault"])] {
        rig.write(|all| _ = all.put(Node { has_ingress, ..rig.node(VAULT) })).await;
        assert_eq!(on_disk(&rig, VAULT), owners);
    }
    assert_eq!(ever_received(&vault), ["certificate", "vault"]);
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_its_secrets_through_a_key_rotation() {
    let rig = Rig::start().await;
    let web = rig.connect(WEB).await;
    rig.leader().propose(rotate(&rig.view(), &rig.encryption, "ops").unwrap()).await.unwrap();
    rig.finish_encrypting().await;
    settle().await;
    assert_eq!(Vec::from_iter(web.store.view().list::<DataKey>().map(|key| key.epoch)), [2]);
    assert_eq!((ever_received(&web), on_disk(&rig, WEB)), (vec!["web".to_owned()], vec!["web".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn a_worker_has_tunnels_only_to_managers_and_to_the_nodes_of_its_networks() {
    let rig = Rig::start().await;
    for (node, peers) in [(WEB, &[1, 2, 3, 4, 5][..]), (VAULT, &[1, 2, 3, 6])] {
        let view = rig.connect(node).await.store.view();
        assert_eq!(Vec::from_iter(view.list::<MeshPeer>().map(|peer| peer.node.0)), peers);
        assert_eq!(Vec::from_iter(view.list::<Node>().map(|node| node.id.0)), peers);
    }
}

#[tokio::test(start_paused = true)]
async fn a_built_image_brings_no_registry_credentials() {
    let rig = Rig::start().await;
    let vault = rig.connect(VAULT).await;
    let credentials = || vault.store.view().count::<jaco_types::RegistryCredential>();
    assert_eq!(credentials(), 1);
    let mut revision = rig.view().list::<jaco_types::DeploymentRevision>().next().unwrap().clone();
    let services = std::sync::Arc::make_mut(&mut revision.spec).services.values_mut();
    services.for_each(|service| service.image_source = jaco_types::ImageSource::Cluster);
    rig.write(|all| _ = all.put(revision)).await;
    assert_eq!(credentials(), 0);
}
