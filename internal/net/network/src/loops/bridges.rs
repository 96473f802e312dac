//! Reconciles the Docker networks when their inputs change, and periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_runtime::NetworkError;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{MeshPeer, NetworkScope, NetworkSpec, Subnet};
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use crate::bridges::{Bridges, needed_networks};
use crate::error::LoopError;
use crate::shared::Shared;

/// The watchdog would consider a much longer pass hung. The next pass continues the work.
const PASS_TIMEOUT: Duration = Duration::from_secs(20);

/// The inputs of [`Bridges::repair_all`]. Most cluster state changes do not affect them, in which case Docker is not
/// queried.
#[derive(PartialEq)]
struct Inputs {
    needed: Option<BTreeMap<NetworkScope, NetworkSpec>>,
    subnets: Vec<Subnet>,
    in_use: BTreeSet<String>,
    detached: Vec<NetworkScope>,
    host_routes: BTreeSet<Ipv4Net>,
    has_mesh: bool,
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    bridges: Arc<Bridges>,
    resync_interval: Duration,
    caught_up: bool,
    /// The last successful repair.
    repaired: Option<(Inputs, Instant)>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, bridges: Arc<Bridges>, resync_interval: Duration) -> Self {
        Pass { shared, bridges, resync_interval, caught_up: false, repaired: None }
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
            needed: needed_networks(&view, node),
            subnets: view.on_node::<Subnet>(node).cloned().collect(),
            in_use: self.bridges.in_use(),
            detached: self.bridges.detached(&view).into_keys().collect(),
            host_routes: view.list::<MeshPeer>().flat_map(|peer| peer.host_routes.iter().copied()).collect(),
            has_mesh: cluster.has_mesh(),
        };
        if self
            .repaired
            .as_ref()
            .is_none_or(|(previous, at)| *previous != inputs || at.elapsed() >= self.resync_interval)
        {
            self.repaired = None;
            self.bridges.repair_all(&view, cluster).await?;
            self.repaired = Some((inputs, Instant::now()));
        }
        Ok(())
    }

    fn finish_pass(&self, outcome: Result<Result<(), NetworkError>, Elapsed>) -> Result<(), LoopError> {
        match outcome {
            Ok(repaired) => repaired.map_err(LoopError::Bridges),
            Err(_elapsed) => {
                // The pass may have timed out between disconnecting and reconnecting a container.
                self.bridges.notify_reconnection();
                Err(LoopError::BridgesUnfinished)
            }
        }
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let outcome = context.shutdown.run_until_cancelled(tokio::time::timeout(PASS_TIMEOUT, self.repair())).await;
        let Some(outcome) = outcome else { return Ok(()) };
        self.finish_pass(outcome)
    }
}

#[cfg(test)]
mod tests {
    use jaco_testkit::deployment_spec;
    use jaco_types::{ClusterMeta, ReplicaDesired};

    use super::*;
    use crate::local::LocalContainer;
    use crate::loops::RESYNC_INTERVAL;
    use crate::loops::testing::{TestNode, failure, failure_of, run_of, stopping};
    use crate::testing::{scope, service};

    const NO_ENGINE: &str = "cannot connect to the Docker daemon at fake: it is down";
    const REPLICA: &str = "shop-web-0";

    fn pass(node: &TestNode) -> Pass {
        let bridges = Bridges::with_fake_engine(Arc::clone(&node.shared));
        Pass::new(Arc::clone(&node.shared), Arc::new(bridges), RESYNC_INTERVAL)
    }

    fn list(node: &TestNode, containers: Vec<LocalContainer>) {
        node.shared.set_local(|local| &mut local.containers, Some(containers));
    }

    /// Runs one repair and then stops the fake engine, so that any later pass that queries it fails.
    async fn repaired_once(node: &TestNode) -> Pass {
        let mut pass = pass(node);
        list(node, Vec::new());
        assert_eq!(failure_of(&mut pass).await, None);
        node.engine.shut_down(false);
        pass
    }

