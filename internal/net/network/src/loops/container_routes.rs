//! Sets the routes inside containers with multiple networks: after each start, and when a network extends to another
//! node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use super::in_containers::{Failures, run_with_timeout};
use crate::error::{HelperError, LoopError};
use crate::helper::{ContainerRoutes, Request, Task};
use crate::host::Host;
use crate::local::ContainerInstance;
use crate::shared::Shared;

/// Maximum number of containers whose routes are set concurrently.
const MAX_CONCURRENCY: usize = 8;

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    applied: BTreeMap<ContainerInstance, ContainerRoutes>,
    reconnections: u64,
    failures: Failures,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        let failures = Failures::new(NetworkProblem::ContainerRoutes);
        Pass { shared, host, applied: BTreeMap::new(), reconnections: 0, failures }
    }

    async fn set_all(
        &mut self,
        cluster_id: &str,
        mut desired: BTreeMap<ContainerInstance, ContainerRoutes>,
    ) -> Result<(), HelperError> {
        // Set the routes again after containers were reconnected, because a container loses its routes when an
        // interface is removed.
        let reconnections = self.shared.status.borrow().as_ref().map_or(0, |status| status.reconnections);
        self.applied
            .retain(|instance, routes| reconnections == self.reconnections && desired.get(instance) == Some(routes));
        self.reconnections = reconnections;
        desired.retain(|instance, _| !self.applied.contains_key(instance));
        let helper = &self.shared.helper;
        let set = |(instance, routes): (ContainerInstance, ContainerRoutes)| async move {
            let request = Request::in_instance(cluster_id, &instance, Task::SetRoutes(routes.clone()));
            helper.call(request).await.map(|_| (instance, routes))
        };
        let mut responses = stream::iter(desired).map(set).buffer_unordered(MAX_CONCURRENCY);
        let mut result = Ok(());
        while let Some(response) = responses.next().await {
            result = result.and(response.map(|done| self.applied.extend([done])));
        }
        result
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let Some(cluster) = self.shared.options.store.view().cluster().cloned() else { return Ok(()) };
        let desired = self.host.container_routes.borrow().clone();
        let instances = desired.keys().cloned().collect();
        let outcome = run_with_timeout(context, self.set_all(&cluster.cluster_id, desired)).await;
        let Some(result) = outcome else { return Ok(()) };
        let result = result.map_err(LoopError::ContainerRoutes);
        self.shared.set_local(|local| &mut local.routes_attempted, instances);
        self.failures.record(&self.shared, &result);
        result
    }
}

// No container runs in the fake engine, so a request enters no namespace. It succeeds unless the engine fails.
#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use jaco_runtime::engine::EngineContainers;

    use super::*;
    use crate::loops::testing::{NO_ENGINE_NO_HELPER, TestNode, failure, failure_of, run_of, stopping};

    fn pass(node: &TestNode) -> Pass {
        Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host))
    }

    /// Sets the desired routes of these runs to this remote subnet.
    fn want(node: &TestNode, instances: &[ContainerInstance], subnet: &str) {
        let routes: ContainerRoutes = vec![(Ipv4Addr::new(10, 244, 0, 1).into(), vec![subnet.parse().unwrap()])];
        node.host
            .container_routes
            .send_replace(instances.iter().map(|instance| (instance.clone(), routes.clone())).collect());
    }

    fn attempted(node: &TestNode) -> Vec<ContainerInstance> {
        node.shared.local.borrow().routes_attempted.iter().cloned().collect()
    }

    #[tokio::test]
    async fn routes_are_set_again_only_for_another_run_other_subnets_or_a_reconnection() {
        let changes: [fn(&TestNode); 3] = [
            |node| want(node, &[run_of("web", 2)], "10.244.1.0/26"),
            |node| want(node, &[run_of("web", 1)], "10.244.2.0/26"),
            |node| node.shared.status.send_modify(|status| status.as_mut().unwrap().reconnections += 1),
        ];
        for (position, change) in changes.into_iter().enumerate() {
            let node = TestNode::isolated();
            let mut pass = pass(&node);
            want(&node, &[run_of("web", 1)], "10.244.1.0/26");
            assert_eq!(failure_of(&mut pass).await, None);
            node.engine.shut_down(false);
            assert_eq!(failure_of(&mut pass).await, None, "the engine is not asked");

            change(&node);
            assert!(failure_of(&mut pass).await.is_some(), "change {position}");
            node.engine.restart();
            assert_eq!(failure_of(&mut pass).await, None);
            node.engine.shut_down(false);
            assert_eq!(failure_of(&mut pass).await, None, "change {position} is in force");
        }
    }

    #[tokio::test]
    async fn failing_container_blocks_neither_other_containers_nor_its_own_dns() {
        let node = TestNode::isolated();
        node.engine.state().images.push(String::new());
        node.engine.create_container("broken", None, Default::default()).await.unwrap();
        node.engine.state().unreadable.push("broken".to_owned());
        let instances = [run_of("broken", 1), run_of("web", 1)];
        want(&node, &instances, "10.244.1.0/26");
        let mut pass = pass(&node);
        assert!(failure_of(&mut pass).await.is_some());
        assert_eq!(pass.applied.into_keys().collect::<Vec<_>>(), [run_of("web", 1)]);
        assert_eq!(attempted(&node), instances);
    }

    #[tokio::test]
    async fn missing_routes_are_reported_from_the_second_failure_until_they_are_set() {
        let node = TestNode::isolated();
        let mut pass = pass(&node);
        want(&node, &[run_of("web", 1)], "10.244.1.0/26");
        node.engine.shut_down(false);
        let text =
            format!("a container with multiple networks may be unable to reach other nodes: {NO_ENGINE_NO_HELPER}");
        assert_eq!(failure_of(&mut pass).await.as_ref(), Some(&text));
        assert_eq!(node.reported(NetworkProblem::ContainerRoutes), None);
        assert_eq!(failure_of(&mut pass).await.as_ref(), Some(&text));
        assert_eq!(node.reported(NetworkProblem::ContainerRoutes), Some(text));
        node.engine.restart();
        assert_eq!(failure_of(&mut pass).await, None);
        assert_eq!(node.reported(NetworkProblem::ContainerRoutes), None);
    }

    #[tokio::test]
    async fn pass_interrupted_by_shutdown_does_not_count_as_an_attempt() {
        let node = TestNode::isolated();
        want(&node, &[run_of("web", 1)], "10.244.1.0/26");
        assert_eq!(failure(pass(&node).run(&stopping()).await), None);
        assert!(attempted(&node).is_empty());
    }
}
