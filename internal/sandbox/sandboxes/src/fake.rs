//! Fakes a node for tests. Its containers are real agent processes, each on its own loopback address.
#![allow(missing_docs, clippy::unwrap_used)] // Only tests use it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, RecoveryKey};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_types::{ClusterMeta, DataKey, Egress, ErrorCode, LoggedContainer, Node, NodeId, UserError};
use tokio::sync::broadcast;

use crate::{Machine, Parts, Peers, SandboxInfo, SandboxSpec, Sandboxes, Template};

pub struct Container {
    pub spec: SandboxSpec,
    pub home: tempfile::TempDir,
    pub info: SandboxInfo,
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
    pub prepare_error: Mutex<Option<&'static str>>,
    pub start_error: Mutex<Option<&'static str>>,
    /// A test holds this lock to simulate an image pull in progress.
    pub pull: tokio::sync::RwLock<()>,
    exits: broadcast::Sender<String>,
}

impl FakeMachine {
    pub fn new() -> Arc<FakeMachine> {
        Arc::new(FakeMachine {
            containers: Mutex::default(),
            starts: Mutex::default(),
            prepare_error: Mutex::default(),
            start_error: Mutex::default(),
            pull: Default::default(),
            exits: broadcast::Sender::new(16),
        })
    }

    /// Returns the containers, by sandbox ID.
    pub fn containers(&self) -> MutexGuard<'_, BTreeMap<String, Container>> {
        self.containers.lock().unwrap()
    }

    pub fn crash(&self, id: &str) {
        self.containers().get_mut(id).unwrap().info.address = None;
        self.exits.send(id.to_owned()).unwrap();
    }
}

impl Machine for FakeMachine {
    fn has_been_used(&self) -> bool {
        true
    }

    fn prepare<'a>(&'a self, _: &'a Template) -> BoxFuture<'a, Result<(), UserError>> {
        let prepare_error = *self.prepare_error.lock().unwrap();
        Box::pin(async move {
            drop(self.pull.read().await);
            prepare_error.map_or(Ok(()), |text| Err(UserError::new(ErrorCode::SandboxUnavailable, text)))
        })
    }

    fn start<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, UserError>> {
        if let Some(text) = *self.start_error.lock().unwrap() {
            return Box::pin(async move { Err(UserError::new(ErrorCode::DockerError, text)) });
        }
        let address = Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(1..255));
        let home = tempfile::tempdir().unwrap();
        let mut agent = Command::new(concat!(env!("OUT_DIR"), "/agent"));
        agent
            .arg(format!("{address}:{}", jaco_sandbox_agent::PORT))
            .arg(spec.id.as_str())
            .env("HOME", home.path())
            .stdin(Stdio::null());
        let (id, user) = (spec.id.clone(), spec.user);
        let info = SandboxInfo {
            container: id.to_string(),
            greeting: id.to_string(),
            id,
            user,
            address: Some(address.into()),
            log: None,
        };
        let container = Container { spec: spec.clone(), home, info: info.clone(), agent: agent.spawn().unwrap() };
        self.containers().insert(spec.id.to_string(), container);
        *self.starts.lock().unwrap() += 1;
        Box::pin(async { Ok(info) })
    }

    fn exit_reason<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    fn remove<'a>(&'a self, info: &'a SandboxInfo) -> BoxFuture<'a, Result<(), UserError>> {
        self.containers().remove(&info.container);
        Box::pin(async { Ok(()) })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<SandboxInfo>, UserError>> {
        Box::pin(async { Ok(self.containers().values().map(|container| container.info.clone()).collect()) })
    }

    fn exits(&self) -> BoxStream<'_, String> {
        let next = async |mut exits: broadcast::Receiver<String>| Some((exits.recv().await.ok()?, exits));
        futures_util::stream::unfold(self.exits.subscribe(), next).boxed()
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

/// Returns the first node's encryption keys, and the matching `DataKey` record to store in the cluster state.
pub fn encryption_of_first_node(meta: &ClusterMeta) -> (Encryption, DataKey) {
    let (secret, recovery) = (EncryptionSecretKey::generate().unwrap(), RecoveryKey::generate().unwrap());
    let ca = Authority::generate(&meta.cluster_id, 1_800_000_000_000).unwrap();
    let (data_key, _) = first_data_key(meta, &ca, NodeId(1), &secret.public(), &recovery.public()).unwrap();
    (Encryption::new(NodeId(1), secret), data_key)
}

/// Creates the sandbox service of the first node.
pub fn daemon(
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    machine: &Arc<FakeMachine>,
    encryption: &Encryption,
) -> Sandboxes {
    let (peers, machine, encryption) = (machine.clone(), machine.clone(), encryption.clone());
    Sandboxes::new(Parts { node: NodeId(1), store, clock, encryption, machine, peers })
}