    #[tokio::test]
    async fn no_subnet_is_freed_before_docker_has_listed_its_containers() {
        let node = TestNode::isolated();
        node.cluster.allocate(1, &scope("shop/default"), &NetworkSpec::default()).unwrap();
        let mut pass = pass(&node);
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(node.cluster.view().count::<Subnet>(), 1);
        list(&node, Vec::new());
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(node.cluster.view().count::<Subnet>(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_repair_needs_a_store_that_has_caught_up() {
        let node = TestNode::isolated();
        let mut caught_up = repaired_once(&node).await;
        let mut first = pass(&node);
        node.cluster.0.stop();
        for _ in 0..2 {
            assert_eq!(
                failure_of(&mut first).await.as_deref(),
                Some("unreachable: this node is shutting down; try again, or use another node")
            );
        }
        tokio::time::advance(RESYNC_INTERVAL).await;
        assert_eq!(failure_of(&mut caught_up).await.as_deref(), Some(NO_ENGINE));
    }

    #[tokio::test(start_paused = true)]
    async fn unchanged_inputs_query_docker_only_at_the_resync_interval() {
        let node = TestNode::isolated();
        let mut pass = repaired_once(&node).await;
        node.cluster.allocate(2, &scope("shop/default"), &NetworkSpec::default()).unwrap();
        tokio::time::advance(RESYNC_INTERVAL - Duration::from_millis(1)).await;
        assert_eq!(failure_of(&mut pass).await, None);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(failure_of(&mut pass).await.as_deref(), Some(NO_ENGINE));
    }

    #[tokio::test(start_paused = true)]
    async fn any_input_change_triggers_a_repair() {
        // In the order of the fields of `Inputs`.
        let changes: [fn(&TestNode); 6] = [
            |node| node.cluster.write(|transaction| transaction.delete::<ReplicaDesired>(REPLICA)),
            |node| drop(node.cluster.allocate(1, &scope("shop/default"), &NetworkSpec::default()).unwrap()),
            |node| {
                let addresses = [("jaco_blog__default".to_owned(), None)].into();
                list(node, vec![LocalContainer { addresses, ..LocalContainer::default() }]);
            },
            |node| {
                list(node, vec![LocalContainer { instance: Some(run_of("web", 1)), ..node.cluster.container(REPLICA) }])
            },
            |node| node.cluster.join_mesh(2, [2; 32], &["10.244.0.0/24"]),
            |node| node.cluster.put(ClusterMeta { feature_level: 2, ..jaco_testkit::cluster_meta() }),
        ];
        for (position, change) in changes.into_iter().enumerate() {
            let node = TestNode::isolated();
            node.cluster.want(deployment_spec("shop", [("web", service(1, "{}"))]));
            let mut pass = repaired_once(&node).await;
            change(&node);
            assert_eq!(failure_of(&mut pass).await.as_deref(), Some(NO_ENGINE), "change {position}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failed_repair_is_retried_even_when_its_cause_is_gone() {
        let node = TestNode::isolated();
        let mut pass = repaired_once(&node).await;
        node.cluster.join_mesh(2, [2; 32], &["10.244.0.0/24"]);
        assert_eq!(failure_of(&mut pass).await.as_deref(), Some(NO_ENGINE));
        node.cluster.join_mesh(2, [2; 32], &[]);
        assert_eq!(failure_of(&mut pass).await.as_deref(), Some(NO_ENGINE));
        assert_eq!(failure(pass.run(&stopping()).await), None, "but not while the daemon stops");
    }

    #[tokio::test(start_paused = true)]
    async fn timed_out_pass_triggers_a_new_container_inspection() {
        let node = TestNode::isolated();
        let pass = pass(&node);
        let reconnections = || node.shared.status.borrow().as_ref().unwrap().reconnections;
        assert_eq!(failure(pass.finish_pass(Ok(Ok(())))), None);
        assert_eq!(reconnections(), 0);

        let outcome = tokio::time::timeout(PASS_TIMEOUT, std::future::pending::<Result<(), NetworkError>>()).await;
        assert_eq!(
            failure(pass.finish_pass(outcome)).as_deref(),
            Some("Docker has not finished all network changes yet")
        );
        assert_eq!(reconnections(), 1);
    }
}
