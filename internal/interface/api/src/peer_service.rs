//! Serves the node-to-node calls (`Internal`) on a port that accepts only nodes.
//!
//! The connection's certificate authenticates the calling node. Every call checks again, by node ID and public key,
//! that the caller belongs to the cluster. Raft messages need extra care, because a leader's entries are written
//! immediately: they are accepted only from nodes that are in this node's copy of the cluster state, or that such a
//! node has confirmed ([`KnownNodes`]).
//!
//! [`caller`] implements these checks, [`permissions`] lists the calls of each role, and [`calls`] dispatches each call
//! to its handler.

mod caller;
mod calls;
mod permissions;
mod workers;

use std::sync::Arc;

use jaco_consensus::PeerService;
use jaco_controlplane::{KnownNodes, SessionTable};
use jaco_proto::to_status;
use jaco_state::Store;
use jaco_types::{ErrorCode, NodeRole, UserError};
use jaco_workers::Dispatcher;
use tonic::Status;

use crate::Api;

/// The dependencies of the service on a manager.
pub struct InternalParts {
    /// The replicated store, which lists the cluster's nodes.
    pub store: Arc<dyn Store>,
    /// Receives Raft messages.
    pub peers: Arc<dyn PeerService>,
    /// Confirms senders of Raft messages that are not in the store.
    pub known_nodes: KnownNodes,
}

/// The `Internal` service. Cheap to clone.
#[derive(Clone)]
pub struct InternalApi {
    store: Arc<dyn Store>,
    /// `None` on a worker.
    raft: Option<Arc<InternalParts>>,
    dispatcher: Option<Dispatcher>,
    /// `None` if the store runs without a daemon, as in benchmarks.
    daemon: Option<Api>,
    sessions: Option<SessionTable>,
}

impl InternalApi {
    /// Builds the service from its parts.
    pub fn new(parts: InternalParts) -> Self {
        let store = Arc::clone(&parts.store);
        InternalApi { store, raft: Some(Arc::new(parts)), dispatcher: None, daemon: None, sessions: None }
    }

    /// Builds the service of a worker.
    pub fn of_worker(api: Api) -> Self {
        let store = Arc::clone(&api.parts().store);
        InternalApi { store, raft: None, dispatcher: None, daemon: Some(api), sessions: None }
    }

    /// Enables the calls through which workers read and write the cluster state.
    #[must_use]
    pub fn with_dispatcher(self, dispatcher: Dispatcher) -> Self {
        InternalApi { dispatcher: Some(dispatcher), ..self }
    }

    /// Enables sessions, the heartbeat streams that other nodes open to the leader.
    #[must_use]
    pub fn with_sessions(self, sessions: SessionTable) -> Self {
        InternalApi { sessions: Some(sessions), ..self }
    }

    /// Enables the calls through which other nodes query this daemon.
    #[must_use]
    pub fn with_daemon(self, api: Api) -> Self {
        InternalApi { daemon: Some(api), ..self }
    }

    fn role(&self) -> NodeRole {
        if self.raft.is_some() { NodeRole::Manager } else { NodeRole::Worker }
    }

    fn raft(&self) -> Result<&InternalParts, Status> {
        self.raft.as_deref().ok_or_else(|| Status::unimplemented("a worker is not a Raft member"))
    }

    fn dispatcher(&self) -> Result<&Dispatcher, Status> {
        self.dispatcher.as_ref().ok_or_else(store_only_error)
    }

    fn daemon(&self) -> Result<&Api, Status> {
        self.daemon.as_ref().ok_or_else(store_only_error)
    }

    fn sessions(&self) -> Result<&SessionTable, Status> {
        self.sessions.as_ref().ok_or_else(store_only_error)
    }
}

fn store_only_error() -> Status {
    to_status(&UserError::new(
        ErrorCode::NotSupportedYet,
        "this node runs only the replicated store, not a full daemon",
    ))
}
