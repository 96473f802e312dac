//! One node whose containers are processes of the real agent, each at an address of loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_controlplane::{Sealing, first_data_key};
use jaco_identity::{Authority, RecoveryKey, SealSecretKey};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Store};
use jaco_testkit::{TestStore, cluster_meta, cluster_store, deployed, deployment_spec, eventually, service};
use jaco_types::{
    Egress, ErrorCode, LoggedContainer, Node, NodeId, Requester, Rights, Role, SandboxTemplate, ServiceSpec, UserError,
};
use tokio::sync::broadcast;
use tokio::task::JoinSet;

use crate::{Agent, Found, Machine, Order, Parts, Peers, Sandboxes, Template};

pub(super) struct Container {
    pub(super) order: Order,
    pub(super) home: tempfile::TempDir,
    pub(super) found: Found,
    agent: Child,
}

impl Drop for Container {
    fn drop(&mut self) {
        drop(self.agent.kill().and_then(|()| self.agent.wait()));
    }
}

pub(super) struct FakeMachine {
    containers: Mutex<BTreeMap<String, Container>>,
    pub(super) starts: Mutex<usize>,
    pub(super) refusal: Mutex<Option<&'static str>>,
    /// Held by a test while the image is on its way.
    pub(super) pull: tokio::sync::RwLock<()>,
    endings: broadcast::Sender<String>,
}

impl FakeMachine {
    /// By the ids of their sandboxes.
    pub(super) fn containers(&self) -> MutexGuard<'_, BTreeMap<String, Container>> {
        self.containers.lock().unwrap()
    }

    pub(super) fn crash(&self, id: &str) {
        self.containers().get_mut(id).unwrap().found.address = None;
        self.endings.send(id.to_owned()).unwrap();
    }
}

impl Machine for FakeMachine {
    fn has_been_used(&self) -> bool {
        true
    }

    fn prepare<'a>(&'a self, _: &'a Template) -> BoxFuture<'a, Result<(), UserError>> {
        let refusal = *self.refusal.lock().unwrap();
        Box::pin(async move {
            drop(self.pull.read().await);
            refusal.map_or(Ok(()), |text| Err(UserError::new(ErrorCode::SandboxUnavailable, text)))
        })
    }

    fn start<'a>(&'a self, order: &'a Order) -> BoxFuture<'a, Result<Found, UserError>> {
        let address = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(1..255));
        let home = tempfile::tempdir().unwrap();
        let mut agent = Command::new(concat!(env!("OUT_DIR"), "/agent"));
        agent
            .arg(format!("{address}:{}", jaco_agent::PORT))
            .arg(order.id.as_str())
            .env("HOME", home.path())
            .stdin(Stdio::null());
        let (id, user) = (order.id.clone(), order.user);
        let found = Found {
            container: id.to_string(),
            greeting: id.to_string(),
            id,
            user,
            address: Some(address.into()),
            log: None,
        };
        let container = Container { order: order.clone(), home, found: found.clone(), agent: agent.spawn().unwrap() };
        self.containers().insert(order.id.to_string(), container);
        *self.starts.lock().unwrap() += 1;
        Box::pin(async { Ok(found) })
    }

    fn why_ended<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    fn remove<'a>(&'a self, found: &'a Found) -> BoxFuture<'a, Result<(), UserError>> {
        self.containers().remove(&found.container);
        Box::pin(async { Ok(()) })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<Found>, UserError>> {
        Box::pin(async { Ok(self.containers().values().map(|container| container.found.clone()).collect()) })
    }

    fn endings(&self) -> BoxStream<'_, String> {
        let next = async |mut endings: broadcast::Receiver<String>| Some((endings.recv().await.ok()?, endings));
        futures_util::stream::unfold(self.endings.subscribe(), next).boxed()
    }

    fn remove_networks<'a>(&'a self, _: &'a BTreeSet<Egress>) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async { Ok(()) })
    }

    fn follow_logs(&self, _: Vec<LoggedContainer>) {}
}

