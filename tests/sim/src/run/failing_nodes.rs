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
use super::{MEMBERS, Run};
use crate::agent::MISSING_IMAGE;
use crate::invariant::{Failure, Invariant};
use crate::versions::Program;
use crate::{database, membership};

/// The stateless deployment. Each node gets one of its replicas.
const SITE: &str = "site";
/// Longer than every eviction delay, and than the interval between two evictions.
const LONG: Duration = Duration::from_secs(40);
/// Shorter than the eviction delay for a Docker outage.
const ENGINE_RESTART: Duration = Duration::from_secs(8);
const FLAPS: usize = 4;

type Assignments = BTreeMap<ReplicaId, NodeId>;

impl Run {
    pub(super) async fn fail_nodes(&mut self) -> Result<(), Failure> {
        self.until("the cluster can lose a node", Run::can_lose_node).await?;
        let all = self.up();
        let site = deployment_spec(SITE, [("web", service("plain", all.len() as u32))]);
        for spec in [site, exclusive_spec(), database::spec()] {
            self.meanwhile(deploy(self.world.clone(), self.random.split(), spec)).await?;
        }
        self.suffer(&[], ENGINE_DETAIL, ENGINE_RESTART).await?;
        let [victim] = self.world.hosts_running(Program::Database)[..] else {
            return Err(Failure::unexpected("the database does not run"));
        };

        let before = self.assignments();
        let moved = self.suffer(&[victim], ENGINE_DETAIL, ENGINE_RESTART).await?;
        ensure(moved.is_empty(), "a Docker restart", &moved)?;
        let moved = self.suffer(&all, MESH_ISOLATED_DETAIL, LONG).await?;
        ensure(moved.is_empty(), "a cluster-wide fault", &moved)?;
        self.suffer(&[], ENGINE_DETAIL, ENGINE_RESTART).await?;

        let moved = self.suffer(&[victim], ENGINE_DETAIL, LONG).await?;
        ensure(moved.iter().all(is_of_site), "a Docker outage", &moved)?;
        if self.has_site(victim) || !before.iter().any(|(id, node)| is_of_site(id) && *node == victim) {
            return Err(Invariant::Available.violated(format!("no replica left node {victim} while Docker was down")));
        }

        let mut moved = BTreeSet::new();
        for _ in 0..FLAPS {
            moved = self.suffer(&[], MESH_ISOLATED_DETAIL, LONG).await?;
            moved.extend(self.suffer(&[victim], MESH_ISOLATED_DETAIL, ENGINE_RESTART * 2).await?);
        }
        ensure(moved.is_empty(), "the last of several flaps", &moved)?;
        self.suffer(&[], MESH_ISOLATED_DETAIL, LONG).await?;
        self.fail_two_nodes().await?;
        self.deploy_bad_image().await
    }

    /// Grows the cluster until two nodes are a minority, and then impairs two nodes.
    async fn fail_two_nodes(&mut self) -> Result<(), Failure> {
        for _ in self.up().len()..MEMBERS {
            let node = self.new_host();
            self.meanwhile(membership::join(self.world.clone(), self.random.split(), vec![node])).await?;
        }
        self.until("the cluster converges", |run| run.is_together()).await?;
        let two = Vec::from_iter(self.up().into_iter().take(2));
        for (length, expected) in [(ENGINE_RESTART * 3, 1), (LONG, 2)] {
            self.suffer(&two, MESH_ISOLATED_DETAIL, length).await?;
            let evicted = self.model.view().list::<NodeStatus>().filter(|status| status.is_evicted()).count();
            if evicted != expected {
                return Err(
                    Invariant::NoHarmfulEviction.violated(format!("{evicted} nodes are evicted, not {expected}"))
                );
            }
        }
        self.suffer(&[], MESH_ISOLATED_DETAIL, LONG).await.map(drop)
    }

    async fn deploy_bad_image(&mut self) -> Result<(), Failure> {
        let deploy_image = |run: &mut Run, image| {
            deploy(run.world.clone(), run.random.split(), deployment_spec("typo", [("web", service(image, 1))]))
        };
        let bad = deploy_image(self, MISSING_IMAGE);
        self.meanwhile(bad).await?;
        self.until("it is placed", |run| run.assignments().keys().any(|id| id.as_str().starts_with("typo"))).await?;
        let moved = self.suffer(&[], ENGINE_DETAIL, ENGINE_RESTART).await?;
        ensure(moved.is_empty(), "a bad image", &moved)?;
        let good = deploy_image(self, "plain");
        self.meanwhile(good).await
    }

    /// Impairs only these nodes for the given duration. Returns the replicas that left their node meanwhile.
    async fn suffer(
        &mut self,
        nodes: &[NodeId],
        detail: &'static str,
        length: Duration,
    ) -> Result<BTreeSet<ReplicaId>, Failure> {
        let (before, end) = (self.assignments(), Instant::now() + length);
        let mut moved = BTreeSet::new();
        self.world.set_trouble(nodes, detail);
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
        self.assignments().iter().any(|(id, own)| is_of_site(id) && *own == node)
    }
}

fn is_of_site(replica: &ReplicaId) -> bool {
    replica.as_str().starts_with(SITE)
}

fn ensure(is_harmless: bool, fault: &str, moved: &BTreeSet<ReplicaId>) -> Result<(), Failure> {
    if is_harmless { Ok(()) } else { Err(Invariant::NoHarmfulEviction.violated(format!("{fault} moves {moved:?}"))) }
}
