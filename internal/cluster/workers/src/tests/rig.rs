//! Builds a cluster with the managers 1 to 3 and the workers 4 to 6.
//!
//! `shop/web` runs on worker 4 and `shop/db` on worker 5. Only worker 6 runs `bank/vault`. Each secret value is
//! `planted-` followed by the name of its owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use jaco_client::NodeCallError;
use jaco_consensus::SeededRuntime;
use jaco_controlplane::{Encryption, first_data_key, plan_rotation};
use jaco_identity::{EncryptionSecretKey, RecoveryKey};
use jaco_proto::{InternalRequest, v1};
use jaco_state::{BoxFuture, Store, Transaction, View};
use jaco_testkit::{
    CLUSTER_ID, ManualClock, MemoryCluster, SeededStore, cluster_meta, deployed, deployment_spec, ready_node,
    replica_desired, replica_observed, route, service,
};
use jaco_types::secret::SecretText;
use jaco_types::{
    Actor, Authority, ClusterMeta, CustomCertificate, DeploymentSpec, IssuedCertificate, MeshPeer, NetworkScope, Node,
    NodeId, NodeRole, RecoveryRecipient, RegistryCredential, ReplicaObserved, ReplicaState, Secret, ServiceSpec,
    Stored, Subnet,
};
use prost::Message;
use serde_json::{from_value, json};
use tokio::task::JoinSet;

use crate::{Dispatcher, Leader, LeaderClient, WorkerStore};

pub(super) const WEB: NodeId = NodeId(4);
pub(super) const DB: NodeId = NodeId(5);
pub(super) const VAULT: NodeId = NodeId(6);

/// One worker's connection to the managers.
pub(super) struct Link {
    node: NodeId,
    dispatchers: BTreeMap<NodeId, Dispatcher<SeededRuntime>>,
    /// Every update that has arrived.
    pub(super) received: Arc<Mutex<Vec<v1::AssignmentUpdate>>>,
}

impl LeaderClient for Link {
    fn call<'a>(
        &'a self,
        leader: &'a Leader,
        path: &'static str,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, NodeCallError>> {
        Box::pin(async move {
            let dispatcher = &self.dispatchers[&leader.node];
            let response = if path == v1::WorkerProposal::PATH {
                dispatcher.propose(self.node, Message::decode(request).unwrap()).await.map(|own| own.encode_to_vec())
            } else {
                dispatcher.read_index().await.map(|own| own.encode_to_vec())
            };
            response.map(Bytes::from).map_err(NodeCallError::Remote)
        })
    }

    fn assignment<'a>(
        &'a self,
        leader: &'a Leader,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Result<Bytes, NodeCallError>>, NodeCallError>> {
        let requests = requests.map(|request| Message::decode(request).unwrap()).boxed();
        let received = Arc::clone(&self.received);
        let updates = self.dispatchers[&leader.node].assignment(self.node, requests);
        let updates = updates.inspect_ok(move |update| received.lock().unwrap().push(update.clone()));
        let updates = updates.map_ok(|update| update.encode_to_vec().into()).map_err(NodeCallError::Remote);
        Box::pin(std::future::ready(Ok(updates.boxed())))
    }
}

pub(super) struct Worker {
    pub(super) store: WorkerStore,
    pub(super) link: Arc<Link>,
    pub(super) encryption: Encryption,
    _task: JoinSet<()>,
}

impl Worker {
    pub(super) fn follow(&self, node: NodeId) {
        self.store.record_quorum_contact();
        self.store.follow(Leader { node, address: String::new() });
    }

    pub(super) fn update_count(&self) -> usize {
        self.link.received.lock().unwrap().len()
    }
}

pub(super) struct Rig {
    pub(super) cluster: MemoryCluster,
    /// That of manager 1, which all managers use here.
    pub(super) encryption: Encryption,
    pub(super) dir: tempfile::TempDir,
    keys: BTreeMap<NodeId, EncryptionSecretKey>,
    dispatchers: BTreeMap<NodeId, Dispatcher<SeededRuntime>>,
    _tasks: JoinSet<()>,
}

