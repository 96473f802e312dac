//! Sets the routes inside containers with several networks: after each start, and when a network has come to another node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};

use crate::error::HelperError;
use crate::helper::{ContainerRoutes, Request, Task};
use crate::host::Host;
use crate::local::Run;
use crate::shared::Shared;

/// Containers whose routes are set at a time, and the time limit of a pass.
const AT_ONCE: usize = 8;
const PASS_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    in_force: BTreeMap<Run, ContainerRoutes>,
    reconnections: u64,
    has_failed: bool,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, in_force: BTreeMap::new(), reconnections: 0, has_failed: false }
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
    type Error = String;

    async fn run(&mut self, context: &TaskContext) -> Result<(), String> {
        let Some(cluster) = self.shared.options.store.view().cluster().cloned() else { return Ok(()) };
        let wanted = self.host.container_routes.borrow().clone();
        let runs = wanted.keys().cloned().collect();
        let work = tokio::time::timeout(PASS_LIMIT, self.set_all(&cluster.cluster_id, wanted));
        let Some(result) = context.shutdown.run_until_cancelled(work).await else { return Ok(()) };
        let result = match result {
            Ok(finished) => finished.map_err(|error| error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        };
        let result =
            result.map_err(|reason| format!("a container with several networks may not reach other nodes: {reason}"));
        self.shared.set_local(|local| &mut local.routes_attempted, runs);
        // One failure is not reported: the container may have ended just then.
        let has_failed_before = std::mem::replace(&mut self.has_failed, result.is_err());
        let problem = if has_failed_before { result.as_ref().err() } else { None };
        self.shared.report(NetworkProblem::ContainerRoutes, problem.map(String::as_str));
        result
    }
}
