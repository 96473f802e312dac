//! Repairs the engine's networks when their inputs change, and at each tick.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_runtime::NetworkError;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{MeshPeer, NetworkSpec, Scope, Subnet};
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use crate::bridges::{Bridges, needed};
use crate::error::LoopError;
use crate::shared::Shared;

/// A longer pass would count as hanging. The next one continues its work.
const PASS_LIMIT: Duration = Duration::from_secs(20);

/// The facts on which a repair depends. Most changes of the store leave them as they are, and then the engine is not asked.
#[derive(PartialEq)]
struct Inputs {
    needed: Option<BTreeMap<Scope, NetworkSpec>>,
    subnets: Vec<Subnet>,
    in_use: BTreeSet<String>,
    detached: Vec<Scope>,
    host_routes: BTreeSet<Ipv4Net>,
    has_mesh: bool,
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    bridges: Arc<Bridges>,
    tick: Duration,
    caught_up: bool,
    /// The last repair that succeeded.
    repaired: Option<(Inputs, Instant)>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, bridges: Arc<Bridges>, tick: Duration) -> Self {
        Pass { shared, bridges, tick, caught_up: false, repaired: None }
    }

    async fn repair(&mut self) -> Result<(), NetworkError> {
        let store = &self.shared.options.store;
        let node = self.shared.options.node;
        if self.shared.local.borrow().containers.is_none() {
            return Ok(());
        }
        if !self.caught_up {
            store.linearizable_view().await.map_err(|error| NetworkError::NotReady(error.user_error()))?;
            self.caught_up = true;
        }
        let view = store.view();
        let Some(cluster) = view.cluster() else { return Ok(()) };
        let inputs = Inputs {
            needed: needed(&view, node),
            subnets: view.on_node::<Subnet>(node).cloned().collect(),
            in_use: self.bridges.in_use(),
            detached: self.bridges.detached(&view).into_keys().collect(),
            host_routes: view.list::<MeshPeer>().flat_map(|peer| peer.host_routes.iter().copied()).collect(),
            has_mesh: cluster.has_mesh(),
        };
        if self.repaired.as_ref().is_none_or(|(known, at)| *known != inputs || at.elapsed() >= self.tick) {
            self.repaired = None;
            self.bridges.repair_all(&view, cluster).await?;
            self.repaired = Some((inputs, Instant::now()));
        }
        Ok(())
    }

    fn conclude(&self, ended: Result<Result<(), NetworkError>, Elapsed>) -> Result<(), LoopError> {
        match ended {
            Ok(repaired) => repaired.map_err(LoopError::Bridges),
            Err(_elapsed) => {
                // The pass may have ended between disconnecting and connecting a container.
                self.bridges.announce_reconnection();
                Err(LoopError::BridgesUnfinished)
            }
        }
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let ended = context.shutdown.run_until_cancelled(tokio::time::timeout(PASS_LIMIT, self.repair())).await;
        let Some(ended) = ended else { return Ok(()) };
        self.conclude(ended)
    }
}
