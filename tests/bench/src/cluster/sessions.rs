//! Maintains a member's session with the leader as the daemon does, but sends reports without metrics.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use jaco_client::NodeClient;
use jaco_consensus::ReplicatedStore;
use jaco_controlplane::{
    BootClock, Lease, NodeSample, SessionClient, SessionEvents, SessionIdentity, SessionSource, SessionTable,
    SessionTableOptions,
};
use jaco_scheduler::LeaseTerms;
use jaco_task::TaskContext;
use jaco_types::Amounts;
use tokio::sync::Notify;

use super::START_TIMEOUT;

/// The server and client sides of the sessions on one member.
pub(super) struct Sessions {
    pub(super) table: SessionTable,
    client: SessionClient,
    node: Arc<BareNode>,
    wanted: Notify,
}

struct BareNode {
    store: ReplicatedStore,
    leased: Notify,
}

impl Sessions {
    pub(super) fn new(store: &ReplicatedStore, members: NodeClient) -> Sessions {
        let node = Arc::new(BareNode { store: store.clone(), leased: Notify::new() });
        let (store, clock) = (Arc::new(store.clone()), Arc::new(BootClock));
        let table = SessionTable::new(SessionTableOptions {
            store: store.clone(),
            predecessor: store.clone(),
            local_node: store.node_id(),
            clock: clock.clone(),
            lease_terms: LeaseTerms::default(),
        });
        let client = SessionClient::new(store, table.clone(), clock, Arc::new(members), node.clone(), node.clone());
        Sessions { table, client, node, wanted: Notify::new() }
    }

    /// Serves the sessions of other members, and maintains this member's own after the first call to
    /// [`Sessions::next_lease`]. Never returns.
    pub(super) async fn run(self: Arc<Self>) -> Result<(), Infallible> {
        let context = TaskContext::standalone("sessions");
        let own = async {
            self.wanted.notified().await;
            self.client.run(context.clone()).await
        };
        tokio::try_join!(self.table.confirm(context.clone()), own).map(drop)
    }

    pub(super) async fn next_lease(&self) -> anyhow::Result<()> {
        let leased = self.node.leased.notified();
        self.wanted.notify_one();
        tokio::time::timeout(START_TIMEOUT, leased).await.context("the leader granted no lease")
    }
}

impl SessionSource for BareNode {
    fn identity(&self) -> SessionIdentity {
        SessionIdentity {
            incarnation: self.store.incarnation(),
            feature_level: self.store.feature_level(),
            version: String::new(),
            address: String::new(),
            grpc_address: String::new(),
            cluster_address: String::new(),
            public_names: Vec::new(),
            nano_cpus: 0,
            memory_bytes: 0,
            generic_resources: Amounts::new(),
            sample_interval: Duration::ZERO,
            allowed_binds: BTreeSet::new(),
        }
    }

    fn sample(&self) -> NodeSample {
        NodeSample::default()
    }
}

impl SessionEvents for BareNode {
    fn lease(&self, _lease: Lease) {
        self.leased.notify_waiters();
    }

    fn removed(&self) {}
}