fn planted(owner: &str) -> SecretText {
    from_value(json!(format!("planted-{owner}"))).unwrap()
}

/// Returns a deployment whose services have a secret in each field that may contain one.
fn spec_with_secrets(name: &str, services: &[&'static str]) -> DeploymentSpec {
    let with_secrets = |name: &&'static str| {
        let secret = planted(name);
        let mount = |source: String| json!({"source": source, "target": source, "uid": 0, "gid": 0, "mode": 256});
        let container = json!({
            "image": format!("{name}.example.com/app"),
            "networks": {"default": {}},
            "command": [secret],
            "entrypoint": [secret],
            "environment": {"PASSWORD": secret},
            "labels": {"auth": secret},
            "healthcheck": {"test": {"shell": secret}, "interval": 5},
            "logging": {"driver": "splunk", "options": {"splunk-token": secret}},
            "secrets": [mount(format!("{name}-file")), mount(format!("{name}-external"))],
        });
        let deploy_labels = from_value(json!({"auth": secret})).unwrap();
        (*name, ServiceSpec { container: from_value(container).unwrap(), deploy_labels, ..service("", 1) })
    };
    let mut spec = deployment_spec(name, services.iter().map(with_secrets));
    for name in services {
        let file = json!({"source": {"file": "./secret"}, "value": planted(name), "version": 1});
        let external = json!({"source": {"external": name}, "version": 1});
        spec.secrets.insert(format!("{name}-file"), from_value(file).unwrap());
        spec.secrets.insert(format!("{name}-external"), from_value(external).unwrap());
    }
    spec
}

impl Rig {
    pub(super) async fn start() -> Rig {
        let cluster = MemoryCluster::start(1, 3).await.unwrap();
        let keys = BTreeMap::from_iter((1..=6).map(|id| (NodeId(id), EncryptionSecretKey::generate().unwrap())));
        let encryption = Encryption::new(NodeId(1), keys[&NodeId(1)].clone());
        let (mut dispatchers, mut tasks) = (BTreeMap::new(), JoinSet::new());
        for (node, store) in cluster.stores() {
            let dispatcher = Dispatcher::new(store.clone(), encryption.clone());
            dispatchers.insert(node, dispatcher.clone());
            tasks.spawn(async move { dispatcher.run(&ManualClock::new(0)).await });
        }
        let rig = Rig { cluster, encryption, dir: tempfile::tempdir().unwrap(), keys, dispatchers, _tasks: tasks };
        rig.add_nodes().await;
        rig.deploy("shop", &[("web", WEB), ("db", DB)]).await;
        rig.deploy("bank", &[("vault", VAULT)]).await;
        let certificate = |name: &str| {
            let key = rig.encrypted::<CustomCertificate>(name, "certificate");
            let issued = IssuedCertificate { key, ..jaco_testkit::blank_certificate() };
            CustomCertificate { name: jaco_types::Domain::new(name).unwrap(), domains: Vec::new(), issued }
        };
        rig.write(|all| _ = all.put(route("shop.example.com", "shop", "web", 80)).put(certificate("shop.example.com")))
            .await;
        rig.finish_encrypting().await;
        rig
    }

    async fn add_nodes(&self) {
        let (meta, first) = (ClusterMeta { feature_level: ClusterMeta::WORKERS_LEVEL, ..cluster_meta() }, NodeId(1));
        let (ca, recovery) =
            (jaco_identity::Authority::generate(CLUSTER_ID, 0).unwrap(), RecoveryKey::generate().unwrap());
        let (data_key, ca_key) =
            first_data_key(&meta, &ca, first, &self.keys[&first].public(), &recovery.public()).unwrap();
        self.write(|all| {
            all.put(meta).put(data_key).put(Authority::only(ca.certificate().to_pem(), ca_key));
            all.put(RecoveryRecipient::new(recovery.public()));
            for (id, key) in &self.keys {
                let mut ready = ready_node(id.0, &format!("n{id}", id = id.0));
                ready.node.seal_key = key.public().to_string();
                ready.node.role = if id.0 > 3 { NodeRole::Worker } else { NodeRole::Manager };
                ready.put_into(all);
                let address = [10, 245, 0, u8::try_from(id.0).unwrap()].into();
                all.put(MeshPeer { address, node: *id, public_key: String::new(), port: 1, host_routes: Vec::new() });
            }
        })
        .await;
    }

