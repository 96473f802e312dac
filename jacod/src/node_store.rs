//! Holds the store of this node's role, and the few operations that differ between the roles.

use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::{Predecessor, ReplicatedStore, SelfCheck};
use jaco_state::{ProposeError, Store, View};
use jaco_types::NodeId;
use jaco_workers::{WorkerSelfCheck, WorkerStore};
use tokio::sync::watch;

/// This node's store. Cheap to clone.
#[derive(Clone)]
pub(crate) enum NodeStore {
    /// On a manager, and on a node that is not part of a cluster.
    Raft(ReplicatedStore),
    Worker(WorkerStore, WorkerSelfCheck),
}

impl NodeStore {
    pub(crate) fn shared(&self) -> Arc<dyn Store> {
        match self {
            NodeStore::Raft(store) => Arc::new(store.clone()),
            NodeStore::Worker(store, _) => Arc::new(store.clone()),
        }
    }

    pub(crate) fn view(&self) -> View {
        match self {
            NodeStore::Raft(store) => store.view(),
            NodeStore::Worker(store, _) => store.view(),
        }
    }

    pub(crate) fn raft(&self) -> Option<&ReplicatedStore> {
        if let NodeStore::Raft(store) = self { Some(store) } else { None }
    }

    pub(crate) fn worker(&self) -> Option<&WorkerStore> {
        if let NodeStore::Worker(store, _) = self { Some(store) } else { None }
    }

    /// Waits until the view contains everything that was acknowledged before the node started.
    pub(crate) async fn ready(&self) -> Result<View, ProposeError> {
        match self {
            NodeStore::Raft(store) => store.ready().await,
            NodeStore::Worker(store, _) => store.linearizable_view().await,
        }
    }

    pub(crate) fn since_quorum_contact(&self) -> Duration {
        match self {
            NodeStore::Raft(store) => store.since_quorum_contact(),
            NodeStore::Worker(store, _) => store.since_quorum_contact(),
        }
    }

    pub(crate) fn record_quorum_contact(&self) {
        match self {
            NodeStore::Raft(store) => store.record_quorum_contact(),
            NodeStore::Worker(store, _) => store.record_quorum_contact(),
        }
    }

    /// Returns the results of the check for a clone or a disk snapshot.
    pub(crate) fn self_check(&self) -> watch::Receiver<SelfCheck> {
        match self {
            NodeStore::Raft(store) => store.self_check(),
            NodeStore::Worker(_, check) => check.results(),
        }
    }

    pub(crate) async fn shutdown(&self) {
        match self {
            NodeStore::Raft(store) => store.shutdown().await,
            NodeStore::Worker(store, _) => store.stop(),
        }
    }
}

impl Predecessor for NodeStore {
    fn since_contact(&self) -> Option<(NodeId, Duration)> {
        self.raft()?.since_contact()
    }
}
