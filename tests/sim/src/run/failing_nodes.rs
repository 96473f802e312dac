//! Makes nodes lose Docker or the mesh while they keep sending heartbeats, and checks which replicas are evicted.
//!
//! Random faults end too soon to trigger an eviction. The checks for exclusive replicas and database rows also run
//! after each step here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_testkit::{deployment_spec, service};
use jaco_types::{ENGINE_DETAIL, MESH_ISOLATED_DETAIL, NodeId, NodeStatus, ReplicaDesired, ReplicaId};
use tokio::time::Instant;

use super::lost_node::{deploy, exclusive_spec};
use super::{MAX_HOSTS, Run};
use crate::agent::MISSING_IMAGE;
use crate::invariant::{Failure, Invariant};
use crate::versions::Workload;
use crate::{database, membership};

/// The stateless deployment. Each node gets one of its replicas.
const SITE: &str = "site";
/// Longer than every eviction delay, and than the interval between two evictions.
const EVICTION_PERIOD: Duration = Duration::from_secs(40);
/// Shorter than the eviction delay for a Docker outage.
const DOCKER_RESTART_PERIOD: Duration = Duration::from_secs(8);
const FLAPS: usize = 4;

type Assignments = BTreeMap<ReplicaId, NodeId>;

impl Run {
    pub(super) async fn fail_nodes(&mut self) -> Result<(), Failure> {
        self.until("the cluster can lose a node", Run::can_lose_node).await?;
        let all = self.running_nodes();
        let site = deployment_spec(SITE, [("web", service("plain", all.len() as u32))]);
        for spec in [site, exclusive_spec(), database::spec()] {
            self.step_while(deploy(self.world.clone(), self.random.split(), spec)).await?;
        }
        self.impair(&[], ENGINE_DETAIL, DOCKER_RESTART_PERIOD).await?;
        let [victim] = self.world.hosts_running(Workload::Database)[..] else {
            return Err(Failure::unexpected("the database does not run"));
        };

        let before = self.assignments();
        let moved = self.impair(&[victim], ENGINE_DETAIL, DOCKER_RESTART_PERIOD).await?;
        ensure(moved.is_empty(), "a Docker restart", &moved)?;
        let moved = self.impair(&all, MESH_ISOLATED_DETAIL, EVICTION_PERIOD).await?;
        ensure(moved.is_empty(), "a cluster-wide fault", &moved)?;
        self.impair(&[], ENGINE_DETAIL, DOCKER_RESTART_PERIOD).await?;

        let moved = self.impair(&[victim], ENGINE_DETAIL, EVICTION_PERIOD).await?;
        ensure(moved.iter().all(is_site_replica), "a Docker outage", &moved)?;
        if self.has_site(victim) || !before.iter().any(|(id, node)| is_site_replica(id) && *node == victim) {
            return Err(Invariant::Available.violated(format!("no replica left node {victim} while Docker was down")));
        }

        let mut moved = BTreeSet::new();
        for _ in 0..FLAPS {
            moved = self.impair(&[], MESH_ISOLATED_DETAIL, EVICTION_PERIOD).await?;
            moved.extend(self.impair(&[victim], MESH_ISOLATED_DETAIL, DOCKER_RESTART_PERIOD * 2).await?);
        }
        ensure(moved.is_empty(), "the last of several flaps", &moved)?;
        self.impair(&[], MESH_ISOLATED_DETAIL, EVICTION_PERIOD).await?;
        self.fail_two_nodes().await?;
        self.deploy_bad_image().await
    }

    /// Grows the cluster until two nodes are a minority, and then impairs two nodes.
    async fn fail_two_nodes(&mut self) -> Result<(), Failure> {
        for _ in self.running_nodes().len()..MAX_HOSTS {
            let node = self.new_host();
            self.step_while(membership::join(self.world.clone(), self.random.split(), vec![node])).await?;
        }
        self.until("the cluster converges", |run| run.has_converged()).await?;
        let two = Vec::from_iter(self.running_nodes().into_iter().take(2));
        for (length, expected) in [(DOCKER_RESTART_PERIOD * 3, 1), (EVICTION_PERIOD, 2)] {
            self.impair(&two, MESH_ISOLATED_DETAIL, length).await?;
            let evicted = self.model.view().list::<NodeStatus>().filter(|status| status.is_evicted()).count();
            if evicted != expected {
                return Err(
                    Invariant::NoHarmfulEviction.violated(format!("{evicted} nodes are evicted, not {expected}"))
                );
            }
        }
        self.impair(&[], MESH_ISOLATED_DETAIL, EVICTION_PERIOD).await.map(drop)
    }

    async fn deploy_bad_image(&mut self) -> Result<(), Failure> {
        let deploy_image = |run: &mut Run, image| {
            deploy(run.world.clone(), run.random.split(), deployment_spec("typo", [("web", service(image, 1))]))
        };
        let bad = deploy_image(self, MISSING_IMAGE);
        self.step_while(bad).await?;
        self.until("it is placed", |run| run.assignments().keys().any(|id| id.as_str().starts_with("typo"))).await?;
        let moved = self.impair(&[], ENGINE_DETAIL, DOCKER_RESTART_PERIOD).await?;
        ensure(moved.is_empty(), "a bad image", &moved)?;
        let good = deploy_image(self, "plain");
        self.step_while(good).await
    }

    /// Impairs only these nodes for the given duration. Returns the replicas that left their node meanwhile.
    async fn impair(
        &mut self,
        nodes: &[NodeId],
        detail: &'static str,
        length: Duration,
    ) -> Result<BTreeSet<ReplicaId>, Failure> {
        let (before, end) = (self.assignments(), Instant::now() + length);
        let mut moved = BTreeSet::new();
        self.world.set_impairment(nodes, detail);
        while Instant::now() < end {
            self.step().await?;
            let now = self.assignments();
            moved.extend(before.iter().filter(|(id, node)| now.get(*id) != Some(node)).map(|(id, _)| id.clone()));
        }
        Ok(moved)
    }

    fn assignments(&self) -> Assignments {
        let view = self.model.view();
        let replicas = view.list::<ReplicaDesired>().filter(|replica| !replica.is_old_copy());
        replicas.map(|replica| (replica.id.clone(), replica.node)).collect()
    }

    fn has_site(&self, node: NodeId) -> bool {
        self.assignments().iter().any(|(id, own)| is_site_replica(id) && *own == node)
    }
}

fn is_site_replica(replica: &ReplicaId) -> bool {
    replica.as_str().starts_with(SITE)
}

fn ensure(is_harmless: bool, fault: &str, moved: &BTreeSet<ReplicaId>) -> Result<(), Failure> {
    if is_harmless { Ok(()) } else { Err(Invariant::NoHarmfulEviction.violated(format!("{fault} moves {moved:?}"))) }
}
