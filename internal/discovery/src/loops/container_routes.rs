//! Sets the routes inside containers with several networks: after each start, and when a network has come to another node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use super::in_containers::{Failures, limited};
use crate::error::{HelperError, LoopError};
use crate::helper::{ContainerRoutes, Request, Task};
use crate::host::Host;
use crate::local::Run;
use crate::shared::Shared;

/// Containers whose routes are set at a time.
const AT_ONCE: usize = 8;

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    in_force: BTreeMap<Run, ContainerRoutes>,
    reconnections: u64,
    failures: Failures,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        let failures = Failures::new(NetworkProblem::ContainerRoutes);
        Pass { shared, host, in_force: BTreeMap::new(), reconnections: 0, failures }
    }

    async fn set_all(
        &mut self,
        cluster_id: &str,
        mut wanted: BTreeMap<Run, ContainerRoutes>,
    ) -> Result<(), HelperError> {
        // A container loses its routes with an interface.
        let reconnections = self.shared.status.borrow().as_ref().map_or(0, |status| status.reconnections);
        self.in_force.retain(|run, routes| reconnections == self.reconnections && wanted.get(run) == Some(routes));
        self.reconnections = reconnections;
        wanted.retain(|run, _| !self.in_force.contains_key(run));
        let helper = &self.shared.helper;
        let set = |(run, routes): (Run, ContainerRoutes)| async move {
            let request = Request::InContainer {
                cluster_id: cluster_id.to_owned(),
                container: run.container.clone(),
                task: Task::SetRoutes(routes.clone()),
            };
            helper.call(request).await.map(|_| (run, routes))
        };
        let mut answers = stream::iter(wanted).map(set).buffer_unordered(AT_ONCE);
        let mut result = Ok(());
        while let Some(answer) = answers.next().await {
            result = result.and(answer.map(|done| self.in_force.extend([done])));
        }
        result
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let Some(cluster) = self.shared.options.store.view().cluster().cloned() else { return Ok(()) };
        let wanted = self.host.container_routes.borrow().clone();
        let runs = wanted.keys().cloned().collect();
        let ended = limited(context, self.set_all(&cluster.cluster_id, wanted)).await;
        let Some(result) = ended else { return Ok(()) };
        let result = result.map_err(LoopError::ContainerRoutes);
        self.shared.set_local(|local| &mut local.routes_attempted, runs);
        self.failures.note(&self.shared, &result);
        result
    }
}
