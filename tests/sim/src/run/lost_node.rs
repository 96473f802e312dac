//! Makes the cluster lose a node with an exclusive replica until another node runs that replica.
//!
//! The lost host stays powered on and receives no instructions, so only its guard can stop the old container in time.
//! Random faults rarely produce this situation: the loss must outlast the lease and the grace period, while the other
//! nodes keep a quorum and the replica stays deployed.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_consensus::FEATURE_LEVEL;
use jaco_scheduler::intent::{self, ApplyRequest};
use jaco_state::View;
use jaco_testkit::{deployment_spec, service};
use jaco_types::{DeploymentSpec, Node, NodeId, NodeSchedulability, ReplicaId, Requester, RevisionKind, ServiceSpec};
use tokio::time::Instant;

use super::Run;
use crate::host::StopMode;
use crate::invariant::{Failure, Invariant};
use crate::membership::commit_with_retry;
use crate::random::Random;
use crate::world::World;

/// Number of exclusive replicas. They are spread over the nodes, so the seed decides whether the leader or a follower
/// is lost.
const REPLICAS: u32 = 3;
/// Minimum number of voters that keeps a quorum after losing one.
const MIN_VOTERS: usize = 3;

/// How the node is lost.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Partitioned,
    DaemonKilled,
}

impl Run {
    /// Deploys exclusive replicas, loses a node that runs some of them, and waits until they run elsewhere. The
    /// recovery phase brings the node back.
    pub(super) async fn lose_node(&mut self, loss: Loss) -> Result<(), Failure> {
        self.until("the cluster can lose a node", Run::can_lose_node).await?;
        self.step_while(deploy(self.world.clone(), self.random.split(), exclusive_spec())).await?;
        self.until("the exclusive replicas run", |run| run.replicas_outside(None).len() == REPLICAS as usize).await?;
        let mut owners = self.running_nodes();
        owners.retain(|node| !self.world.containers(*node).is_empty());
        let lost = self.random.pick(&owners).ok_or_else(|| Failure::unexpected("no node has a container"))?;
        self.world.trace.note(format_args!("node {lost} is lost: {loss:?}"));
        match loss {
            Loss::Partitioned => self.world.network.isolate(lost, self.hosts.keys().copied()),
            Loss::DaemonKilled => self.stop(lost, StopMode::Killed).await,
        }
        let have_moved = |run: &Run| run.replicas_outside(Some(lost)).len() == REPLICAS as usize;
        self.until("the other nodes run all exclusive replicas", have_moved).await?;
        if self.store(lost).is_none() {
            self.starts.insert(lost, Instant::now());
        }
        Ok(())
    }

    /// Whether the cluster has finished forming: it has enough voters and the latest feature level, and every node is
    /// schedulable.
    pub(super) fn can_lose_node(&self) -> bool {
        let view = self.model.view();
        let knows_voters = |node: &Node| {
            let status = self.store(node.id).map(|store| store.status());
            status.is_some_and(|status| status.voters.len() >= MIN_VOTERS && !status.is_changing_membership)
        };
        let is_schedulable =
            |node: &Node| view.get::<NodeSchedulability>(&node.id.to_string()).is_some_and(|record| record.schedulable);
        let has_last_level = view.cluster().is_some_and(|cluster| cluster.feature_level == FEATURE_LEVEL);
        has_last_level && view.list::<Node>().all(|node| knows_voters(node) && is_schedulable(node))
    }

    /// Returns the replicas that have a container on a host other than the lost one.
    fn replicas_outside(&self, lost: Option<NodeId>) -> BTreeSet<ReplicaId> {
        let others = self.hosts.keys().copied().filter(|node| Some(*node) != lost);
        others.flat_map(|node| self.world.containers(node).into_keys()).collect()
    }
}

pub(super) fn exclusive_spec() -> DeploymentSpec {
    deployment_spec("queue", [("solo", ServiceSpec { exclusive: true, ..service("solo:1", REPLICAS) })])
}

pub(super) async fn deploy(world: Arc<World>, random: Random, spec: DeploymentSpec) {
    let request = ApplyRequest {
        spec: Arc::new(spec),
        jaco_yaml: String::new(),
        compose_yaml: String::new(),
        requester: Requester::local(),
        now_ms: 1,
        kind: RevisionKind::Apply,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    let plan = |view: &View| intent::apply(view, &request).map(|applied| Some(applied.transaction));
    if !commit_with_retry(&world, &random, "deploys", plan).await {
        world.fail(Invariant::Available.violated("a cluster without faults rejected a deployment"));
    }
}
