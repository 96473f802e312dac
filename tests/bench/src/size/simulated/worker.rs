//! Runs one simulated worker: its session, its store, and the reports that a runtime would write.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use jaco_controlplane::{
    BootClock, Lease, NodeSample, SessionClient, SessionEvents, SessionIdentity, SessionSource, SessionTable,
    SessionTableOptions,
};
use jaco_proto::v1;
use jaco_proto::v1::address_request::{Change, JoinMesh};
use jaco_state::{Store, Transaction, View, WatchFrom};
use jaco_task::TaskContext;
use jaco_types::{
    Actor, Endpoint, HostPaths, MeshPeer, NodeId, NodeSchedulability, NodeState, NodeStatus, ReplicaDesired,
    ReplicaObserved, ReplicaState, Stored, Subnet,
};
use jaco_workers::{Leader, WorkerStore};
use tokio::net::{TcpListener, UdpSocket};

use super::mesh::Responder;
use super::{identity, node_port};

const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(super) struct Worker {
    node: NodeId,
    hello: SessionIdentity,
    mesh: JoinMesh,
    pub(super) store: WorkerStore,
    pub(super) running: AtomicUsize,
    pub(super) starts_and_stops: AtomicUsize,
    pub(super) calls: AtomicUsize,
}

impl Worker {
    /// Joins the cluster, and starts the worker's tasks on the current runtime.
    pub(super) async fn join(name: String, host: Ipv4Addr, peer: String, token: String) -> anyhow::Result<Arc<Worker>> {
        let (listener, socket) = (TcpListener::bind((host, 0)).await?, UdpSocket::bind((host, 0)).await?);
        let joined = identity::join(name, listener.local_addr()?, &peer, &token).await?;
        let (client, responder) = (Arc::new(joined.client), Responder::new());
        let worker = Arc::new(Worker {
            node: joined.node,
            hello: joined.hello,
            mesh: JoinMesh { public_key: responder.public_key(), port: socket.local_addr()?.port().into() },
            store: WorkerStore::in_memory(client.clone()),
            running: AtomicUsize::default(),
            starts_and_stops: AtomicUsize::default(),
            calls: AtomicUsize::default(),
        });
        let (store, clock) = (Arc::new(worker.store.clone()), Arc::new(BootClock));
        let table = SessionTable::new(SessionTableOptions {
            store: store.clone(),
            predecessor: Arc::new(()),
            local_node: worker.node,
            clock: clock.clone(),
            lease_terms: Default::default(),
        });
        let session = SessionClient::new(store.clone(), table, clock, client, worker.clone(), worker.clone())
            .of_worker(joined.managers);
        let called = Arc::clone(&worker);
        tokio::spawn(async move { session.run(TaskContext::standalone("session")).await });
        tokio::spawn(async move { store.run().await });
        tokio::spawn(responder.serve(socket));
        tokio::spawn(node_port::serve(listener, joined.acceptor, move || {
            _ = called.calls.fetch_add(1, Ordering::Relaxed)
        }));
        tokio::spawn(Arc::clone(&worker).reconcile());
        Ok(worker)
    }