    fn encrypted<T: Stored>(&self, key: &str, owner: &str) -> jaco_types::EncryptedValue {
        self.encryption.keyring(&self.view()).unwrap().encrypt_text::<T>(key, &planted(owner)).unwrap()
    }

    async fn deploy(&self, name: &str, placement: &[(&'static str, NodeId)]) {
        let mut records = deployed(spec_with_secrets(name, &Vec::from_iter(placement.iter().map(|own| own.0))));
        records.revision.compose_yaml = "# planted-manifest".to_owned();
        self.write(|all| {
            records.put_into(all);
            for (service, node) in placement {
                let desired = replica_desired(&records.revision, service, 0, &self.node(*node));
                let message = Some(format!("the container printed planted-{service}"));
                all.put(ReplicaObserved { message, ..replica_observed(&desired, ReplicaState::Running) }).put(desired);
                let network = NetworkScope::of(&records.deployment.name, &"default".parse().unwrap());
                all.put(Subnet::new(network, *node, format!("10.244.{}.0/24", node.0).parse().unwrap()));
                let value = self.encrypted::<Secret>(service, service);
                all.put(Secret { name: service.parse().unwrap(), value, version: 1, updated_at_ms: 1 });
                let registry = format!("{service}.example.com");
                let password = self.encrypted::<RegistryCredential>(&registry, service);
                all.put(RegistryCredential { registry, username: "ci".into(), password, updated_at_ms: 1 });
            }
        })
        .await;
    }

    /// Encrypts everything with the newest data key, as the leader's loop does.
    pub(super) async fn finish_encrypting(&self) {
        while let Some(step) = plan_rotation(&self.view(), &self.encryption).unwrap() {
            self.leader().propose(step).await.unwrap();
        }
    }

    pub(super) fn leader(&self) -> &SeededStore {
        self.cluster.store(self.cluster.leader().unwrap()).unwrap()
    }

    pub(super) fn view(&self) -> View {
        self.leader().view()
    }

    pub(super) fn node(&self, id: NodeId) -> Node {
        self.view().get::<Node>(&id.to_string()).unwrap().clone()
    }

    /// Commits a transaction, and lets the workers receive it.
    pub(super) async fn write(&self, fill: impl FnOnce(&mut Transaction)) {
        let mut transaction = Transaction::new(Actor::System);
        fill(&mut transaction);
        self.leader().propose(transaction).await.unwrap();
        settle().await;
    }

    /// Starts a worker that knows no leader.
    pub(super) fn open(&self, node: NodeId) -> Worker {
        let link = Arc::new(Link { node, dispatchers: self.dispatchers.clone(), received: Arc::default() });
        let (store, mut task) =
            (WorkerStore::open(self.dir.path().join(node.to_string()), link.clone()), JoinSet::new());
        let running = store.clone();
        task.spawn(async move { running.run().await });
        Worker { store, link, encryption: Encryption::new(node, self.keys[&node].clone()), _task: task }
    }

    pub(super) async fn connect(&self, node: NodeId) -> Worker {
        let worker = self.open(node);
        worker.follow(self.cluster.leader().unwrap());
        settle().await;
        worker
    }
}

pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_millis(500)).await;
}

pub(super) fn keys_of<T: Stored>(view: &View) -> BTreeSet<String> {
    view.list::<T>().map(Stored::key).collect()
}
