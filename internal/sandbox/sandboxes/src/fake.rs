//! Fakes a node for tests. Its containers are real agent processes, each on its own loopback address.
#![allow(missing_docs, clippy::unwrap_used)] // Only tests use it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_controlplane::{Sealing, first_data_key};
use jaco_identity::{Authority, RecoveryKey, SealSecretKey};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_types::{ClusterMeta, DataKey, Egress, ErrorCode, LoggedContainer, Node, NodeId, UserError};
use tokio::sync::broadcast;

use crate::{Found, Machine, Order, Parts, Peers, Sandboxes, Template};

pub struct Container {
    pub order: Order,
    pub home: tempfile::TempDir,
    pub found: Found,
    agent: Child,
}

impl Drop for Container {
    fn drop(&mut self) {
        drop(self.agent.kill().and_then(|()| self.agent.wait()));
    }
}

pub struct FakeMachine {
    containers: Mutex<BTreeMap<String, Container>>,
    pub starts: Mutex<usize>,
    pub refusal: Mutex<Option<&'static str>>,
    pub start_refusal: Mutex<Option<&'static str>>,
    /// A test holds this lock to simulate an image pull in progress.
    pub pull: tokio::sync::RwLock<()>,
    endings: broadcast::Sender<String>,
}

impl FakeMachine {
    pub fn new() -> Arc<FakeMachine> {
        Arc::new(FakeMachine {
            containers: Mutex::default(),
            starts: Mutex::default(),
            refusal: Mutex::default(),
            start_refusal: Mutex::default(),
            pull: Default::default(),
            endings: broadcast::Sender::new(16),
        })
    }

    /// Returns the containers, by sandbox ID.
    pub fn containers(&self) -> MutexGuard<'_, BTreeMap<String, Container>> {
        self.containers.lock().unwrap()
    }

    pub fn crash(&self, id: &str) {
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
        if let Some(text) = *self.start_refusal.lock().unwrap() {
            return Box::pin(async move { Err(UserError::new(ErrorCode::DockerError, text)) });
        }
        let address = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(1..255));
        let home = tempfile::tempdir().unwrap();
        let mut agent = Command::new(concat!(env!("OUT_DIR"), "/agent"));
        agent
            .arg(format!("{address}:{}", jaco_sandbox_agent::PORT))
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
        Box::pin(async { Err(UserError::new(ErrorCode::Unreachable, "the node is not responding")) })
    }
}

/// Returns the first node's encryption keys, with the data key record that the cluster state needs for them.
pub fn sealing_of_first_node(meta: &ClusterMeta) -> (Sealing, DataKey) {
    let (secret, recovery) = (SealSecretKey::generate().unwrap(), RecoveryKey::generate().unwrap());
    let authority = Authority::generate(&meta.cluster_id, 1_800_000_000_000).unwrap();
    let (data_key, _) = first_data_key(meta, &authority, NodeId(1), &secret.public(), &recovery.public()).unwrap();
    (Sealing::new(NodeId(1), secret), data_key)
}

/// Creates the sandbox service of the first node.
pub fn daemon(
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    machine: &Arc<FakeMachine>,
    sealing: &Sealing,
) -> Sandboxes {
    let (peers, machine, sealing) = (machine.clone(), machine.clone(), sealing.clone());
    Sandboxes::new(Parts { node: NodeId(1), store, clock, sealing, machine, peers })
}