impl Peers for FakeMachine {
    fn offer<'a>(
        &'a self,
        _: &'a Node,
        _: v1::OfferSandboxRequest,
    ) -> BoxFuture<'a, Result<v1::OfferSandboxResponse, UserError>> {
        Box::pin(async { Err(UserError::new(ErrorCode::Unreachable, "it does not answer")) })
    }
}

pub(super) struct Rig {
    pub(super) store: TestStore,
    pub(super) machine: Arc<FakeMachine>,
    pub(super) sandboxes: Sandboxes,
    sealing: Sealing,
    running: JoinSet<()>,
}

pub(super) fn owner(name: &str) -> Requester {
    Requester::unlimited(name, Rights { role: Role::Sandbox, allows_privileged: false })
}

impl Rig {
    /// The deployment `boxes` has the template `base`.
    pub(super) fn new(template: SandboxTemplate) -> Rig {
        let (store, secret) = (cluster_store(&["a"]), SealSecretKey::generate().unwrap());
        let (meta, recovery) = (cluster_meta(), RecoveryKey::generate().unwrap());
        let authority = Authority::generate(&meta.cluster_id, 1_800_000_000_000).unwrap();
        let (data_key, _) = first_data_key(&meta, &authority, NodeId(1), &secret.public(), &recovery.public()).unwrap();
        store.write(|transaction| _ = transaction.put(data_key)).unwrap();
        let machine = Arc::new(FakeMachine {
            containers: Mutex::default(),
            starts: Mutex::default(),
            refusal: Mutex::default(),
            pull: Default::default(),
            endings: broadcast::Sender::new(16),
        });
        let sealing = Sealing::new(NodeId(1), secret);
        let sandboxes = daemon(&store, &machine, &sealing);
        let mut rig = Rig { store, machine, sandboxes, sealing, running: JoinSet::new() };
        rig.apply(template);
        rig.restart();
        rig
    }

    pub(super) fn apply(&self, template: SandboxTemplate) {
        let base = ServiceSpec { sandbox: Some(Box::new(template)), ..service("python:3", 0) };
        self.store
            .write(|transaction| deployed(deployment_spec("boxes", [("base", base)])).put_into(transaction))
            .unwrap();
    }

    /// A new daemon, which knows only the store and the containers.
    pub(super) fn restart(&mut self) {
        self.running = JoinSet::new();
        self.sandboxes = daemon(&self.store, &self.machine, &self.sealing);
        let sandboxes = self.sandboxes.clone();
        self.running.spawn(async move { sandboxes.run().await });
    }

    pub(super) async fn create(&self, by: &str) -> Result<String, UserError> {
        Ok(self.sandboxes.create(v1::CreateSandboxRequest::default(), &owner(by)).await?.id)
    }

    pub(super) async fn agent(&self, id: &str) -> Result<Agent, UserError> {
        self.sandboxes.connect(&self.sandboxes.find(id, &Requester::local()).await?).await
    }

    pub(super) fn has_record(&self, id: &str) -> bool {
        crate::records::by_id(&self.store.view(), id).is_some()
    }

    pub(super) async fn until_gone(&self, id: &str) {
        eventually("the container is removed", async || !self.machine.containers().contains_key(id)).await;
    }

    /// Waits until the keeper holds this many containers, and returns their ids.
    pub(super) async fn until_held(&self, count: usize) -> Vec<String> {
        let is_held = || self.sandboxes.keeper.container_count() == count && self.machine.containers().len() == count;
        eventually("the containers are held", async || is_held()).await;
        self.machine.containers().keys().cloned().collect()
    }
}

fn daemon(store: &TestStore, machine: &Arc<FakeMachine>, sealing: &Sealing) -> Sandboxes {
    Sandboxes::new(Parts {
        node: NodeId(1),
        store: store.store.clone(),
        clock: store.clock.clone(),
        sealing: sealing.clone(),
        machine: machine.clone(),
        peers: machine.clone(),
    })
}