    async fn reconcile(self: Arc<Self>) {
        let mut watcher = self.store.watch(WatchFrom::Now);
        while watcher.next().await.is_some() {
            while watcher.try_next().is_some() {}
            while self.pass().await.is_err() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn pass(&self) -> anyhow::Result<()> {
        let view = self.store.view();
        if view.cluster().is_none() {
            return Ok(());
        }
        let missing = self.missing_addresses(&view);
        if !missing.is_empty() {
            for change in missing {
                self.store.call_leader(v1::AddressRequest { change: Some(change), ..Default::default() }).await?;
            }
            self.store.linearizable_view().await?;
            return Ok(());
        }
        let mut transaction = Transaction::new(Actor::Runtime);
        self.report_replicas(&view, &mut transaction)?;
        let starts_and_stops = transaction.writes.len();
        let key = self.node.to_string();
        if let Some(status) = view.get::<NodeStatus>(&key).filter(|status| status.state == NodeState::Joining) {
            transaction.check_unchanged::<NodeStatus>(&key, view.version::<NodeStatus>(&key));
            transaction.put(NodeStatus { state: NodeState::Ready, ..status.clone() });
            transaction.put(NodeSchedulability { id: self.node, schedulable: true });
        }
        if view.get::<HostPaths>(&key).is_none() {
            transaction.put(HostPaths {
                node: self.node,
                exists: Default::default(),
                compose_projects: Some(BTreeSet::new()),
            });
        }
        self.running.store(view.on_node::<ReplicaObserved>(self.node).count(), Ordering::Relaxed);
        if !transaction.is_empty() {
            self.store.propose(transaction).await?;
            self.starts_and_stops.fetch_add(starts_and_stops, Ordering::Relaxed);
        }
        Ok(())
    }

    fn missing_addresses(&self, view: &View) -> Vec<Change> {
        if view.on_node::<MeshPeer>(self.node).next().is_none() {
            return vec![Change::JoinMesh(self.mesh.clone())];
        }
        let networks = |replica: &ReplicaDesired| {
            let found = view.service_of(&replica.deployment, replica.revision, &replica.service)?;
            Some(found.revision.spec.networks_of(found.service))
        };
        let scopes = self.to_start(view).filter_map(networks).flatten().map(|network| network.scope);
        let missing = scopes.filter(|scope| view.get::<Subnet>(&Subnet::key_of(scope, self.node)).is_none());
        BTreeSet::from_iter(missing).iter().map(|scope| Change::Allocate(scope.engine_name())).collect()
    }

    fn to_start<'a>(&self, view: &'a View) -> impl Iterator<Item = &'a ReplicaDesired> {
        view.on_node::<ReplicaDesired>(self.node).filter(|replica| {
            let observed = view.get::<ReplicaObserved>(replica.id.as_str());
            observed.is_none_or(|own| (own.node, own.generation) != (replica.node, replica.generation))
        })
    }

    fn report_replicas(&self, view: &View, transaction: &mut Transaction) -> anyhow::Result<()> {
        for (position, replica) in view.on_node::<ReplicaDesired>(self.node).enumerate() {
            if !self.to_start(view).any(|own| own.id == replica.id) {
                continue;
            }
            let mut subnets = view.on_node::<Subnet>(self.node);
            let subnet = subnets.find(|own| own.scope.deployment.as_ref() == Some(&replica.deployment));
            let subnet = subnet.context("the replica has no subnet")?;
            let address = subnet.cidr.hosts().nth(1 + position).context("the subnet is full")?.into();
            let key = replica.key();
            transaction.check_unchanged::<ReplicaDesired>(&key, view.version::<ReplicaDesired>(&key));
            transaction.check_unchanged::<ReplicaObserved>(&key, view.version::<ReplicaObserved>(&key));
            transaction.put(ReplicaObserved {
                container_id: Some(format!("{:064x}", rand::random::<u128>())),
                endpoints: vec![Endpoint { network: subnet.scope.network.clone(), address }],
                started_at_ms: Some(view.now_ms()),
                ..jaco_testkit::replica_observed(replica, ReplicaState::Running)
            });
        }
        for observed in view.on_node::<ReplicaObserved>(self.node) {
            let key = observed.key();
            if view.get::<ReplicaDesired>(&key).is_none_or(|desired| desired.node != self.node) {
                transaction.check_unchanged::<ReplicaObserved>(&key, view.version::<ReplicaObserved>(&key));
                transaction.delete::<ReplicaObserved>(key);
            }
        }
        Ok(())
    }
}

impl SessionSource for Worker {
    fn identity(&self) -> SessionIdentity {
        self.hello.clone()
    }

    fn sample(&self) -> NodeSample {
        NodeSample { reconciled: true, ..NodeSample::default() }
    }
}

impl SessionEvents for Worker {
    fn confirmed(&self) {
        self.store.record_quorum_contact();
    }

    fn lease(&self, _lease: Lease) {}

    fn removed(&self) {}

    fn connected(&self, node: NodeId, address: &str) {
        self.store.follow(Leader { node, address: address.to_owned() });
    }
}
